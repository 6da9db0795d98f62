//! Marks the objects that `up` applies as those of their project, and finds them again.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::ListOptions;

use super::convert::Conversion;
use super::diagnostic::KeyPath;
use super::project::{Project, ProjectName};
use super::text;
use crate::client::connect::Cluster;
use crate::client::input::Manifest;
use crate::json;
use crate::output::error::CliError;

/// Label on every object that `up` creates. Its value is the project name.
pub(super) const LABEL: &str = skiff_diagnosis::applications::COMPOSE_PROJECT;

/// Label that distinguishes objects from those of storage format 8, whose project may have had another name.
const VERSION: &str = "compose.skiff.io/version";

/// Pod annotation that holds a hash of the objects whose change replaces the pod.
const FILES: &str = "compose.skiff.io/files";

/// The kinds of a service's own objects, in deletion order. Workloads come first, so that their pods still have
/// Services while they terminate.
pub(super) const SERVICE_KINDS: [Kind; 5] = [
    Kind::Deployment,
    Kind::Pod,
    Kind::Ingress,
    Kind::Service,
    Kind::NetworkPolicy,
];

/// The kinds that services mount.
const MOUNTED_KINDS: [Kind; 3] = [Kind::ConfigMap, Kind::Secret, Kind::PersistentVolumeClaim];

/// The value of an object's label.
pub(super) fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    json::at(object, "/metadata/labels").get(key)?.as_str()
}

/// A Deployment's pod template, or else the object itself.
pub(super) fn pod(workload: &Value) -> &Value {
    workload.pointer("/spec/template").unwrap_or(workload)
}

/// The objects of a project, in deletion order.
pub(super) async fn existing(
    cluster: &Cluster,
    project: &ProjectName,
) -> Result<Vec<(Key, Value)>, CliError> {
    let mut all = Vec::new();
    for kind in SERVICE_KINDS.into_iter().chain(MOUNTED_KINDS) {
        let found = match of_kind(cluster, project, kind).await {
            // Only a project with a host name needs this right.
            Err(error) if kind == Kind::Ingress && error.is(skiff_api::Reason::Forbidden) => {
                continue;
            }
            found => found?,
        };
        all.extend(
            found
                .into_iter()
                .map(|object| (json::key(kind, &object), object)),
        );
    }
    Ok(all)
}

/// A project's objects of one kind.
pub(super) async fn of_kind(
    cluster: &Cluster,
    project: &ProjectName,
    kind: Kind,
) -> Result<Vec<Value>, skiff_client::ClientError> {
    let name = text::label(&project.name);
    let former = text::label(&project.former);
    let options = ListOptions::labels(format!("{LABEL} in ({name},{former})"));
    let mut found = cluster
        .list(kind, Some(&cluster.namespace), &options)
        .await?;
    found.retain(|object| label(object, LABEL) == Some(&name) || label(object, VERSION).is_none());
    Ok(found)
}

/// One of the existing objects; null if there is none.
pub(super) fn find<'a>(existing: &'a [(Key, Value)], kinds: &[Kind], name: &str) -> &'a Value {
    let found = existing
        .iter()
        .find(|(key, _)| kinds.contains(&key.kind) && &*key.name == name);
    found.map_or(&Value::Null, |(_, object)| object)
}

/// The container of a service's workload.
pub(super) fn container(workload: &Value) -> &Value {
    json::at(pod(workload), "/spec/containers/0")
}

/// Turns a service's objects into manifests with the namespace and the project label.
pub(super) fn manifests(
    project: &Project,
    namespace: &str,
    objects: &[Value],
    service: &str,
) -> Vec<Manifest> {
    let place = project.place(&KeyPath::default().at("services").at(service));
    let manifest = |object: &Value| {
        let version = json::text(object, "/apiVersion");
        let kind = Kind::find(version, json::text(object, "/kind"))?;
        let mut value = object.clone();
        let meta = json::map_at(&mut value, "metadata")?;
        meta.insert("namespace".to_owned(), namespace.into());
        let labels = json::map_at(value.get_mut("metadata")?, "labels")?;
        labels.insert(LABEL.to_owned(), text::label(&project.id.name).into());
        labels.insert(VERSION.to_owned(), "2".into());
        Some(Manifest {
            place: place.clone(),
            key: Key::new(kind, namespace, json::name(object)),
            value,
        })
    };
    objects.iter().filter_map(manifest).collect()
}

/// Annotates each service's pods with a hash of their ConfigMaps and Secrets, because single-file mounts are not updated
/// in a running pod. The hash also covers the dependencies with `restart: true`.
pub(super) fn annotate_hashes(conversion: &mut Conversion) {
    let mut workloads = std::collections::BTreeMap::new();
    for step in &mut conversion.steps {
        let restarting = step.after.iter().filter(|one| one.restarts);
        let dependencies = Vec::from_iter(restarting.filter_map(|one| workloads.get(&one.name)));
        if let Some(workload) = step.unit.objects.first_mut() {
            annotate_hash(workload, &conversion.shared, &dependencies);
            workloads.insert(step.unit.name.clone(), pod(workload).clone());
        }
    }
}

fn annotate_hash(workload: &mut Value, shared: &[Value], dependencies: &[&Value]) {
    let is_pod = json::text(workload, "/kind") == "Pod";
    let pod = if is_pod { "" } else { "/spec/template" };
    let volumes = json::items(workload, &format!("{pod}/spec/volumes"));
    let names: Vec<&str> = volumes
        .iter()
        .flat_map(|volume| ["/configMap/name", "/secret/secretName"].map(|p| json::text(volume, p)))
        .collect();
    let mut hasher = DefaultHasher::new();
    let mut is_marked = false;
    for object in shared
        .iter()
        .filter(|object| names.contains(&json::name(object)))
        .chain(dependencies.iter().copied())
    {
        object.to_string().hash(&mut hasher);
        is_marked = true;
    }
    let meta = workload.pointer_mut(&format!("{pod}/metadata"));
    if let Some(meta) = meta.filter(|_| is_marked)
        && let Some(annotations) = json::map_at(meta, "annotations")
    {
        let mark = format!("{:016x}", hasher.finish());
        annotations.insert(FILES.to_owned(), mark.into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_are_marked_with_their_files() {
        let mark = |file: &str, volume: Value| {
            let shared =
                [json!({"kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"f": file}})];
            let mut workload = json!({"kind": "Deployment", "spec": {"template": {"metadata": {},
                "spec": {"volumes": [volume]}}}});
            annotate_hash(&mut workload, &shared, &[]);
            workload["spec"]["template"]["metadata"]["annotations"][FILES].clone()
        };
        let own = json!({"name": "v", "configMap": {"name": "a"}});
        let one = mark("1", own.clone());
        assert!(one.is_string());
        assert_eq!(mark("1", own.clone()), one);
        assert_ne!(mark("2", own), one);
        assert!(mark("1", json!({"name": "v", "emptyDir": {}})).is_null());
    }
}
