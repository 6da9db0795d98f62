//! The `finalize` subresource of a namespace. Admission webhooks do not see it, so it changes nothing but finalizers.

use serde_json::Value;
use skiff_api::json::items;
use skiff_api::{Kind, Object, Status};

use super::identity::check_same;
use super::{OBJECT_MAX, finish_within};
use crate::Draft;
use crate::kinds::metadata;
use crate::object::edit::{entry, set_or_remove};
use crate::object::field::{At, Errors};

/// Replaces a namespace's `spec.finalizers`, and removes the `metadata.finalizers` that `wanted` lacks. An active
/// namespace keeps the finalizer `kubernetes`, so that deleting it later still deletes its contents.
///
/// # Errors
/// 400 if the body is for a different object, 409 if its UID or resourceVersion does not match, 422 for an invalid name.
pub fn finalize(old: &Object, wanted: &Value) -> Result<Object, Status> {
    let kind = Kind::Namespace;
    check_same(&kind.into(), old, wanted)?;
    let mut errors = Errors::default();
    metadata::finalizers(kind, &At::root(wanted).field("spec").field("finalizers"), &mut errors);
    errors.into_result(kind, &old.key().name)?;
    let (mut finalizers, own) =
        (items(wanted, "/spec/finalizers").to_vec(), Value::from("kubernetes"));
    if old.meta().deletion.is_none() && !finalizers.contains(&own) {
        finalizers.push(own);
    }
    let finalizers = (!finalizers.is_empty()).then(|| Value::from(finalizers));
    let mut draft = Draft::of(old);
    set_or_remove(entry(&mut draft.value, "spec"), "finalizers", finalizers.as_ref());
    draft.retain("finalizers", |finalizer| {
        items(wanted, "/metadata/finalizers").contains(finalizer)
    });
    finish_within(OBJECT_MAX, kind, Some(old), draft.value, None)
}
