//! Parses only the fields of an object that routing uses, so that a value in any other field cannot take it down. Pure.

use serde_json::Value;
use skiff_api::WireType;

const METADATA: [&str; 8] = [
    "name",
    "namespace",
    "uid",
    "labels",
    "annotations",
    "resourceVersion",
    "creationTimestamp",
    "deletionTimestamp",
];

/// Parses a Service, EndpointSlice, NetworkPolicy, Ingress, IngressClass or Namespace.
///
/// # Errors
/// The deserializer's message.
pub fn parse<T: WireType>(mut object: Value) -> Result<T, String> {
    for (part, used) in [("metadata", METADATA.as_slice()), ("status", &["loadBalancer"])] {
        if let Some(Value::Object(fields)) = object.get_mut(part) {
            fields.retain(|name, _| used.contains(&name.as_str()));
        }
    }
    skiff_api::typed(&object)
}
