//! The subresources that change the spec of a running pod: `resize` and `ephemeralcontainers`. Both take and
//! return the whole pod.

use serde_json::Value;
use skiff_api::{Kind, Object, Resource, Status, Subresource};
use skiff_objects::Pod;

use super::identity::check_same;
use super::{OBJECT_MAX, Request, finish_with, finish_within, security};
use crate::admit::ownership::Writer;
use crate::kinds::{limits, metadata, rules, validate_additions, validate_resize};
use crate::object::edit::{entry, map, set_or_remove};
use crate::object::field::{At, Errors};

/// Admits an in-place resize of a pod's containers. Only the body's `spec` is used; metadata and status are preserved.
///
/// # Errors
/// 400 if the body is for a different object. 409 if its UID or resourceVersion does not match. 422 for invalid
/// quantities or any other change to the spec. 403 if a LimitRange is violated.
pub fn resize(old: &Object, value: Value, request: &Request<'_>) -> Result<Object, Status> {
    let (new, owners) = change(old, value, request, Subresource::Resize, validate_resize)?;
    limits::admit(request.state, &old.key().namespace, Pod::of(&new))
        .map_err(|why| why.status(Kind::Pod, &old.key().name))?;
    finish_with(Kind::Pod, new, owners)
}

/// Admits additional ephemeral containers. Only the body's `spec.ephemeralContainers` is used.
///
/// # Errors
/// 400 and 409 as for [`resize`], 422 for an invalid, changed or removed container, 403 if Pod Security rejects the
/// pod.
pub fn ephemeral_containers(
    old: &Object,
    mut value: Value,
    request: &Request<'_>,
) -> Result<Object, Status> {
    let mut spec = std::mem::take(entry(&mut old.to_value(), "spec"));
    let containers = value.pointer("/spec/ephemeralContainers");
    set_or_remove(&mut spec, "ephemeralContainers", containers);
    map(&mut value).insert("spec".into(), spec.into());
    let (new, owners) =
        change(old, value, request, Subresource::EphemeralContainers, validate_additions)?;
    let object = finish_within(OBJECT_MAX, Kind::Pod, Some(old), new, owners)?;
    security::admit_pod(request.state, Some(old), &object)?;
    Ok(object)
}

/// Replaces the pod's spec with the one in `value` and validates the result. Returns the new pod and its
/// `managedFields`.
fn change(
    old: &Object,
    mut value: Value,
    request: &Request<'_>,
    part: Subresource,
    validate: fn(&At<'_, '_>, &At<'_, '_>, &mut Errors),
) -> Result<(Value, Option<String>), Status> {
    let of = Resource::from(Kind::Pod);
    check_same(&of, old, &value)?;
    let rules = rules(Kind::Pod);
    (rules.default)(&mut value);
    let mut before = old.to_value();
    // The stored pod may predate a default.
    (rules.default)(&mut before);
    let mut new = before.clone();
    *entry(&mut new, "spec") = std::mem::take(entry(&mut value, "spec"));
    // Server-side apply has already computed the field ownership.
    if request.writer == Writer::Applier
        && let Some(owners) = entry(&mut value, "metadata").remove("managedFields")
    {
        entry(&mut new, "metadata").insert("managedFields".into(), owners);
    }
    let owners = request.record(&of, Some(part), Some(&before), &mut new);
    let mut errors = Errors::default();
    let at = At::root(&new);
    metadata::validate(Kind::Pod, &at, &mut errors);
    errors.ratchet(rules.validate, Some(&before), &at);
    validate(&At::root(&before), &at, &mut errors);
    errors.into_result(Kind::Pod, &old.key().name)?;
    metadata::count_generation(&of, old, &before, &mut new);
    Ok((new, owners))
}
