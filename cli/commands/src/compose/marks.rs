//! Marks the objects that `up` applies as those of their project, and finds them again.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_objects::{AnyObject as _, Workload};
use skiff_operations::objects::write::{Desired, Form};
use skiff_operations::release;
pub(super) use skiff_operations::release::view::pod;

use super::convert::Conversion;
use super::project::ProjectName;
use super::text;
use crate::client::connect::Cluster;
use crate::json;
use crate::verbs::operation;

/// Label on every object that `up` creates. Its value is the project name.
pub(super) const LABEL: &str = skiff_engine::policy::release::COMPOSE_PROJECT;

/// Pod annotation that holds a hash of the objects whose change replaces the pod.
const FILES: &str = "compose.skiff.io/files";

/// The value of an object's label.
pub(super) fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.metadata().labels().get(key)
}

/// A project in the cluster, whose operations print their progress.
pub(super) fn project(cluster: &Cluster, id: &ProjectName) -> release::Project {
    release::Project {
        client: cluster.client.clone(),
        namespace: cluster.namespace.clone(),
        name: text::label(&id.name),
        format_8_name: text::label(&id.format_8_name),
        observer: operation::printer(),
    }
}

/// One of the existing objects; null if there is none.
pub(super) fn find<'a>(existing: &'a [(Key, Value)], kinds: &[Kind], name: &str) -> &'a Value {
    let found = existing.iter().find(|(key, _)| kinds.contains(&key.kind) && &*key.name == name);
    found.map_or(&Value::Null, |(_, object)| object)
}

/// The container of a service's workload.
pub(super) fn container(workload: &Value) -> &Value {
    json::at(pod(workload), "/spec/containers/0")
}

/// Gives objects the namespace and the project's label.
pub(super) fn desired(id: &ProjectName, namespace: &str, objects: &[Value]) -> Vec<Desired> {
    let desired = |object: &Value| {
        let version = object.api_version();
        let kind = Kind::find(version, object.kind())?;
        let mut value = object.clone();
        let meta = json::map_at(&mut value, "metadata")?;
        meta.insert("namespace".to_owned(), namespace.into());
        let labels = json::map_at(value.get_mut("metadata")?, "labels")?;
        labels.insert(LABEL.to_owned(), text::label(&id.name).into());
        labels.insert(release::LABEL_VERSION.to_owned(), "2".into());
        let key = Key::new(kind, namespace, json::name(object));
        Some(Desired::new(key, value, Form::Generated))
    };
    objects.iter().filter_map(desired).collect()
}

/// Annotates each service's pods with a hash of their ConfigMaps and Secrets, because single-file mounts are not updated
/// in a running pod. The hash also covers the dependencies with `restart: true`.
pub(super) fn annotate_hashes(conversion: &mut Conversion) {
    let mut workloads = std::collections::BTreeMap::new();
    for step in &mut conversion.steps {
        let restarting = step.after.iter().filter(|dependency| dependency.restarts);
        let dependencies: Vec<_> =
            restarting.filter_map(|dependency| workloads.get(&dependency.name)).collect();
        if let Some(workload) = step.unit.objects.first_mut() {
            annotate_hash(Workload::of_mut(workload), &conversion.shared, &dependencies);
            workloads.insert(step.unit.name.clone(), pod(workload).clone());
        }
    }
}

fn annotate_hash(workload: &mut Workload, shared: &[Value], dependencies: &[&Value]) {
    let is_pod = workload.kind() == "Pod";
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
    if let Some(meta) = meta
        && is_marked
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
            annotate_hash(skiff_objects::Workload::of_mut(&mut workload), &shared, &[]);
            workload["spec"]["template"]["metadata"]["annotations"][FILES].clone()
        };
        let own = json!({"name": "v", "configMap": {"name": "a"}});
        let first = mark("1", own.clone());
        assert!(first.is_string());
        assert_eq!(mark("1", own.clone()), first);
        assert_ne!(mark("2", own), first);
        assert!(mark("1", json!({"name": "v", "emptyDir": {}})).is_null());
    }
}
