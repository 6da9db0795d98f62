//! Typed access to Kubernetes objects. Each type wraps the object's JSON without copying it, so unknown fields and
//! stored bytes stay as they are. `build.rs` generates the types from the schema; a misspelt field does not compile.
//!
//! | for the field `nodeName` | |
//! |---|---|
//! | `node_name()` | its value. One that is missing or has another type reads as empty, as in Go |
//! | `node_name_opt()`, `has_node_name()` | tell a missing value from an empty one |
//! | `node_name_json()` | its JSON, to copy it |
//! | `set_node_name(…)`, `remove_node_name()` | change it |
//! | `spec_mut()` | for an object or a map, which is created if it is missing |
//! | `volumes_mut()`, `push_volumes(…)`, `retain_volumes(…)` | for a list of objects |
//!
//! Every type dereferences to [`Value`], for code that handles any kind.

mod any;
mod rejection;
pub mod settings;
mod stored;
mod texts;

use bytemuck::TransparentWrapper;
use serde_json::{Map, Number, Value};
use skiff_api::Millis;

pub use any::{AnyObject, PodCounts, pod_pointer};
pub use rejection::Rejection;
pub use stored::{Parse, may_contain};

/// Defines a type that wraps a JSON value.
macro_rules! typed {
    ($name:ident, $doc:literal) => {
        #[doc = $doc]
        #[derive(Clone, Debug, Default, PartialEq, Eq, TransparentWrapper)]
        #[repr(transparent)]
        pub struct $name(pub Value);

        impl $name {
            /// Views JSON as this type.
            #[inline]
            #[must_use]
            pub fn of(value: &Value) -> &Self {
                Self::wrap_ref(value)
            }

            /// Like [`Self::of`], to change it.
            #[inline]
            pub fn of_mut(value: &mut Value) -> &mut Self {
                Self::wrap_mut(value)
            }

            /// Whether the field that holds this value is set.
            #[inline]
            #[must_use]
            pub fn exists(&self) -> bool {
                !self.0.is_null()
            }
        }

        impl Typed for $name {}

        impl std::ops::Deref for $name {
            type Target = Value;

            #[inline]
            fn deref(&self) -> &Value {
                &self.0
            }
        }

        impl std::ops::DerefMut for $name {
            #[inline]
            fn deref_mut(&mut self) -> &mut Value {
                &mut self.0
            }
        }

        impl From<$name> for Value {
            #[inline]
            fn from(typed: $name) -> Self {
                typed.0
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.0.serialize(serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Value::deserialize(deserializer).map(Self)
            }
        }
    };
}

typed!(TextList, "A list of strings.");
typed!(TextMap, "A map of strings or quantities, such as labels or requests.");

include!(concat!(env!("OUT_DIR"), "/types.rs"));

/// What all the types share.
pub trait Typed: TransparentWrapper<Value> + Sized {
    /// Like `of`, for generic code.
    fn view(value: &Value) -> &Self {
        Self::wrap_ref(value)
    }

    /// Like `of_mut`, for generic code.
    fn view_mut(value: &mut Value) -> &mut Self {
        Self::wrap_mut(value)
    }

    /// Views a list of JSON values as this type.
    #[must_use]
    fn all(values: &[Value]) -> &[Self] {
        Self::wrap_slice(values)
    }
}

fn field<'a>(value: &'a Value, name: &str) -> &'a Value {
    let found = value.as_object().and_then(|fields| fields.get(name));
    found.unwrap_or(&Value::Null)
}

/// The field, which is created as null. A parent that is no map becomes one.
fn field_mut<'a>(value: &'a mut Value, name: &str) -> &'a mut Value {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    &mut value[name]
}

fn remove(value: &mut Value, name: &str) {
    if let Some(fields) = value.as_object_mut() {
        fields.remove(name);
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn items_mut<'a>(value: &'a mut Value, name: &str) -> &'a mut [Value] {
    let list = value.get_mut(name).and_then(Value::as_array_mut);
    list.map(Vec::as_mut_slice).unwrap_or_default()
}

fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = Value::Array(vec![item]),
    }
}

fn retain(value: &mut Value, name: &str, keep: impl FnMut(&Value) -> bool) {
    if let Some(items) = value.get_mut(name).and_then(Value::as_array_mut) {
        items.retain(keep);
    }
}

fn time(value: &Value) -> Option<Millis> {
    Millis::parse(value.as_str()?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_that_is_missing_or_has_another_type_reads_as_empty() {
        for value in [json!(null), json!([1]), json!({"spec": {"nodeName": 7, "containers": {}}})] {
            let spec = Pod::of(&value).spec();
            assert_eq!(spec.node_name(), "");
            assert_eq!(spec.node_name_opt(), None);
            assert_eq!(spec.priority(), 0);
            assert_eq!(spec.containers(), []);
            assert!(!spec.has_host_ipc());
        }
    }

    #[test]
    fn a_change_keeps_unknown_fields_and_creates_only_its_own_parents() {
        let mut pod = Pod(json!({"future": 1.50, "spec": {"nodeName": "a", "later": [null]}}));
        pod.spec_mut().remove_node_name();
        pod.status_mut().set_pod_ip("10.0.0.1");
        pod.metadata_mut().labels_mut().insert("app", "web");
        assert!(pod.spec_mut().containers_mut().is_empty());
        let expected = json!({"future": 1.5, "spec": {"later": [null]},
            "status": {"podIP": "10.0.0.1"}, "metadata": {"labels": {"app": "web"}}});
        assert_eq!(pod.0, expected);
    }
}
