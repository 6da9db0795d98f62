//! Keeps earlier objects from opening what is closed today: a site with an address list or a password, and a project
//! that admits no other. A rollback and a restore pass their objects through here. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::Kind;
use skiff_api::gateway::login_secret;
use skiff_api::isolation::{MEMBER_OF, is_network_label};
use skiff_api::json::{self, annotation};
use skiff_objects::{AnyObject as _, Ingress, IngressRule, NetworkPolicy, Secret};
use skiff_records::release::COMPOSE_PROJECT;

use super::merge::{self, LAST_APPLIED};

/// Whether an annotation of an Ingress limits its visitors, whichever controller reads it.
fn protects(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or(key);
    ["auth-", "rate-limit", "limit-"].iter().any(|start| name.starts_with(start))
        || name.ends_with("-source-range")
        || matches!(name, "satisfy" | "router.middlewares")
}

/// The annotations of an Ingress that limit its visitors.
#[must_use]
pub fn protections(ingress: &Value) -> BTreeMap<String, String> {
    let own = ingress.metadata().annotations().iter().filter(|(key, _)| protects(key));
    own.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The manifest that was last applied to an object; null if there is none.
#[must_use]
pub fn applied(object: &Value) -> Value {
    serde_json::from_str(annotation(object, LAST_APPLIED)).unwrap_or_default()
}

/// The name of the Secret with the passwords of an Ingress.
#[must_use]
pub fn passwords_of<'a>(ingress: &'a Value, namespace: &str) -> Option<&'a str> {
    login_secret(namespace, |key| ingress.metadata().annotations().get(key))
}

/// Whether two Ingresses have a name, or a host and a path, in common.
pub(crate) fn is_same_site(ingress: &Value, other: &Value) -> bool {
    fn routes(ingress: &Value) -> BTreeSet<(&str, &str)> {
        fn of(rule: &IngressRule) -> impl Iterator<Item = (&str, &str)> {
            rule.http().paths().iter().map(|path| (rule.host(), path.path()))
        }
        Ingress::of(ingress).spec().rules().iter().flat_map(of).collect()
    }
    json::name(ingress) == json::name(other) || !routes(ingress).is_disjoint(&routes(other))
}

/// The objects of one namespace as they are today, or as they were before `down`. Each has its `kind`.
#[derive(Clone, Debug, Default)]
pub struct Guards {
    /// Their namespace.
    pub namespace: String,
    /// Where two are the same site, the earlier one counts.
    pub objects: Vec<Value>,
}

impl Guards {
    fn of_kind<'a, 'k>(
        &'a self,
        kind: &'k str,
    ) -> impl Iterator<Item = &'a Value> + Clone + use<'a, 'k> {
        self.objects.iter().filter(move |object| object.kind() == kind)
    }

    /// Today's Ingress for the site of `ingress`, if that is protected.
    #[must_use]
    pub fn of_site(&self, ingress: &Value) -> Option<&Value> {
        let mut all = self.of_kind("Ingress");
        let named = all.clone().find(|today| json::name(today) == json::name(ingress));
        let is_protected = |today: &&Value| !protections(today).is_empty();
        match named {
            Some(today) => Some(today).filter(is_protected),
            None => all.find(|today| is_protected(today) && is_same_site(today, ingress)),
        }
    }

    /// Gives the earlier objects of the namespace today's protections. Returns a sentence for each that has changed.
    pub fn keep(&self, earlier: &mut Vec<Value>) -> Vec<String> {
        let mut notes = Vec::new();
        let mut needed = Vec::new();
        let secrets: Vec<_> =
            earlier.iter().filter(|object| object.kind() == "Secret").cloned().collect();
        for ingress in earlier.iter_mut().filter(|object| object.kind() == "Ingress") {
            let Some(today) = self.of_site(ingress) else {
                continue;
            };
            let is_its =
                |secret: &&Value| Some(json::name(secret)) == passwords_of(today, &self.namespace);
            let passwords = self.of_kind("Secret").find(is_its);
            let has_others = passwords
                .zip(secrets.iter().find(is_its))
                .is_some_and(|(new, old)| Secret::of(new).data() != Secret::of(old).data());
            if has_others || protections(ingress) != protections(today) {
                let name = json::name(ingress);
                notes.push(format!(
                    "ingress/{name} keeps today's address list and passwords; `up` changes those."
                ));
            }
            change_with_manifest(ingress, today, copy_protections);
            needed.extend(passwords);
        }
        let closed = self.close_projects(earlier);
        let is_of_closed = |object: &&Value| {
            object.kind() == "NetworkPolicy"
                && object
                    .metadata()
                    .labels()
                    .get(COMPOSE_PROJECT)
                    .is_some_and(|name| closed.contains(name))
                && !NetworkPolicy::of(object).spec().ingress().is_empty()
        };
        earlier.retain(|object| !is_of_closed(&object));
        let is_for_closed = |policy: &&Value| {
            let selected = NetworkPolicy::of(policy).spec().pod_selector().match_labels();
            closed.contains(selected.text(MEMBER_OF))
        };
        needed.extend(self.of_kind("NetworkPolicy").filter(is_for_closed));
        for object in needed {
            earlier
                .retain(|old| (old.kind(), json::name(old)) != (object.kind(), json::name(object)));
            earlier.push(object.clone());
        }
        notes.extend(closed.iter().map(|name| format!("Project {name} keeps today's networks.")));
        notes
    }

    /// Like [`Self::keep`], among the objects of a backup, which has other namespaces too.
    pub(crate) fn keep_among(&self, all: &mut Vec<Value>) -> Vec<String> {
        let is_own = |object: &mut Value| json::namespace(object) == self.namespace;
        let mut own = all.extract_if(.., is_own).collect();
        let notes = self.keep(&mut own);
        for object in own.iter_mut().filter(|object| json::namespace(object).is_empty()) {
            object.metadata_mut().set_namespace(&*self.namespace);
        }
        all.append(&mut own);
        notes
    }

    /// Gives today's networks to the workloads from before their project was closed. Returns those projects.
    fn close_projects(&self, earlier: &mut [Value]) -> BTreeSet<String> {
        let mut closed = BTreeSet::new();
        for workload in earlier.iter_mut() {
            let kind = workload.kind().to_owned();
            let today = self.of_kind(&kind).find(|today| json::name(today) == json::name(workload));
            let Some((today, project)) = today.and_then(|today| Some((today, member_of(today)?)))
            else {
                continue;
            };
            if member_of(workload).is_none() {
                closed.insert(project.to_owned());
                change_with_manifest(workload, today, copy_networks);
            }
        }
        for service in earlier.iter_mut().filter(|object| object.kind() == "Service") {
            let today =
                self.of_kind("Service").find(|today| json::name(today) == json::name(service));
            if let Some(today) = today
                && closed.contains(service.metadata().labels().text(COMPOSE_PROJECT))
            {
                change_with_manifest(service, today, copy_networks);
            }
        }
        closed
    }
}

/// The project whose policies apply to the pods of a workload.
#[must_use]
pub fn member_of(workload: &Value) -> Option<&str> {
    workload.pod(Kind::by_name(workload.kind())?)?.metadata().labels().get(MEMBER_OF)
}

/// Also changes the applied manifest, so that the next `up` still tells the file's settings from those made by hand.
fn change_with_manifest(object: &mut Value, today: &Value, copy: fn(&Value, &mut Value)) {
    copy(today, object);
    let before = applied(object);
    let mut manifest = before.clone();
    if manifest.is_object() {
        copy(&applied(today), &mut manifest);
    }
    if manifest != before {
        object
            .metadata_mut()
            .annotations_mut()
            .insert(LAST_APPLIED, merge::last_applied(&manifest));
    }
}

/// The class goes with them, because another controller might ignore them.
fn copy_protections(from: &Value, to: &mut Value) {
    for key in protections(to).keys() {
        to.metadata_mut().annotations_mut().remove(key);
    }
    for (key, value) in protections(from) {
        to.metadata_mut().annotations_mut().insert(&key, value);
    }
    if let Some(class) = Ingress::of(from).spec().ingress_class_name_opt() {
        Ingress::of_mut(to).spec_mut().set_ingress_class_name(class);
    }
}

/// Copies the labels of a workload's pods, or of a Service.
fn copy_networks(from: &Value, to: &mut Value) {
    let Some(kind) = Kind::by_name(to.kind()) else {
        return;
    };
    let source = from.pod(kind).map_or(from.metadata(), |pod| pod.metadata());
    let target = if to.pod(kind).is_some() {
        to.pod_mut(kind).map(|pod| pod.metadata_mut())
    } else {
        Some(to.metadata_mut())
    };
    if let Some(target) = target {
        for (key, value) in source.labels().iter().filter(|(key, _)| is_network_label(key)) {
            target.labels_mut().insert(key, value);
        }
    }
}

#[cfg(test)]
mod tests;
