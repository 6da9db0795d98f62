//! Takes from a stored object the fields that its users decide. These functions pass unknown fields through, so they
//! work on JSON.

use serde_json::{Value, json};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::{Kind, replicas};
use skiff_objects::Service;
use skiff_records::release::{REVISION, STOPPED};

/// The annotation by which `rollout restart` replaces pods. A restart makes no other version.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
const VARIABLES: &str = "/spec/template/spec/containers/0/env";
const STRATEGY: &str = "/spec/strategy";

/// The object without its status, its identity, its addresses, its node, its number of pods, and whether it is stopped.
pub(crate) fn copy(kind: Kind, live: &Value) -> Value {
    let mut object = live.clone();
    if let Some(fields) = object.as_object_mut() {
        fields.insert("apiVersion".into(), json!(kind.info().api_version()));
        fields.insert("kind".into(), json!(kind.info().name));
    }
    retain(&mut object, "", |name| name != "status");
    retain(&mut object, "/metadata", |name| matches!(name, "name" | "labels" | "annotations"));
    retain(&mut object, "/metadata/annotations", |name| {
        ![REVISION, FIRST_ANSWER, STOPPED, replicas::ADDRESSES].contains(&name)
    });
    retain(&mut object, "/spec", |name| {
        !matches!(name, "replicas" | "suspend" | "nodeName" | "ephemeralContainers")
    });
    if kind == Kind::Service && Service::of(live).spec().cluster_ip() != "None" {
        let spec = Service::of_mut(&mut object).spec_mut();
        spec.remove_cluster_ip();
        spec.remove_cluster_ips();
    }
    retain(&mut object, "/spec/template/metadata/annotations", |name| name != RESTARTED_AT);
    object
}

fn retain(object: &mut Value, pointer: &str, is_kept: impl Fn(&str) -> bool) {
    if let Some(Value::Object(fields)) = object.pointer_mut(pointer) {
        fields.retain(|name, _| is_kept(name));
    }
}

/// Treats a Deployment's stored strategy, and its stored variables of the wanted names, as applied. Their fields exclude
/// each other, so a merge of two authors' would be invalid.
pub(super) fn claim_alternatives(applied: &mut Value, wanted: &Value, live: &Value) {
    let of_type = |object: &Value| Some(object.pointer(STRATEGY)?.get("type")?.clone());
    if of_type(wanted) != of_type(live)
        && let Some((own, stored)) = applied.pointer_mut(STRATEGY).zip(live.pointer(STRATEGY))
    {
        own.clone_from(stored);
    }
    let Some(Value::Array(own)) = applied.pointer_mut(VARIABLES) else {
        return;
    };
    let find = |object: &Value, name: Option<&Value>| {
        let all = object.pointer(VARIABLES)?.as_array()?;
        all.iter().find(|item| item.get("name") == name).cloned()
    };
    for variable in own {
        let name = variable.get("name");
        if let Some(stored) = find(wanted, name).and(find(live, name)) {
            *variable = stored;
        }
    }
}
