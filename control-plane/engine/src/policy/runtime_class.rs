//! A new pod gets the handler, overhead, node selector and tolerations of its RuntimeClass. A name without a class is
//! accepted only if it can be a Docker runtime; a pod never falls back to the default runtime.

use serde_json::Value;
use skiff_api::json::{annotation, entries, text};
use skiff_api::runtime_class::HANDLER;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Node, Parse as _, Pod, RuntimeClass};

use crate::State;
use crate::object::edit::{child, entry, fill, set_or_remove};
use crate::object::field::{At, Errors};

const NAME: &str = "/spec/runtimeClassName";
/// Docker runs containerd shims by their full names without listing them.
const SHIM_PREFIX: &str = "io.containerd.";
/// The `kubeletVersion` of the agents that do not report `status.runtimeHandlers`.
const OLD_AGENT: &str = "v1.33.0-skiff";

fn find(state: &State, name: &str) -> Option<Value> {
    state.get(&Key::cluster(Kind::RuntimeClass, name)).map(Object::to_value)
}

fn may_be_docker_runtime(state: &State, name: &str) -> bool {
    let mut nodes = state.list(Kind::Node, None).map(Object::parse::<Node>);
    name.starts_with(SHIM_PREFIX)
        || nodes.any(|node| {
            let mut handlers = node.status().runtime_handlers().iter();
            handlers.any(|handler| handler.name() == name)
                || node.status().node_info().kubelet_version().starts_with(OLD_AGENT)
        })
}

/// Why a new pod is rejected: its class does not exist, or its spec contradicts the class.
pub(crate) fn refusal(state: &State, pod: &Pod) -> Option<String> {
    let name = Some(text(pod, NAME)).filter(|name| !name.is_empty())?;
    let Some(class) = find(state, name) else {
        return (!may_be_docker_runtime(state, name))
            .then(|| format!("pod rejected: RuntimeClass {name:?} not found"));
    };
    let class = RuntimeClass::of(&class);
    let own = pod.spec().overhead();
    let fixed = class.overhead().pod_fixed();
    if !own.is_null() && own != fixed {
        return Some(
            "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead".into(),
        );
    }
    class.scheduling().node_selector().entries().find_map(|(key, value)| {
        let own = pod.spec().node_selector().0.get(key)?;
        (own != value).then(|| {
            format!("conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {own}")
        })
    })
}

/// Applies a new pod's class, and discards a handler that the pod's author has set. Idempotent.
pub(crate) fn complete(state: &State, pod: &mut Pod) {
    let name = text(pod, NAME);
    if name.is_empty() {
        return;
    }
    let class = find(state, name).unwrap_or_default();
    let class = RuntimeClass::of(&class);
    if annotation(pod, HANDLER) != class.handler() {
        let annotations = child(entry(pod, "metadata"), "annotations");
        set_or_remove(annotations, HANDLER, class.get("handler"));
    }
    let mut tolerations = pod.spec().tolerations().to_vec();
    let spec = entry(pod, "spec");
    for (from, to) in
        [("/overhead/podFixed", "overhead"), ("/scheduling/nodeSelector", "nodeSelector")]
    {
        for (key, value) in entries(class, from) {
            child(spec, to).insert(key.into(), value.clone());
        }
    }
    for toleration in class.scheduling().tolerations() {
        if !tolerations.contains(toleration) {
            tolerations.push(toleration.clone());
        }
    }
    if !tolerations.is_empty() {
        spec.insert("tolerations".into(), tolerations.into());
    }
}

/// Restores the handler if an update omits it.
pub(crate) fn keep(old: &Value, new: &mut Value) {
    let handler = annotation(old, HANDLER);
    if !handler.is_empty() {
        fill(child(entry(new, "metadata"), "annotations"), HANDLER, handler);
    }
}

/// Refuses a change of the handler, which would let a restarted container leave its sandboxed runtime.
pub(crate) fn validate_update(old: &Object, new: &At<'_, '_>, errors: &mut Errors) {
    if !new.field("spec").field("runtimeClassName").exists() {
        return;
    }
    let meta = new.field("metadata");
    let annotations = meta.field("annotations");
    let handler = annotations.key(HANDLER);
    if handler.text() != annotation(&old.to_value(), HANDLER) {
        errors.invalid(&handler, "field is immutable");
    }
}
