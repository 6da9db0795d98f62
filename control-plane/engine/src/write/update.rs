//! The write path for a changed object or subresource.

use serde_json::Value;
use skiff_api::{Object, Resource, Status, Subresource};
use skiff_objects::Scale;

use super::webhooks::Reviewed;
use super::{Admitted, Change, Phase, Request, WriteProgress};
use crate::admit::ownership::Writer;
use crate::admit::webhook::Operation;
use crate::policy::defects;
use crate::{admit, kinds};

/// An object as a request path exposes it (a Scale or the whole object), in the version used for admission.
#[must_use]
pub fn view(of: &Resource, part: Option<Subresource>, object: &Object) -> Value {
    match part {
        Some(Subresource::Scale) => admit::read_scale(of, object),
        Some(_) | None => of.internal().read(object),
    }
}

/// Whether a request is a server-side apply to the `scale` subresource. The new value of such a request is the whole
/// object, not a Scale.
#[must_use]
pub fn applies_scale(part: Option<Subresource>, writer: Writer<'_>) -> bool {
    part == Some(Subresource::Scale) && writer == Writer::Applier
}

pub(super) fn update<'a>(
    request: &'a Request<'a>,
    old: &'a Object,
    mut value: Value,
) -> Result<WriteProgress<'a>, Status> {
    let (of, part, key) = (request.of, request.part, old.key());
    let old_defects = defects::check(of, Some(old), &value)?;
    let reviewed = Reviewed::of(request, Operation::Update, &key.namespace, &key.name);
    let next = move |mut value: Value| {
        let duplicates = kinds::metadata::remove_duplicate_owners(&mut value);
        request.requester.warn(duplicates.into_iter().collect::<Vec<_>>());
        if part.is_none() {
            request.confine(&key.namespace, &mut value)?;
            request.requester.warn(old_defects);
            request.requester.warn(kinds::warnings(of.kind(), &value));
        }
        after_mutation(request, old, reviewed, value)
    };
    let Some(reviewed) = reviewed else {
        return next(value);
    };
    let before = view(of, part, old);
    if !applies_scale(part, request.writer) {
        return reviewed.call(Phase::Mutate, before, value, next);
    }
    let scaled = admit::update(old, value.clone(), &request.admission())?;
    let scale = view(of, part, &scaled);
    reviewed.call(Phase::Mutate, before, scale, move |scale| {
        let replicas = Scale::of(&scale).spec().replicas();
        of.scale_paths().set_replicas(&mut value, replicas.into());
        next(value)
    })
}

pub(super) fn finalize<'a>(
    request: &Request<'_>,
    old: &'a Object,
    value: &Value,
) -> Result<WriteProgress<'a>, Status> {
    let new = admit::finalize(old, value)?;
    request.authorize(Change::Update(old, &new))?;
    let left = request.state.in_namespace(&old.key().name).count();
    if left > 0 && admit::is_removable(&new) {
        request.requester.warn(vec![format!(
            "the namespace still had objects ({left}); they remain, and would belong to a new namespace of this name"
        )]);
    }
    Ok(Admitted::update(request, old, new))
}

fn after_mutation<'a>(
    request: &'a Request<'a>,
    old: &'a Object,
    reviewed: Option<Reviewed<'a>>,
    value: Value,
) -> Result<WriteProgress<'a>, Status> {
    let (of, part) = (request.of, request.part);
    kinds::validate_events_v1(of, Some(old), &value)?;
    let admit = match part {
        Some(Subresource::Scale) if !applies_scale(part, request.writer) => admit::scale,
        Some(Subresource::Scale) | None => admit::update,
        Some(Subresource::Resize) => admit::resize,
        Some(Subresource::EphemeralContainers) => admit::ephemeral_containers,
        Some(_) => admit::update_status,
    };
    let new = admit(old, value, &request.admission())?.with_revision(old.revision());
    request.authorize(Change::Update(old, &new))?;
    let Some(reviewed) = reviewed else {
        return Ok(Admitted::update(request, old, new));
    };
    let (before, after) = (view(of, part, old), view(of, part, &new));
    let next = move |_| Ok(Admitted::update(request, old, new));
    reviewed.call(Phase::Validate, before, after, next)
}
