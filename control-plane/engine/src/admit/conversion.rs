//! Conversion webhooks of custom resources: builds a `ConversionReview`, and checks the response. This module never
//! calls a webhook; the control plane does. Of an object's metadata, a webhook can change only labels and annotations.

use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::webhook::Conversion;
use skiff_api::{Object, Resource, Status};
use skiff_objects::AnyObject as _;

use super::{WITH_STATUS_MAX, finish_within};
use crate::kinds::metadata;
use crate::object::edit::{entry, map, set_or_remove};
use crate::object::field::{At, Errors};

/// One call to a conversion webhook.
#[derive(Clone, Copy, Debug)]
pub struct Review<'a> {
    /// The webhook.
    pub hook: &'a Conversion,
    /// Identifies the call.
    pub uid: &'a str,
    /// The wanted version.
    pub to: &'a Resource,
    /// The objects, each in its own version.
    pub objects: &'a [Value],
}

impl Review<'_> {
    /// The request body.
    #[must_use]
    pub fn request(&self) -> Value {
        json!({
            "apiVersion": format!("apiextensions.k8s.io/{}", self.hook.review_version),
            "kind": "ConversionReview",
            "request": {"uid": self.uid, "desiredAPIVersion": self.to.api_version(), "objects": self.objects},
        })
    }

    /// The converted objects in a response body, pruned and defaulted with the schema of the wanted version.
    ///
    /// # Errors
    /// The webhook's own message, or why the response is invalid.
    pub fn read(&self, body: &[u8]) -> Result<Vec<Value>, String> {
        let mut review: Value = serde_json::from_slice(body)
            .map_err(|err| format!("the response is not JSON: {err}"))?;
        let response = review.get_mut("response").ok_or("no response provided")?;
        let uid = text(response, "/uid");
        if uid != self.uid && self.hook.review_version == "v1" {
            return Err(format!("expected response.uid={:?}, got {uid:?}", self.uid));
        }
        match (text(response, "/result/status"), text(response, "/result/message")) {
            ("Success", _) => {}
            (status, "") => {
                return Err(format!("response.result.status is {status:?}, not \"Success\""));
            }
            (_, message) => return Err(message.to_owned()),
        }
        let converted = response.get_mut("convertedObjects").and_then(Value::as_array_mut);
        let mut converted = converted.map(std::mem::take).unwrap_or_default();
        let (found, sent) = (converted.len(), self.objects.len());
        if found != sent {
            return Err(format!("returned {found} objects, expected {sent}"));
        }
        for (index, (sent, object)) in self.objects.iter().zip(&mut converted).enumerate() {
            self.accept(sent, object)
                .map_err(|why| format!("returned an invalid object at index {index}: {why}"))?;
        }
        Ok(converted)
    }

    fn accept(&self, sent: &Value, object: &mut Value) -> Result<(), String> {
        let version = self.to.api_version();
        let fixed = ["/kind", "/metadata/name", "/metadata/namespace", "/metadata/uid"];
        let fixed = fixed.map(|pointer| (pointer, text(sent, pointer)));
        for (pointer, expected) in [("/apiVersion", version.as_str())].into_iter().chain(fixed) {
            let found = text(object, pointer);
            if found != expected {
                let field = pointer.rsplit('/').next().unwrap_or_default();
                return Err(format!("expected {field} {expected:?}, got {found:?}"));
            }
        }
        if let Some(custom) = self.to.custom() {
            custom.structure.prune(object).map_err(|wrong| wrong.to_string())?;
            custom.structure.complete(object);
        }
        let returned = map(object).insert("metadata".into(), sent.metadata().clone().into());
        for field in ["labels", "annotations"] {
            let value = returned.as_ref().and_then(|meta| meta.get(field));
            set_or_remove(entry(object, "metadata"), field, value);
        }
        let mut errors = Errors::default();
        if object.get("metadata") != sent.get("metadata") {
            let root = At::root(object);
            metadata::labels(&root.field("metadata").field("labels"), &mut errors);
            metadata::annotations(&root.field("metadata").field("annotations"), &mut errors);
        }
        let checked = errors.into_result(self.to.kind(), sent.metadata().name());
        checked.map_err(|status| status.message)
    }
}

/// An object as it is sent to the webhook: in its own version, with that version's current defaults.
#[must_use]
pub fn source(of: &Resource, object: &Object) -> Value {
    let own = of.in_version(&object.api_version());
    own.map_or_else(|| object.to_value(), |own| own.read(object))
}

/// The converted form of `original`, with the same revision.
///
/// # Errors
/// 413 or 400 if `converted` exceeds the limits of a stored object.
pub fn result(original: &Object, converted: Value) -> Result<Object, Status> {
    let object = finish_within(WITH_STATUS_MAX, original.kind(), Some(original), converted, None)?;
    Ok(object.with_revision(original.revision()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a valid response in which the value at `pointer` is replaced.
    fn read_with(pointer: &str, value: Value) -> Result<Vec<Value>, String> {
        let schema = json!({"type": "object", "properties": {"size": {"type": "integer"}}});
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "nuts.convert.test"},
            "spec": {"group": "convert.test", "scope": "Cluster", "names": {"plural": "nuts", "kind": "Nut"},
                "conversion": {"strategy": "Webhook"},
                "versions": [{"name": "v2", "served": true, "schema": {"openAPIV3Schema": schema}}]}});
        let definition = Object::from_value(definition).unwrap();
        let to = Resource::defined_by(&definition).next().unwrap();
        let sent = json!({"apiVersion": "convert.test/v1", "kind": "Nut", "metadata": {"name": "a", "uid": "1", "generation": 1}});
        let mut response = json!({"uid": "u", "result": {"status": "Success"}, "convertedObjects": [
            {"apiVersion": "convert.test/v2", "kind": "Nut", "size": 3, "unknown": 1,
                "metadata": {"name": "a", "uid": "1", "generation": 9, "finalizers": ["a/b"], "labels": {"a": "b"}}}]});
        *response.pointer_mut(pointer).unwrap() = value;
        let review = Review { hook: to.conversion().unwrap(), uid: "u", to: &to, objects: &[sent] };
        review.read(json!({"response": response}).to_string().as_bytes())
    }

    #[test]
    fn a_converted_object_is_pruned_and_keeps_its_metadata() {
        let expected = json!({"apiVersion": "convert.test/v2", "kind": "Nut", "size": 3,
            "metadata": {"name": "a", "uid": "1", "generation": 1, "labels": {"a": "b"}}});
        assert_eq!(read_with("/uid", json!("u")), Ok(vec![expected]));
    }

    #[test]
    fn invalid_responses_are_refused() {
        for (pointer, value, words) in [
            ("", json!(7), "expected response.uid"),
            ("/result", json!({"status": "Failure", "message": "too old"}), "too old"),
            ("/result", json!({}), "not \"Success\""),
            ("/convertedObjects", json!(null), "returned 0 objects"),
            ("/convertedObjects/0", json!([]), "expected apiVersion"),
            ("/convertedObjects/0/kind", json!("Bolt"), "expected kind"),
            ("/convertedObjects/0/metadata/name", json!("b"), "expected name"),
            ("/convertedObjects/0/metadata/uid", json!("2"), "expected uid"),
            ("/convertedObjects/0/metadata/labels/a", json!(1), "labels"),
            ("/convertedObjects/0/metadata/labels/a", json!("b c"), "labels"),
        ] {
            let why = read_with(pointer, value).unwrap_err();
            assert!(why.contains(words), "{pointer}: {why}");
        }
    }
}
