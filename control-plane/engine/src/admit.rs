//! Admission: applies defaults, validates and stamps objects. Each function takes the request body and the stored
//! state, and returns the object to store or a `Status` that lists all invalid fields in Kubernetes' wording.
//!
//! This module never writes, reads a clock or generates random names: time, UID and name suffix come from a [`Stamp`].
//! Field types were already checked by `skiff_api::schema`; a value that still has the wrong type is treated as
//! missing.

mod bind;
pub mod budget;
pub mod conversion;
mod delete;
pub mod deletion;
mod finalize;
mod identity;
pub mod ownership;
mod pod_spec;
pub(crate) mod policies;
mod scale;
mod security;
mod status;
mod stored;
mod unchanged;
mod unowned;
pub mod webhook;

#[cfg(test)]
mod tests;

use serde_json::Value;
use skiff_api::{Kind, Object, Reason, Resource, Scope, Status, Subresource};
use skiff_objects::{Ingress, PersistentVolumeClaim, Pod};

use crate::State;
use crate::admit::ownership::{Scope as Written, Writer};
use crate::kinds::{cron_job, custom, limits, metadata, rules};
use crate::policy::{
    defects, ingress_class, node_admission, priority, runtime_class, service_account,
};

pub use bind::bind;
pub use delete::{DeleteOptions, Deletion, Propagation, as_deleted, delete, is_removable};
pub use finalize::finalize;
pub use pod_spec::{ephemeral_containers, resize};
pub use scale::{read_scale, scale};
pub use security::{SecurityFindings, security_findings};

use crate::object::edit::{entry, fill, map, set_or_remove};
use crate::object::field::{At, Errors};
use crate::state::stamp::Stamp;
use identity::{check_identity, check_namespace, check_same};

/// Size limit of an object written by a request, in bytes. Leaves space for what the cluster adds later, because an
/// object that is too large to update would block its controllers.
const OBJECT_MAX: usize = 4 << 20;
/// Size limit for status updates. Higher, so that even the largest pod can report its status.
const WITH_STATUS_MAX: usize = OBJECT_MAX + (512 << 10);

/// Maximum nesting depth of a stored object. The JSON parser allows 127 levels, and lists, watch events and admission
/// reviews wrap the object in a few more.
const DEPTH_MAX: usize = 120;

/// The inputs of admission other than the object itself.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The state that the request is checked against.
    pub state: &'a State,
    /// The timestamp and random values.
    pub stamp: Stamp,
    /// The authenticated user name.
    pub user: &'a str,
    /// The field manager that will own the written fields.
    pub writer: Writer<'a>,
    /// The custom resource version that the request uses; `None` for built-in kinds.
    pub custom: Option<&'a Resource>,
}

impl Request<'_> {
    /// The API version of `kind` that the request uses.
    fn version_of(&self, kind: Kind) -> Resource {
        self.custom.cloned().unwrap_or_else(|| kind.into())
    }

    /// Removes `managedFields` from the `new` object. Returns them as JSON, updated with this request's changes.
    fn record(
        &self,
        of: &Resource,
        part: Option<Subresource>,
        old: Option<&Value>,
        new: &mut Value,
    ) -> Option<String> {
        let at = self.stamp.at;
        ownership::record(self.writer, &Written { of, part, at }, old, new)
    }
}

/// Admits a new object into a namespace (empty for cluster-scoped kinds).
///
/// # Errors
/// 400 if the body has a different kind or namespace. 404 if the namespace does not exist. 403 if the namespace is
/// terminating or does not allow the pod, or if the pod's ServiceAccount does not exist. 422 with all invalid fields.
pub fn create(
    kind: Kind,
    namespace: &str,
    value: Value,
    request: &Request<'_>,
) -> Result<Object, Status> {
    create_from(None, kind, namespace, value, request)
}

/// Like [`create`]. If a controller built the object from a stored template, `built` is its result before any webhook.
/// The errors in that are tolerated, because the template may be older than the rule that it breaks.
pub(crate) fn create_from(
    built: Option<&Value>,
    kind: Kind,
    namespace: &str,
    mut value: Value,
    request: &Request<'_>,
) -> Result<Object, Status> {
    let of = request.version_of(kind);
    check_identity(&of, namespace, &value)?;
    let meta = entry(&mut value, "metadata");
    metadata::stamp_new(kind, namespace, meta, &request.stamp);
    let name = text(&value, "metadata", "name").to_owned();
    if kind.info().scope == Scope::Namespaced {
        check_namespace(kind, namespace, &name, request.state)?;
    }
    if kind.is_custom() && of.has(Subresource::Status) {
        map(&mut value).remove("status");
    }
    let late = unowned::defaults(kind, &value);
    complete(&of, &mut value);
    let rules = rules(kind);
    let record = |value: &mut Value| request.record(&of, None, None, value);
    let owners = unowned::without(&late, &mut value, record);
    if kind == Kind::Pod {
        limits::complete(request.state, namespace, &mut value);
    }
    (rules.derive)(None, &mut value);
    if let Some(status) = (rules.first_status)(&value) {
        map(&mut value).insert("status".into(), status);
    }
    if kind == Kind::PersistentVolumeClaim {
        crate::policy::volume::complete_claim(
            request.state,
            PersistentVolumeClaim::of_mut(&mut value),
        );
    }
    if kind == Kind::Ingress {
        ingress_class::assign_default(request.state, Ingress::of_mut(&mut value));
    }
    if kind == Kind::Pod {
        apply_pod_policies(request.state, namespace, Pod::of_mut(&mut value))
            .map_err(|why| Status::forbidden(kind, &name, &why))?;
    }
    let mut errors = Errors::default();
    let at = At::root(&value);
    metadata::validate(kind, &at, &mut errors);
    errors.ratchet(|at, errors| validate(kind, at, errors), built, &at);
    custom::validate(&of, None, &at, &mut errors);
    (rules.validate_among)(request.state, None, &at, &mut errors);
    security::validate_labels(kind, None, &at, &mut errors);
    errors.into_result(kind, &name)?;
    if kind == Kind::Pod {
        limits::admit(request.state, namespace, Pod::of(&value))
            .map_err(|why| why.status(kind, &name))?;
    } else if kind == Kind::PersistentVolumeClaim {
        limits::admit_claim(request.state, namespace, PersistentVolumeClaim::of(&value))
            .map_err(|why| why.status(kind, &name))?;
    }
    let object = finish_within(OBJECT_MAX, kind, None, value, owners)?;
    security::admit_pod(request.state, None, &object)?;
    Ok(object)
}

/// Applies a new pod's ServiceAccount, PriorityClass and RuntimeClass, and checks the node that it names.
fn apply_pod_policies(state: &State, namespace: &str, pod: &mut Pod) -> Result<(), String> {
    service_account::refusal(state, namespace, pod)
        .or_else(|| priority::refusal(state, pod))
        .or_else(|| runtime_class::refusal(state, pod))
        .map_or(Ok(()), Err)?;
    service_account::complete(state, namespace, pod);
    priority::complete(state, pod);
    runtime_class::complete(state, pod);
    node_admission::fail_if_unfit(state, &[], pod);
    Ok(())
}

/// Admits an update of the main resource. `status` and server-owned fields are preserved. A no-op update returns an
/// object with the same content.
///
/// # Errors
/// 400 if the body is for a different object. 409 if its UID or resourceVersion does not match. 422 with all invalid
/// fields and changed immutable fields. 403 if the namespace's Pod Security level does not allow the pod's new images.
pub fn update(old: &Object, mut value: Value, request: &Request<'_>) -> Result<Object, Status> {
    let kind = old.kind();
    let of = request.version_of(kind);
    check_same(&of, old, &value)?;
    let stored = stored::Stored::of(&of, old);
    let before = &stored.normalized;
    let mut errors = Errors::default();
    metadata::validate_not_deleting(old, &At::root(&value), &mut errors);
    if let Some(owned) = before.get("metadata").and_then(Value::as_object) {
        metadata::restore_owned(owned, entry(&mut value, "metadata"));
    }
    let rules = rules(kind);
    if of.has(Subresource::Status) {
        set_or_remove(map(&mut value), "status", before.get("status"));
    }
    (rules.keep)(before, &mut value);
    complete(&of, &mut value);
    let owners = request.record(&of, None, Some(before), &mut value);
    (rules.derive)(Some(before), &mut value);
    let at = At::root(&value);
    metadata::validate_update(old, &at, &mut errors);
    metadata::validate(kind, &at, &mut errors);
    errors.ratchet(|at, errors| validate(kind, at, errors), Some(before), &at);
    custom::validate(&of, Some(before), &at, &mut errors);
    let repaired = defects::as_repaired(kind, before, &value);
    (rules.validate_update)(&At::root(&repaired), &at, &mut errors);
    (rules.validate_among)(request.state, Some(old), &at, &mut errors);
    security::validate_labels(kind, Some(before), &at, &mut errors);
    errors.into_result(kind, &old.key().name)?;
    let size = "/spec/resources";
    if kind == Kind::PersistentVolumeClaim && before.pointer(size) != value.pointer(size) {
        limits::admit_claim(request.state, &old.key().namespace, PersistentVolumeClaim::of(&value))
            .map_err(|why| why.status(kind, &old.key().name))?;
    }
    if kind == Kind::CronJob {
        cron_job::note_rescheduling(before, &mut value, request.stamp.at);
    }
    metadata::count_generation(&of, old, before, &mut value);
    let before = stored.keep_unchanged_pod_spec(&mut value);
    // An unchanged custom resource is still rewritten if its storage version has changed: that is how it is migrated.
    if !kind.is_custom() && unchanged::is_same(before, &value, owners.as_deref()) {
        return Ok(old.clone());
    }
    let object = finish_within(OBJECT_MAX, kind, Some(old), value, owners)?;
    security::admit_pod(request.state, Some(old), &object)?;
    Ok(object)
}

/// Admits a status update. As in Kubernetes, it may also change labels, annotations and finalizers; all other fields
/// are preserved.
///
/// # Errors
/// 400 if the body is for a different object, 409 if its UID or resourceVersion does not match, 422 if the status is
/// invalid.
pub fn update_status(
    old: &Object,
    mut value: Value,
    request: &Request<'_>,
) -> Result<Object, Status> {
    let kind = old.kind();
    let of = request.version_of(kind);
    check_same(&of, old, &value)?;
    let rules = rules(kind);
    let mut before = old.to_value();
    if kind.is_custom() {
        // A default that the schema has gained since must not count as a change.
        complete(&of, &mut before);
    }
    let mut new = before.clone();
    let mut errors = Errors::default();
    let is_client = request.writer != Writer::Skiff && !kind.is_custom();
    if is_client {
        status::validate_lasting(rules.lasting_status, &before, &value, &mut errors);
    }
    let status = value.get_mut("status").map(Value::take);
    status::replace(rules.lasting_status, &mut new, status);
    let brought = value.get_mut("metadata").and_then(Value::as_object_mut);
    let meta = entry(&mut new, "metadata");
    match brought {
        // A custom resource's status update changes no metadata except `managedFields`.
        Some(brought) if kind.is_custom() => meta.extend(brought.remove_entry("managedFields")),
        Some(brought) => {
            metadata::restore_beside_status(kind, meta, brought);
            *meta = std::mem::take(brought);
        }
        None => {}
    }
    if kind.is_custom() {
        complete(&of, &mut new);
    } else if request.writer != Writer::Skiff {
        unchanged::keep_equivalent_status(kind, &before, &mut new);
    }
    let part = Some(Subresource::Status);
    let brings_metadata = new.get("metadata") != before.get("metadata");
    let owners = request.record(&of, part, Some(&before), &mut new);
    if is_client
        && let Some(status) = new.get_mut("status")
        && before.get("status") != Some(status)
    {
        status::fill_required(kind.schema().below("status").1, status);
    }
    let at = At::root(&new);
    if brings_metadata {
        metadata::validate_update(old, &at, &mut errors);
        metadata::validate(kind, &at, &mut errors);
        security::validate_labels(kind, Some(&before), &at, &mut errors);
    }
    errors.ratchet(rules.validate_status, Some(&before), &at);
    custom::validate(&of, Some(&before), &at, &mut errors);
    (rules.validate_among)(request.state, Some(old), &at, &mut errors);
    errors.into_result(kind, &old.key().name)?;
    finish_within(WITH_STATUS_MAX, kind, Some(old), new, owners)
}

fn validate(kind: Kind, object: &At<'_, '_>, errors: &mut Errors) {
    (rules(kind).validate)(object, errors);
    crate::kinds::settings::validate(kind, object, errors);
}

fn finish(kind: Kind, value: Value) -> Result<Object, Status> {
    finish_with(kind, value, None)
}

/// Builds the object from a value and its `managedFields`.
fn finish_with(kind: Kind, value: Value, owners: Option<String>) -> Result<Object, Status> {
    let made = Object::new(kind, value, owners.as_deref());
    let object = made.map_err(|err| Status::failure(Reason::BadRequest, err.to_string()))?;
    if skiff_api::json::is_deeper(object.body(), DEPTH_MAX) {
        let why =
            format!("the object and its managedFields would nest deeper than {DEPTH_MAX} levels");
        return Err(Status::failure(Reason::RequestEntityTooLarge, why));
    }
    if let Some(key) = skiff_api::json::reserved_key(object.body()) {
        let why = format!("the key {key} is reserved and may not be used in any map");
        return Err(Status::failure(Reason::BadRequest, why));
    }
    Ok(object)
}

/// Builds the object and rejects it if it exceeds `bytes_max` bytes, unless it is no larger than `old`.
fn finish_within(
    bytes_max: usize,
    kind: Kind,
    old: Option<&Object>,
    value: Value,
    owners: Option<String>,
) -> Result<Object, Status> {
    let object = finish_with(kind, value, owners)?;
    let bytes = object.body().len();
    if bytes <= bytes_max || old.is_some_and(|old| bytes <= old.body().len()) {
        return Ok(object);
    }
    let message = format!("the object would be {bytes} bytes, more than the limit of {bytes_max}");
    Err(Status::failure(Reason::RequestEntityTooLarge, message))
}

/// Prepares a request body for mutating webhooks: adds its type, namespace, defaults and server-owned metadata. `old`
/// is null for a new object.
pub fn prepare(of: &Resource, namespace: &str, old: &Value, value: &mut Value) {
    complete(of, value);
    map(value).insert("apiVersion".into(), of.api_version().into());
    let meta = entry(value, "metadata");
    if !namespace.is_empty() {
        fill(meta, "namespace", namespace);
    }
    for name in metadata::SERVER_OWNED {
        if let Some(known) = old.get("metadata").and_then(|old| old.get(name)) {
            fill(meta, name, known.clone());
        }
    }
}

/// Sets the storage `apiVersion` and the `kind`, and applies defaults. An object of a kind with a conversion webhook
/// keeps the request's version, because the caller converts it after admission.
fn complete(of: &Resource, value: &mut Value) {
    let fields = map(value);
    let version = match of.conversion() {
        Some(_) => of.api_version(),
        None => of.stored_api_version(),
    };
    fields.insert("apiVersion".into(), version.into());
    fields.insert("kind".into(), of.kind().info().name.into());
    (rules(of.kind()).default)(value);
    if let Some(custom) = of.custom() {
        custom.structure.complete(value);
    }
}

/// The string value of a field; empty if it is missing.
fn text_field<'a>(value: &'a Value, name: &str) -> &'a str {
    value.get(name).and_then(Value::as_str).unwrap_or("")
}

/// The string value of `outer.name`; empty if it is missing.
fn text<'a>(value: &'a Value, outer: &str, name: &str) -> &'a str {
    value.get(outer).map_or("", |inner| text_field(inner, name))
}
