//! The `resize` subresource of pods, which answers with the whole pod.

use serde_json::Value;
use skiff_api::{Kind, Object, Resource, Status, Subresource};

use super::field::{At, Errors};
use super::identity::check_same;
use super::{Request, entry, finish_with, metadata};
use crate::kinds::{rules, validate_resize};
use crate::ownership::Writer;

/// Admits new resources for the containers of a pod. Only the spec of the value counts; metadata and
/// status stay as they are.
///
/// # Errors
/// 400 if the value is another object's, 409 if it names another uid or an older resourceVersion, 422
/// for wrong amounts and for every other change of the spec.
pub fn resize(old: &Object, mut value: Value, request: &Request<'_>) -> Result<Object, Status> {
    let of = Resource::from(Kind::Pod);
    check_same(&of, old, &value)?;
    let rules = rules(Kind::Pod);
    (rules.default)(&mut value);
    let before = old.to_value();
    let mut new = before.clone();
    *entry(&mut new, "spec") = std::mem::take(entry(&mut value, "spec"));
    // Who owns what was decided when it was applied.
    if request.writer == Writer::Applier
        && let Some(owners) = entry(&mut value, "metadata").remove("managedFields")
    {
        entry(&mut new, "metadata").insert("managedFields".into(), owners);
    }
    let part = Some(Subresource::Resize);
    let owners = request.record(&of, part, Some(&before), &mut new);
    let mut errors = Errors::default();
    let at = At::root(&new);
    metadata::validate(Kind::Pod, &at, &mut errors);
    (rules.validate)(&at, &mut errors);
    validate_resize(&At::root(&before), &at, &mut errors);
    errors.into_result(Kind::Pod, &old.key().name)?;
    metadata::count_generation(&of, old, &before, &mut new);
    finish_with(Kind::Pod, new, owners)
}
