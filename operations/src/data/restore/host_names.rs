//! Brings back the owners and guests of host names. A restore never takes a name that has an owner today, and a copy of
//! a namespace gets none of its original's.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::gateway::host_names::{HOST_NAMES, Owners, Record, encode, names};
use skiff_api::k8s_openapi::api::core::v1::Namespace;
use skiff_api::k8s_openapi::api::networking::v1::Ingress;
use skiff_api::{Kind, WireType, json};

use super::{Restore, plan};
use crate::Error;

impl Restore<'_> {
    /// Changes the records in the Namespaces of a backup.
    pub(super) async fn keep_owners_of_host_names(
        &self,
        objects: &mut [Value],
    ) -> Result<(), Error> {
        let mut all = Record::new();
        if !self.scope.is_renamed() {
            all = at_the_time(objects);
            let everything = skiff_client::ListOptions::default();
            let today = self.client.list::<Namespace>(Kind::Namespace, None, &everything).await?;
            let owners = Owners::read(today.items.iter().map(|namespace| &namespace.metadata));
            all.extend(owners.all().clone());
        }
        for namespace in objects.iter_mut().filter(|object| is(object, Kind::Namespace)) {
            let mut own = all.clone();
            own.retain(|_, ownership| ownership.owner == json::name(namespace));
            set(namespace, encode(&own));
        }
        Ok(())
    }
}

fn is(object: &Value, kind: Kind) -> bool {
    plan::kind_of(object, &[]) == Some(kind)
}

fn all_of<T: WireType>(objects: &[Value], kind: Kind) -> Vec<T> {
    let chosen = objects.iter().filter(|object| is(object, kind));
    chosen.filter_map(|object| skiff_api::typed(object).ok()).collect()
}

/// The record of a backup. One of Skiff 0.2.0 has none, so the names that several namespaces use are found from its
/// Ingresses. Otherwise, the order of the restore would decide their owners.
fn at_the_time(objects: &[Value]) -> Record {
    let namespaces = all_of::<Namespace>(objects, Kind::Namespace);
    let recorded = Owners::read(namespaces.iter().map(|namespace| &namespace.metadata));
    let mut ingresses = all_of::<Ingress>(objects, Kind::Ingress);
    ingresses.sort_by_key(|ingress| ingress.metadata.creation_timestamp.clone());
    let mut adopted = recorded.clone();
    adopted.adopt(&ingresses);
    let mut contested = BTreeSet::new();
    for ingress in &ingresses {
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        let hosts = names(ingress).into_iter();
        contested.extend(hosts.filter(|host| !adopted.is_owner(host, namespace)));
    }
    let mut all = adopted.all().clone();
    all.retain(|host, _| recorded.all().contains_key(host) || contested.contains(host));
    all
}

/// Sets or removes the record of a Namespace.
fn set(namespace: &mut Value, record: Option<String>) {
    let Some(record) = record else {
        super::rewrite::remove(namespace, "/metadata/annotations", &[HOST_NAMES]);
        return;
    };
    let metadata = namespace.get_mut("metadata");
    if let Some(annotations) = metadata.and_then(|meta| json::map_at(meta, "annotations")) {
        annotations.insert(HOST_NAMES.into(), record.into());
    }
}

/// An existing Namespace with the record of the restored one; `None` if it has that already, or is no Namespace.
pub(super) fn updated(restored: &Value, live: &Value) -> Option<Value> {
    let record = json::annotation(restored, HOST_NAMES);
    let differs = !record.is_empty() && record != json::annotation(live, HOST_NAMES);
    let mut new = (differs && is(live, Kind::Namespace)).then(|| live.clone())?;
    set(&mut new, Some(record.to_owned()));
    Some(new)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backup_without_a_record_keeps_its_shared_names() {
        let ingress = |namespace, year, host, path| {
            let paths = json!([{"path": path, "pathType": "Prefix", "backend": {}}]);
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
                "metadata": {"namespace": namespace, "creationTimestamp": format!("{year}-01-01T00:00:00Z")},
                "spec": {"rules": [{"host": host, "http": {"paths": paths}}]}})
        };
        let objects = [
            ingress("blog", 2021, "a.test", "/blog"),
            ingress("shop", 2020, "a.test", "/"),
            ingress("shop", 2020, "b.test", "/"),
            ingress("default", 2021, "c.test", "/"),
            ingress("shop", 2020, "c.test", "/"),
        ];
        let expected =
            json!({"a.test": {"owner": "shop", "guests": ["blog"]}, "c.test": {"owner": "shop"}});
        assert_eq!(json!(at_the_time(&objects)), expected);
    }
}
