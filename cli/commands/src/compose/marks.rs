//! Marks the objects that `up` applies as those of their project, and finds them again.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_objects::AnyObject as _;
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
pub(super) const LABEL: &str = skiff_records::release::COMPOSE_PROJECT;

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

/// Annotates each service's pods with a hash of their dependencies with `restart: true`, so that they are replaced with those.
pub(super) fn annotate_hashes(conversion: &mut Conversion) {
    let mut workloads = std::collections::BTreeMap::new();
    for step in &mut conversion.steps {
        let restarting = step.after.iter().filter(|dependency| dependency.restarts);
        let dependencies: Vec<_> =
            restarting.filter_map(|dependency| workloads.get(&dependency.name)).collect();
        if let Some(workload) = step.unit.objects.first_mut() {
            annotate_hash(workload, &dependencies);
            workloads.insert(step.unit.name.clone(), pod(workload).clone());
        }
    }
}

fn annotate_hash(workload: &mut Value, dependencies: &[&Value]) {
    if !dependencies.is_empty()
        && let Some(pod) = Kind::by_name(workload.kind()).and_then(|kind| workload.pod_mut(kind))
    {
        let mut hasher = DefaultHasher::new();
        dependencies.iter().for_each(|dependency| dependency.to_string().hash(&mut hasher));
        pod.metadata_mut().annotations_mut().insert(FILES, format!("{:016x}", hasher.finish()));
    }
}
