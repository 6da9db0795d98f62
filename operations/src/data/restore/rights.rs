//! Keeps old data from bringing old rights with it. A copy of a namespace gets the roles and bindings that its original
//! has today, and a drill none for anyone outside it. A namespace that has lived on does not get back the people who left.

use serde_json::Value;
use skiff_api::{Key, Kind, json};
use skiff_client::ListOptions;
use skiff_engine::policy::backup::NAMESPACE;
use skiff_objects::{AnyObject as _, RoleBinding};

use super::clone::Purpose;
use super::{Hazard, Restore, Scope, plan};
use crate::Error;

const KINDS: [Kind; 2] = [Kind::Role, Kind::RoleBinding];

impl Restore<'_> {
    /// Changes the objects of a backup, if they are restored under another name.
    pub(super) async fn use_todays_rights(&self, objects: &mut Vec<Value>) -> Result<(), Error> {
        let Scope::Namespace { from, to } = self.scope else {
            return Ok(());
        };
        let original = Key::cluster(Kind::Namespace, from);
        // Without its original, a restored namespace takes its place.
        if from == to
            || (self.clone.is_none() && self.client.get_opt::<Value>(&original).await?.is_none())
        {
            return Ok(());
        }
        let mut today = Vec::new();
        if self.clone.is_none_or(|clone| clone.purpose != Purpose::Drill) {
            for kind in KINDS {
                let all = ListOptions::default();
                let listed = self.client.list::<Value>(kind, Some(from), &all).await?;
                today.extend(listed.items);
            }
        }
        replace(objects, from, today);
        Ok(())
    }

    /// Takes out of a backup's bindings the people whom someone has removed since, and returns warnings. The bindings of a
    /// namespace that was deleted, or of another cluster, were lost and not removed.
    pub(super) async fn keep_removed_people_out(
        &self,
        objects: &mut Vec<Value>,
    ) -> Result<Vec<String>, Error> {
        let only = match self.scope {
            _ if self.args.accepted.contains(&Hazard::FormerRights) => return Ok(Vec::new()),
            Scope::All => None,
            Scope::Namespace { from, to } if from == to => Some(from.as_str()),
            Scope::Namespace { .. } | Scope::Project { .. } | Scope::Claim { .. } => {
                return Ok(Vec::new());
            }
        };
        let all = ListOptions::default();
        let mut lasting = self.client.list::<Value>(Kind::Namespace, None, &all).await?.items;
        lasting.retain(|live| {
            objects.iter().any(|object| object.metadata().uid() == live.metadata().uid())
        });
        let mut warnings = Vec::new();
        for mut object in std::mem::take(objects) {
            let key = plan::kind_of(&object, &[])
                .filter(|kind| matches!(*kind, Kind::RoleBinding | Kind::ClusterRoleBinding))
                .map(|kind| json::key(kind, &object))
                .filter(|key| only.is_none_or(|only| *only == *key.namespace))
                .filter(|key| {
                    let home = if key.namespace.is_empty() { NAMESPACE } else { &key.namespace };
                    lasting.iter().any(|namespace| json::name(namespace) == home)
                });
            if let Some(key) = key {
                let live: RoleBinding = self.client.get_opt(&key).await?.unwrap_or_default();
                let removed = remove_people(RoleBinding::of_mut(&mut object), &live).join(", ");
                if !removed.is_empty() && (live.is_null() || self.args.overwrite) {
                    warnings.push(format!(
                        "{} is restored without {removed}, who no longer had it; to give them their rights again, {}",
                        plan::label(&key),
                        Hazard::FormerRights.advice()
                    ));
                    if RoleBinding::of(&object).subjects().is_empty() {
                        continue;
                    }
                }
            }
            objects.push(object);
        }
        Ok(warnings)
    }
}

/// Removes the users and groups that the live binding lacks, and returns their names.
fn remove_people(binding: &mut RoleBinding, live: &RoleBinding) -> Vec<String> {
    let mut removed = Vec::new();
    binding.retain_subjects(|subject| {
        let mut present = live.subjects().iter();
        let stays = subject.kind() == "ServiceAccount"
            || present
                .any(|other| (other.kind(), other.name()) == (subject.kind(), subject.name()));
        removed.extend((!stays).then(|| subject.name().to_owned()));
        stays
    });
    removed
}

fn key(object: &Value) -> Option<Key> {
    let kind = plan::kind_of(object, &[]).filter(|kind| KINDS.contains(kind))?;
    Some(json::key(kind, object))
}

/// Replaces a namespace's roles and bindings with those of `today`. A binding that exists only in the backup keeps the
/// namespace's own ServiceAccounts, which the programs of that time may need.
fn replace(objects: &mut Vec<Value>, namespace: &str, today: Vec<Value>) {
    let current: Vec<_> = today.iter().filter_map(key).collect();
    objects.retain_mut(|object| {
        let Some(key) = key(object).filter(|key| *key.namespace == *namespace) else {
            return true;
        };
        if current.contains(&key) {
            return false;
        }
        key.kind == Kind::Role || keep_own_accounts(RoleBinding::of_mut(object), namespace)
    });
    objects.extend(today);
}

/// Removes the other subjects, and returns whether any is left.
fn keep_own_accounts(binding: &mut RoleBinding, namespace: &str) -> bool {
    binding.retain_subjects(|subject| {
        subject.kind() == "ServiceAccount"
            && subject.namespace_opt().unwrap_or(namespace) == namespace
    });
    !binding.subjects().is_empty()
}

/// The warning for a binding that a restore creates again, if it names people.
pub(super) fn warning(key: &Key, binding: &RoleBinding) -> Option<String> {
    if !matches!(key.kind, Kind::RoleBinding | Kind::ClusterRoleBinding) {
        return None;
    }
    let people: Vec<_> = binding
        .subjects()
        .iter()
        .filter(|subject| subject.kind() != "ServiceAccount")
        .map(|subject| subject.name())
        .collect();
    let names = people.join(", ");
    let warning = format!(
        "{} gives {names} the rights that they had at the time of the backup",
        plan::label(key)
    );
    (!names.is_empty()).then_some(warning)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn binding(namespace: &str, name: &str, members: &[&str]) -> Value {
        let subject = |name: &&str| match name.split_once('/') {
            Some((namespace, name)) => {
                json!({"kind": "ServiceAccount", "namespace": namespace, "name": name})
            }
            None => json!({"kind": "User", "name": name}),
        };
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
            "metadata": {"namespace": namespace, "name": name}, "roleRef": {"kind": "ClusterRole", "name": "edit"},
            "subjects": members.iter().map(subject).collect::<Vec<_>>()})
    }

    #[test]
    fn a_copy_has_today_s_users_and_its_own_accounts() {
        let mut objects = vec![
            binding("shop", "removed", &["bob"]),
            binding("shop", "changed", &["ann", "bob"]),
            binding("shop", "accounts", &["bob", "ci/runner", "shop/app"]),
            binding("blog", "removed", &["bob"]),
        ];
        let today = [binding("shop", "changed", &["ann"]), binding("shop", "new", &["eve"])];
        replace(&mut objects, "shop", today.to_vec());
        let kept =
            [binding("shop", "accounts", &["shop/app"]), binding("blog", "removed", &["bob"])];
        assert_eq!(objects, [kept, today].concat());
    }

    #[test]
    fn only_people_who_were_removed_stay_out() {
        let mut saved = binding("shop", "team", &["ann", "bob", "shop/app"]);
        let live = binding("shop", "team", &["ann", "eve"]);
        assert_eq!(remove_people(RoleBinding::of_mut(&mut saved), RoleBinding::of(&live)), ["bob"]);
        assert_eq!(saved, binding("shop", "team", &["ann", "shop/app"]));
    }

    #[test]
    fn a_restored_binding_names_its_people() {
        let key = Key::new(Kind::RoleBinding, "shop", "team");
        let told = warning(
            &key,
            skiff_objects::RoleBinding::of(&binding("shop", "team", &["bob", "shop/app"])),
        );
        assert!(told.unwrap().contains(" gives bob the rights"));
        assert_eq!(
            warning(&key, skiff_objects::RoleBinding::of(&binding("shop", "team", &["shop/app"]))),
            None
        );
    }
}
