//! Table-driven admission tests: defaults, validation errors and their messages, and allowed updates.

mod defaults;
mod delete;
mod invalid;
mod laws;
mod limits;
mod network;
mod nodes;
mod older;
mod parity;
mod security;
mod service_account;
mod subresources;
mod updates;

use serde_json::{Value, json};
use skiff_api::{Kind, Millis, Object, Revision, Status, Uid};

use super::*;
use crate::kinds::warnings;

/// 2026-11-23T01:46:49Z
const NOW: Millis = Millis(1_795_398_409_000);

fn state() -> State {
    let namespace = |name: &str, deleting: bool| {
        let mut value = json!({"apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": name}, "spec": {"finalizers": ["kubernetes"]}});
        if deleting {
            value["metadata"]["deletionTimestamp"] = "2026-11-23T01:46:49Z".into();
        }
        Object::from_value(value).unwrap()
    };
    State::restore(
        Revision(1),
        [namespace("default", false), namespace("shop", false), namespace("going", true)],
    )
}

fn request(state: &State) -> Request<'_> {
    let stamp = Stamp {
        at: NOW,
        uid: Uid::from("6f1b8c1e-0000-4000-8000-000000000001"),
        suffix: "x7k2q".into(),
    };
    Request { state, stamp, user: "admin", writer: Writer::Skiff, custom: None }
}

/// Normalizes a value against its schema, as the API layer does before admission.
fn received(kind: Kind, mut value: Value) -> Value {
    // The API layer rejects wrong types. These tests let them through to check that admission tolerates them.
    drop(kind.schema().conform(&mut value));
    value
}

/// Creates an object, in the namespace `shop` if its kind is namespaced.
fn created(kind: Kind, value: Value) -> Result<Object, Status> {
    let state = state();
    let namespace = match kind.info().scope {
        Scope::Namespaced => "shop",
        Scope::Cluster => "",
    };
    create(kind, namespace, received(kind, value), &request(&state))
}

fn stored(kind: Kind, value: Value) -> Object {
    created(kind, value).unwrap().with_revision(Revision(7))
}

fn updated(old: &Object, value: Value) -> Result<Object, Status> {
    update(old, received(old.kind(), value), &request(&state()))
}

/// A minimal valid pod.
fn pod() -> Value {
    json!({"metadata": {"name": "front"}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}})
}

fn config_map() -> Value {
    json!({"metadata": {"name": "settings"}, "data": {"a": "1"}})
}

fn secret() -> Value {
    json!({"metadata": {"name": "keys"}, "data": {"a": "MQ=="}})
}

fn deployment() -> Value {
    json!({"metadata": {"name": "front"}, "spec": {
        "selector": {"matchLabels": {"app": "front"}},
        "template": {"metadata": {"labels": {"app": "front"}},
            "spec": {"containers": [{"name": "web", "image": "web:1"}]}}}})
}

/// Formats the causes of a validation error, one per line.
fn causes(result: Result<Object, Status>) -> String {
    let status = match result {
        Ok(object) => return format!("admitted {object:?}"),
        Err(status) => status,
    };
    let details = status.details.unwrap();
    let lines: Vec<String> =
        details.causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
    lines.join("\n")
}

/// Sets the field at the JSON pointer `path`, creating missing parents. A null value removes the field.
fn set(mut object: Value, path: &str, value: Value) -> Value {
    let mut at = &mut object;
    for part in path.split('/').skip(1) {
        at = match part.parse::<usize>() {
            Ok(index) if at.is_array() => {
                let list = at.as_array_mut().unwrap();
                while list.len() <= index {
                    list.push(json!({}));
                }
                &mut list[index]
            }
            _ => &mut at[part],
        };
    }
    *at = value;
    object
}
