//! Gives an earlier release today's values of the variables in the cluster, so that a rollback undoes no rotation. Pure.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::{Key, Kind, json};
use skiff_engine::object::references::config_references;
use skiff_objects::{AnyObject as _, ConfigMap};
use skiff_records::variables::{self, PARTS, Part, PartsByEntry};

use super::basis::Basis;
use super::snapshot::{Snapshot, digest, id, is_config};
use super::view::{self, Template};
use crate::Refusal;
use crate::objects::merge::LAST_APPLIED;

/// Whether what runs has a variable's value in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Effect {
    /// It has.
    Current,
    /// It has another value, or the variable is new.
    Pending,
    /// No service has the variable. It may still be in a setting, such as an image's tag.
    Unused,
}

impl Effect {
    /// The answer to "in effect?".
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Current => "yes",
            Self::Pending => "with the next release",
            Self::Unused => "no running service has it",
        }
    }
}

fn parts_of(object: &Value) -> PartsByEntry {
    serde_json::from_str(json::annotation(object, PARTS)).unwrap_or_default()
}

/// The name without the digest of the content.
fn base_name(name: &str) -> &str {
    name.rsplit_once('-').map_or(name, |(base, _)| base)
}

fn decode(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

/// Puts the values into a Secret or a ConfigMap. Returns the variables of the entries that have changed.
fn renew(kind: Kind, object: &mut Value, values: &BTreeMap<String, String>) -> BTreeSet<String> {
    let (mut all, mut renewed) = (parts_of(object), BTreeSet::new());
    let data = ConfigMap::of_mut(object).data_mut();
    for (entry, parts) in &mut all {
        let stored = data.text(entry);
        let former = if kind == Kind::Secret { decode(stored) } else { Some(stored.to_owned()) };
        let expanded = former.as_ref().and_then(|text| variables::expand(text, parts, values));
        if let Some((text, new_parts)) = expanded.filter(|(text, _)| Some(text) != former.as_ref())
        {
            let names = variables::names(parts).into_iter().map(str::to_owned);
            renewed.extend(names.filter(|name| values.contains_key(name)));
            data.insert(entry, if kind == Kind::Secret { STANDARD.encode(text) } else { text });
            *parts = new_parts;
        }
    }
    if !renewed.is_empty() {
        let annotations = object.metadata_mut().annotations_mut();
        annotations.insert(PARTS, json!(all).to_string());
        annotations.remove(LAST_APPLIED);
    }
    renewed
}

impl Snapshot {
    /// Has its workloads use a Secret or a ConfigMap under another name.
    fn refer_to(&mut self, former: &Key, name: &str) {
        for workload in self.objects.values_mut() {
            let kind = Kind::by_name(workload.kind());
            let Some(pod) = kind.and_then(|kind| workload.pod_mut(kind)) else {
                continue;
            };
            for (kind, pointer) in config_references(pod) {
                if let Some(reference) = pod.pointer_mut(&pointer)
                    && kind == former.kind
                    && *reference == *former.name
                {
                    *reference = name.into();
                }
            }
            let applied = json::annotation(workload, LAST_APPLIED);
            if applied.contains(&*former.name) {
                let applied = applied.replace(&*former.name, name);
                workload.metadata_mut().annotations_mut().insert(LAST_APPLIED, applied);
            }
        }
    }

    /// The recorded parts of a service's variable.
    fn parts(&self, service: &str, variable: &str) -> Option<Vec<Part>> {
        let (_, workload) =
            self.iter("").find(|(key, _)| view::is_workload(key) && *key.name == *service)?;
        let template = Template::of(workload);
        let entry = template.container().env().iter().find(|entry| entry.name() == variable)?;
        let reference = entry.value_from().secret_key_ref();
        let secret = self.objects.get(&id(&Key::new(Kind::Secret, "", reference.name())))?;
        parts_of(secret).remove(reference.key())
    }
}

impl Basis {
    /// The effect of each variable in the cluster.
    #[must_use]
    pub fn effects(&self) -> BTreeMap<&str, Effect> {
        let running = Snapshot::of(&self.live);
        let (_, outdated) = self.renewed(&running);
        let parts: Vec<_> =
            running.objects.values().flat_map(|object| parts_of(object).into_values()).collect();
        let used: BTreeSet<&str> = parts.iter().flat_map(|parts| variables::names(parts)).collect();
        let effect = |name: &str| {
            if used.contains(name) && !outdated.contains(name) {
                Effect::Current
            } else if used.contains(name) || self.variables.is_pending(name, &self.record) {
                Effect::Pending
            } else {
                Effect::Unused
            }
        };
        self.variables.values.keys().map(|name| (name.as_str(), effect(name))).collect()
    }

    /// An earlier release with today's values, and the variables that have made a difference. An object with new content
    /// gets a new name: that of a stored one with this content, so that its service need not restart.
    pub(super) fn renewed(&self, earlier: &Snapshot) -> (Snapshot, BTreeSet<String>) {
        let (mut snapshot, mut names) = (earlier.clone(), BTreeSet::new());
        for (key, object) in earlier.iter("").filter(|(key, _)| is_config(key)) {
            let mut object = object.clone();
            let renewed = renew(key.kind, &mut object, &self.variables.values);
            if renewed.is_empty() {
                continue;
            }
            names.extend(renewed);
            let (base, data) = (base_name(&key.name), ConfigMap::of(&object).data());
            let same = self.live.iter().find(|(other, stored)| {
                other.kind == key.kind
                    && base_name(&other.name) == base
                    && ConfigMap::of(stored).data() == data
            });
            let name = match same {
                Some((other, _)) => other.name.to_string(),
                None => format!("{base}-{:.8}", digest(data.to_string().as_bytes())),
            };
            object.metadata_mut().set_name(&name);
            snapshot.objects.remove(&id(&key));
            snapshot.objects.insert(id(&Key::new(key.kind, "", &name)), object);
            snapshot.refer_to(&key, &name);
        }
        (snapshot, names)
    }

    /// Refuses a release that has another value in place of a variable, and no record of where that begins and ends.
    pub(super) fn check_variables(&self, earlier: &Snapshot) -> Result<(), Refusal> {
        let running = self.snapshot.variables();
        for (service, entries) in earlier.variables() {
            for (entry, encoded) in entries {
                let now = running.get(&service).and_then(|entries| entries.get(&entry));
                if now.is_none_or(|now| *now == encoded)
                    || earlier.parts(&service, &entry).is_some()
                {
                    continue;
                }
                let former = decode(&encoded).unwrap_or_default();
                let parts = self.snapshot.parts(&service, &entry).unwrap_or_default();
                let is_replaced = |name: &&str| {
                    self.variables.values.get(*name).is_some_and(|value| !former.contains(value))
                };
                if let Some(name) =
                    variables::names(&parts).into_iter().chain([&*entry]).find(is_replaced)
                {
                    return Err(Refusal::FormerValue { variable: name.to_owned(), service });
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The service `web`, whose variable `URL` is in a Secret.
    fn release(secret: &str, url: &str, parts: Value) -> Snapshot {
        let env =
            json!([{"name": "URL", "valueFrom": {"secretKeyRef": {"name": secret, "key": "URL"}}}]);
        let spec = json!({"template": {"spec": {"containers": [{"name": "web", "env": env}]}}});
        let metadata = json!({"name": secret, "annotations": {PARTS: parts.to_string()}});
        Snapshot::of(&[
            (
                Key::new(Kind::Deployment, "", "web"),
                json!({"metadata": {"name": "web"}, "spec": spec}),
            ),
            (
                Key::new(Kind::Secret, "", secret),
                json!({"metadata": metadata, "data": {"URL": STANDARD.encode(url)}}),
            ),
        ])
    }

    fn rotated() -> Basis {
        let snapshot =
            release("web-env-2", "pg://pg:new@pg", json!({"URL": [8, ["WORD", [3]], 3]}));
        let mut basis = Basis { snapshot, ..Basis::default() };
        basis.variables.values.insert("WORD".into(), "new".into());
        basis
    }

    #[test]
    fn an_earlier_release_gets_the_new_value_and_a_new_secret() {
        let earlier = release("web-env-1", "pg://pg:pg@pg", json!({"URL": [8, ["WORD", [2]], 3]}));
        let mut basis = rotated();
        assert_eq!(basis.check_variables(&earlier), Ok(()));
        let (renewed, names) = basis.renewed(&earlier);
        assert_eq!(
            (renewed.variables(), names),
            (basis.snapshot.variables(), ["WORD".into()].into())
        );
        assert!(!renewed.objects.contains_key("Secret/web-env-1"));
        basis.live = basis.snapshot.iter("").map(|(key, object)| (key, object.clone())).collect();
        assert_eq!(basis.renewed(&earlier).0, basis.snapshot);
        basis.variables.values.insert("OTHER".into(), "x".into());
        assert_eq!(basis.effects(), [("OTHER", Effect::Unused), ("WORD", Effect::Current)].into());
        basis.variables.values.insert("WORD".into(), "undone".into());
        assert_eq!(basis.effects()["WORD"], Effect::Pending);
    }

    #[test]
    fn a_release_without_parts_is_refused_if_it_has_the_former_value() {
        let refusal = Refusal::FormerValue { variable: "WORD".into(), service: "web".into() };
        for (url, expected) in [("pg://pg:old@pg", Err(refusal)), ("pg://pg:new@other", Ok(()))] {
            assert_eq!(rotated().check_variables(&release("web-env-1", url, json!({}))), expected);
        }
    }
}
