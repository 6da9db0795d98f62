//! Admission (step 4 of the walk): default → validate → stamp. Functions from what a request
//! brings and what is stored to what shall be stored, or to the `Status` that says why not: every
//! wrong field at once, in Kubernetes' words.
//!
//! Nothing here writes, reads a clock or draws a name: time, uid and suffix come as a [`Stamp`].
//! Values have the form of their type by now (`skiff_api::schema`); a part of a wrong type that gets
//! here all the same is treated as missing.

mod bind;
mod delete;
pub(crate) mod field;
mod identity;
pub(crate) mod metadata;
pub(crate) mod names;
mod pod_spec;
mod scale;
mod security;

#[cfg(test)]
mod tests;

use serde_json::{Map, Value};
use skiff_api::{Kind, Millis, Object, Reason, Resource, Scope, Status, Subresource, Uid};

use crate::kinds::{custom, limits, rules};
use crate::ownership::{self, Scope as Written, Writer};
use crate::{Stamper, State, defects, ingress_class, priority, service_account};

pub use bind::bind;
pub use delete::{DeleteOptions, Deletion, Propagation, delete, is_gone};
pub use pod_spec::{ephemeral_containers, resize};
pub use scale::{read_scale, scale};
pub use security::{Remarks, remarks};

use field::{At, Errors};
use identity::{check_identity, check_namespace, check_same};

/// What a request may make of an object, in bytes. What the cluster adds later has room beside it: an
/// object that nobody can write any more would hold up whoever has to.
const OBJECT_MAX: usize = 4 << 20;
/// The same for a request that brings a status: the largest pod can still say how it is.
const WITH_STATUS_MAX: usize = OBJECT_MAX + (512 << 10);

/// Levels of a stored object. The parser reads 127, and lists, watches and reviews add some around the object.
const DEPTH_MAX: usize = 120;

/// Time and chance for one new object.
#[derive(Clone, Debug)]
pub struct Stamp {
    /// The proposer's clock.
    pub at: Millis,
    /// The uid that a new object gets.
    pub uid: Uid,
    /// The letters that follow `generateName`.
    pub suffix: String,
}

impl Stamp {
    /// Draws a stamp.
    pub fn draw(stamper: &mut Stamper) -> Self {
        Self {
            at: stamper.at(),
            uid: stamper.uid(),
            suffix: stamper.suffix(),
        }
    }
}

/// What a decision may depend on besides the object.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The state that the request was read against.
    pub state: &'a State,
    /// Time and chance.
    pub stamp: Stamp,
    /// Who asks, as authenticated.
    pub user: &'a str,
    /// Who owns what is written.
    pub writer: Writer<'a>,
    /// The version of a custom kind in which the request writes; `None` for the kinds of the table.
    pub custom: Option<&'a Resource>,
}

impl Request<'_> {
    /// The version of a kind in which the request writes.
    fn version_of(&self, kind: Kind) -> Resource {
        self.custom.cloned().unwrap_or_else(|| kind.into())
    }

    /// Takes `managedFields` out of a value, and says what they have to be, as JSON.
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

/// Admits a new object of a kind into a namespace (empty for cluster-scoped kinds).
///
/// # Errors
/// 400 if the value is of another kind or namespace, 404 or 403 if the namespace does not exist
/// or is being deleted or does not take such pods, 403 for a pod whose ServiceAccount does not exist,
/// 422 with every wrong field.
pub fn create(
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
    complete(&of, &mut value);
    let rules = rules(kind);
    let owners = request.record(&of, None, None, &mut value);
    if kind == Kind::Pod {
        limits::complete(request.state, namespace, &mut value);
    }
    if let Some(status) = (rules.first_status)(&value) {
        map(&mut value).insert("status".into(), status);
    }
    if kind == Kind::PersistentVolumeClaim {
        crate::volume::complete_claim(request.state, &mut value);
    }
    if kind == Kind::Ingress {
        ingress_class::begin(request.state, &mut value);
    }
    if kind == Kind::Pod {
        let refusal = service_account::refusal(request.state, namespace, &value);
        if let Some(why) = refusal.or_else(|| priority::refusal(request.state, &value)) {
            return Err(Status::forbidden(kind, &name, &why));
        }
        service_account::complete(request.state, namespace, &mut value);
        priority::complete(request.state, &mut value);
    }
    let mut errors = Errors::default();
    let at = At::root(&value);
    metadata::validate(kind, &at, &mut errors);
    (rules.validate)(&at, &mut errors);
    custom::validate(&of, None, &at, &mut errors);
    (rules.validate_among)(request.state, None, &at, &mut errors);
    security::validate_labels(kind, None, &at, &mut errors);
    errors.into_result(kind, &name)?;
    if kind == Kind::Pod {
        limits::admit(request.state, namespace, &name, &value)?;
    } else if kind == Kind::PersistentVolumeClaim {
        limits::admit_claim(request.state, namespace, &name, &value)?;
    }
    let object = finish_within(OBJECT_MAX, kind, None, value, owners)?;
    security::admit_pod(request.state, None, &object)?;
    Ok(object)
}

/// Admits a changed object on its main path: `status` and what only the server writes stay as
/// they are. A value that changes nothing gives an object of the same content.
///
/// # Errors
/// 400 if the value is another object's, 409 if it names another uid or an older
/// resourceVersion, 422 with every wrong field and every field that may not change, 403 for images of
/// a pod that its namespace does not take.
pub fn update(old: &Object, mut value: Value, request: &Request<'_>) -> Result<Object, Status> {
    let kind = old.kind();
    let of = request.version_of(kind);
    check_same(&of, old, &value)?;
    let before = as_kept(&of, old);
    if let Some(owned) = before.get("metadata").and_then(Value::as_object) {
        metadata::restore_owned(owned, entry(&mut value, "metadata"));
    }
    let rules = rules(kind);
    if of.has(Subresource::Status) {
        keep(&before, &mut value, "status");
    }
    (rules.keep)(&before, &mut value);
    complete(&of, &mut value);
    let owners = request.record(&of, None, Some(&before), &mut value);
    let mut errors = Errors::default();
    let at = At::root(&value);
    metadata::validate_update(old, &at, &mut errors);
    metadata::validate(kind, &at, &mut errors);
    (rules.validate)(&at, &mut errors);
    custom::validate(&of, Some(&before), &at, &mut errors);
    let repaired = defects::as_repaired(kind, &before, &value);
    (rules.validate_update)(&At::root(&repaired), &at, &mut errors);
    (rules.validate_among)(request.state, Some(old), &at, &mut errors);
    security::validate_labels(kind, Some(&before), &at, &mut errors);
    errors.into_result(kind, &old.key().name)?;
    let size = "/spec/resources";
    if kind == Kind::PersistentVolumeClaim && before.pointer(size) != value.pointer(size) {
        limits::admit_claim(request.state, &old.key().namespace, &old.key().name, &value)?;
    }
    metadata::count_generation(&of, old, &before, &mut value);
    let object = finish_within(OBJECT_MAX, kind, Some(old), value, owners)?;
    security::admit_pod(request.state, Some(old), &object)?;
    Ok(object)
}

/// Admits a new status. With it come labels, annotations and finalizers, as in Kubernetes; everything
/// else stays as it is.
///
/// # Errors
/// 400 if the value is another object's, 409 if it names another uid or an older
/// resourceVersion, 422 for a wrong status.
pub fn update_status(
    old: &Object,
    mut value: Value,
    request: &Request<'_>,
) -> Result<Object, Status> {
    let kind = old.kind();
    let of = request.version_of(kind);
    check_same(&of, old, &value)?;
    let rules = rules(kind);
    let before = old.to_value();
    let mut new = before.clone();
    let status = value.get_mut("status").map(Value::take);
    replace_status(rules.lasting_status, &mut new, status);
    let brought = value.get_mut("metadata").and_then(Value::as_object_mut);
    let meta = entry(&mut new, "metadata");
    match brought {
        // The status of a custom resource brings no metadata but its owners.
        Some(brought) if kind.is_custom() => meta.extend(brought.remove_entry("managedFields")),
        Some(brought) => {
            metadata::restore_beside_status(kind, meta, brought);
            *meta = std::mem::take(brought);
        }
        None => {}
    }
    if kind.is_custom() {
        complete(&of, &mut new);
    }
    let part = Some(Subresource::Status);
    let brings_metadata = new.get("metadata") != before.get("metadata");
    let owners = request.record(&of, part, Some(&before), &mut new);
    let mut errors = Errors::default();
    let at = At::root(&new);
    if brings_metadata {
        metadata::validate_update(old, &at, &mut errors);
        metadata::validate(kind, &at, &mut errors);
        security::validate_labels(kind, Some(&before), &at, &mut errors);
    }
    (rules.validate_status)(&at, &mut errors);
    custom::validate(&of, Some(&before), &at, &mut errors);
    (rules.validate_among)(request.state, Some(old), &at, &mut errors);
    errors.into_result(kind, &old.key().name)?;
    finish_within(WITH_STATUS_MAX, kind, Some(old), new, owners)
}

/// An object in the form in which objects are kept since they are kept as Go prints them: what differs from that
/// is nobody's change.
fn as_kept(of: &Resource, old: &Object) -> Value {
    if old.kind().is_custom() {
        let mut value = of.read(old);
        complete(of, &mut value);
        return value;
    }
    let mut value = old.to_value();
    // Its types were checked when it was written.
    drop(old.kind().schema().conform(&mut value));
    value
}

/// Gives a changed object back what a field held before.
fn keep(before: &Value, value: &mut Value, name: &str) {
    match before.get(name) {
        Some(kept) => drop(map(value).insert(name.into(), kept.clone())),
        None => drop(map(value).remove(name)),
    }
}

/// Puts a new status in, or takes the old one away. Some fields last for the object's life.
fn replace_status(lasting: &[&str], object: &mut Value, status: Option<Value>) {
    let old = map(object).remove("status");
    let Some(status) = status else { return };
    map(object).insert("status".into(), status);
    for name in lasting {
        if let Some(kept) = old.as_ref().and_then(|old| old.get(name)) {
            entry(object, "status").insert((*name).into(), kept.clone());
        }
    }
}

fn finish(kind: Kind, value: Value) -> Result<Object, Status> {
    finish_with(kind, value, None)
}

/// Makes the object of a value and its `managedFields`.
fn finish_with(kind: Kind, value: Value, owners: Option<String>) -> Result<Object, Status> {
    let made = Object::new(kind, value, owners.as_deref());
    let object = made.map_err(|err| Status::failure(Reason::BadRequest, err.to_string()))?;
    if skiff_api::json::is_deeper(object.body(), DEPTH_MAX) {
        let why =
            format!("the object and its managedFields would nest deeper than {DEPTH_MAX} levels");
        return Err(Status::failure(Reason::RequestEntityTooLarge, why));
    }
    if let Some(key) = skiff_api::json::reserved_key(object.body()) {
        let why = format!("no map may have the key {key}");
        return Err(Status::failure(Reason::BadRequest, why));
    }
    Ok(object)
}

/// Makes the object, and refuses one that has grown beyond so many bytes.
fn finish_within(
    most: usize,
    kind: Kind,
    old: Option<&Object>,
    value: Value,
    owners: Option<String>,
) -> Result<Object, Status> {
    let object = finish_with(kind, value, owners)?;
    let bytes = object.body().len();
    if bytes <= most || old.is_some_and(|old| bytes <= old.body().len()) {
        return Ok(object);
    }
    let message = format!("the object would take {bytes} bytes, and {most} is the limit");
    Err(Status::failure(Reason::RequestEntityTooLarge, message))
}

/// Makes of what a request brings the object that mutating webhooks see: with its type, namespace and defaults, and
/// with the metadata that only the server writes. `old` is null for a new object.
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

/// Sets the type in which an object is stored, and fills in what the user left out.
fn complete(of: &Resource, value: &mut Value) {
    let fields = map(value);
    fields.insert("apiVersion".into(), of.stored_api_version().into());
    fields.insert("kind".into(), of.kind().info().name.into());
    (rules(of.kind()).default)(value);
    if let Some(custom) = of.custom() {
        custom.structure.complete(value);
    }
}

/// The map in a value, which becomes one if it is none.
pub(crate) fn map(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    #[expect(clippy::expect_used, reason = "made a map one line above")]
    value.as_object_mut().expect("a map")
}

/// The map under a field, made if it is missing.
pub(crate) fn entry<'a>(value: &'a mut Value, name: &str) -> &'a mut Map<String, Value> {
    map(map(value).entry(name).or_insert(Value::Null))
}

/// The text of a field; empty if there is none.
fn field<'a>(value: &'a Value, name: &str) -> &'a str {
    value.get(name).and_then(Value::as_str).unwrap_or("")
}

/// The text of a field of a field; empty if there is none.
fn text<'a>(value: &'a Value, outer: &str, name: &str) -> &'a str {
    value.get(outer).map_or("", |inner| field(inner, name))
}

/// Sets a field that is not given.
pub(crate) fn fill(fields: &mut Map<String, Value>, name: &str, value: impl Into<Value>) {
    if !fields.contains_key(name) {
        fields.insert(name.into(), value.into());
    }
}
