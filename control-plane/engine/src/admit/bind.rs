//! The `binding` subresource, which permanently assigns a pod to a node.

use serde_json::{Value, json};
use skiff_api::runtime_class::HANDLER;
use skiff_api::{Kind, Object, Status};
use skiff_objects::{Parse as _, Pod};

use super::identity::check_same_instance;
use super::{Request, finish};
use crate::object::edit::{child, entry};
use crate::object::field::{At, Errors};
use crate::policy::node_admission;

/// Binds a pod to the node named in a `v1 Binding`.
///
/// # Errors
/// 422 if the binding names no node. 409 if its UID does not match the pod's, or if the pod is already bound or is
/// being deleted.
pub fn bind(pod: &Object, binding: &Value, request: &Request<'_>) -> Result<Object, Status> {
    let key = pod.key();
    check_same_instance(pod, binding)?;
    let at = At::root(binding);
    let target = at.field("target");
    let mut errors = Errors::default();
    let (kind, node) = (target.field("kind"), target.field("name"));
    if !matches!(kind.text(), "" | "Node") {
        errors.not_supported(&kind, &["Node", "<empty>"]);
    }
    errors.non_empty(&node);
    errors.into_result(Kind::Pod, &key.name)?;
    if pod.meta().deletion.is_some() {
        let why = format!("pod {} is being deleted, cannot be assigned to a host", key.name);
        return Err(Status::conflict(Kind::Pod, &key.name, &why));
    }
    if let Some(bound) = pod.pod().and_then(|view| view.node.as_ref()) {
        let why = format!("pod {} is already assigned to node {bound:?}", key.name);
        return Err(Status::conflict(Kind::Pod, &key.name, &why));
    }
    let mut value = pod.parse::<Pod>();
    entry(&mut value, "spec").insert("nodeName".into(), node.text().into());
    let meta = at.field("metadata");
    let given = meta.field("annotations").entries();
    for (name, text) in given.filter(|(name, _)| *name != HANDLER) {
        let annotations = child(entry(&mut value, "metadata"), "annotations");
        annotations.insert(name.to_owned(), text.clone());
    }
    scheduled(&mut value, request);
    node_admission::fail_if_unfit(request.state, &[], &mut value);
    finish(Kind::Pod, value.into())
}

/// Sets the condition `PodScheduled`.
fn scheduled(pod: &mut Value, request: &Request<'_>) {
    let condition = json!({
        "type": "PodScheduled",
        "status": "True",
        "lastProbeTime": null,
        "lastTransitionTime": request.stamp.at.rfc3339(),
    });
    let conditions = entry(pod, "status").entry("conditions").or_insert_with(|| json!([]));
    if let Some(list) = conditions.as_array_mut() {
        list.retain(|other| other.get("type") != condition.get("type"));
        list.push(condition);
    }
}
