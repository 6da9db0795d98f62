//! Rules about permissions: relates a pod's denied request to the bindings and roles that were meant to allow it.
//! Granting rights is the user's decision, so none of these problems has a fix to apply.

use serde_json::Value;
use skiff_api::finding::{Cause, Reference};
use skiff_api::json::texts;
use skiff_api::{Key, Kind, Object};
use skiff_engine::rbac::{Action, Subject};
use skiff_objects::{Parse as _, Role, RoleBinding};

use super::pods::Pod;
use super::{Classifier, Purpose};
use crate::observe::Denial;
use crate::problem::Problem;
use crate::text::resembles;

/// How many bindings a problem describes.
const BINDINGS_SHOWN: usize = 3;

fn role_of(binding: &Key, value: &RoleBinding) -> Key {
    let name = value.role_ref().name();
    match value.role_ref().kind() {
        "Role" => Key::new(Kind::Role, &binding.namespace, name),
        _ => Key::cluster(Kind::ClusterRole, name),
    }
}

fn accounts_of(binding: &Key, value: &RoleBinding) -> Vec<Key> {
    let accounts = value.subjects().iter().filter(|subject| subject.kind() == "ServiceAccount");
    accounts
        .map(|subject| {
            Key::new(
                Kind::ServiceAccount,
                subject.namespace_opt().unwrap_or(&binding.namespace),
                subject.name(),
            )
        })
        .collect()
}

impl Classifier<'_> {
    pub(super) fn binding(&self, binding: &Object, value: &RoleBinding) -> Option<Problem> {
        let key = binding.key();
        let role = role_of(key, value);
        let accounts = accounts_of(key, value);
        let lacks_all = accounts.len() == value.subjects().len()
            && accounts.iter().all(|key| self.is_missing(key));
        let missing =
            self.is_missing(&role).then_some(&role).or(accounts.first().filter(|_| lacks_all));
        let Some(missing) = missing else {
            self.checked("Its role exists.");
            return None;
        };
        // Charts bind roles of Kubernetes' own components, and accounts that are optional.
        let is_harmless = *missing != role
            || role.name.starts_with("system:")
            || &*key.namespace == "kube-system";
        if is_harmless && self.purpose != Purpose::Question {
            return None;
        }
        let mut problem = self.absent(missing);
        problem.summary += &format!(" The binding {} therefore grants nothing.", key.name);
        Some(problem.info_if(is_harmless))
    }

    /// Why a binding does not give an account the right that it was denied; `None` if the binding is unrelated.
    fn near_miss(&self, binding: &Object, account: &Key, denial: &Denial) -> Option<String> {
        let [verb, group, resource, subresource, namespace, _] = &denial.request;
        let value = binding.parse::<RoleBinding>();
        let title = Reference::from(binding.key());
        let accounts = accounts_of(binding.key(), &value);
        let role = role_of(binding.key(), &value);
        let content = self.get(&role).map(Object::parse::<Role>).unwrap_or_default();
        let rule = content
            .rules()
            .iter()
            .find(|rule| rule.resources().iter().any(|other| resembles(other, resource)));
        if !accounts.contains(account) {
            let is_local = binding.key().namespace == account.namespace;
            let is_near = |key: &&Key| {
                is_local
                    || key.namespace == account.namespace
                    || (key.name == account.name && &*key.name != "default")
            };
            let other = accounts.iter().find(is_near)?;
            rule?;
            return Some(format!(
                "{title} is for {}, but the pod runs as {}.",
                Reference::from(other),
                Reference::from(account)
            ));
        }
        let has = |rule: &Value, list: &str, word: &str| {
            texts(rule, list).any(|text| text == word || text == "*")
        };
        let why = match rule {
            _ if self.is_missing(&role) => "does not exist".to_owned(),
            None => format!("has no rule for {resource}"),
            Some(rule) if !has(rule, "/apiGroups", group) => {
                format!("names the API groups {} instead of {group:?}", rule.api_groups())
            }
            Some(rule) if !has(rule, "/verbs", verb) => format!("lacks the verb {verb}"),
            Some(_) if !["", namespace].contains(&&*binding.key().namespace) => {
                format!("a RoleBinding grants only in {}", binding.key().namespace)
            }
            Some(_) if !subresource.is_empty() => {
                format!("lacks the subresource {resource}/{subresource}")
            }
            Some(rule) => format!("has only the rule {rule}"),
        };
        Some(format!("{title} gives it {}, which {why}.", Reference::from(&role)))
    }
}

impl Pod<'_> {
    /// A recent API request of this pod that its ServiceAccount still may not make.
    pub(super) fn denied(&self) -> Option<Problem> {
        let rules = self.rules;
        let all = rules.viewer.may("get", self.object.key(), "log").then(|| rules.denials())?;
        let denial = all.iter().find(|denial| denial.pod == self.object.meta().uid.as_str())?;
        let [verb, group, resource, subresource, namespace, name] = &denial.request;
        let name = Some(name.as_str()).filter(|name| !name.is_empty());
        let action = Action { subresource, ..Action::new(verb, group, resource, name) };
        let who = Subject { user: &denial.user, groups: &denial.groups };
        if rules.state.policy().allows(who, namespace, &action).is_some() {
            return None;
        }
        let account = self.key_of(Kind::ServiceAccount, denial.user.rsplit(':').next()?);
        let resource = action.full_resource();
        let (scope, role) = match namespace.as_str() {
            "" => ("in the whole cluster".to_owned(), "ClusterRole"),
            _ => (format!("in the namespace {namespace}"), "Role"),
        };
        let misses = self.near_misses(&account, denial);
        let summary = format!("ServiceAccount {} may not {verb} {resource} {scope}.", account.name);
        let advice = format!(
            "Bind it to a {role} with the rule {{apiGroups: [\"{group}\"], resources: [{resource}], verbs: [{verb}]}}."
        );
        let problem =
            self.at(Cause::ServiceAccountDenied, "/spec/serviceAccountName", summary).fix(advice);
        let problem =
            problem.seen(format!("The API has denied this request of pod {}.", self.name()));
        Some(problem.seen_all(misses).involving(&account).below(&account))
    }

    fn near_misses(&self, account: &Key, denial: &Denial) -> Vec<String> {
        let rules = self.rules;
        let bindings = [
            rules.list(Kind::RoleBinding, &account.namespace),
            rules.list(Kind::ClusterRoleBinding, ""),
        ];
        let misses = bindings
            .iter()
            .flatten()
            .filter_map(|binding| rules.near_miss(binding, account, denial));
        misses.take(BINDINGS_SHOWN).collect()
    }
}
