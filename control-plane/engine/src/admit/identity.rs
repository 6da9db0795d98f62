//! Checks that a request body matches its target: kind, namespace, name, UID and resourceVersion.

use serde_json::Value;
use skiff_api::{Cause, Key, Kind, Object, Reason, Resource, Scope, Status};

use super::{text, text_field};
use crate::State;

/// Rejects a body whose API version, kind or namespace differs from the request path.
pub(super) fn check_identity(of: &Resource, namespace: &str, value: &Value) -> Result<(), Status> {
    let info = of.kind().info();
    if !value.is_object() {
        return Err(Status::failure(Reason::BadRequest, "the body of the request must be a map"));
    }
    let (version, expected) = (text_field(value, "apiVersion"), of.api_version());
    if !version.is_empty() && version != expected {
        let message = format!(
            "the API version in the data ({version}) does not match the expected API version \
             ({expected})"
        );
        return Err(Status::failure(Reason::BadRequest, message));
    }
    let named = text_field(value, "kind");
    if !named.is_empty() && named != info.name {
        let message = format!(
            "{named} in version {version:?} cannot be handled as a {}: no kind {named:?} is \
             registered for this path",
            info.name
        );
        return Err(Status::failure(Reason::BadRequest, message));
    }
    let inside = text(value, "metadata", "namespace");
    if !inside.is_empty() && info.scope == Scope::Namespaced && inside != namespace {
        let message = "the namespace of the provided object does not match the namespace sent on \
                       the request";
        return Err(Status::failure(Reason::BadRequest, message));
    }
    Ok(())
}

/// Checks that an update matches the stored object's kind, namespace, name, UID and resourceVersion.
pub(super) fn check_same(of: &Resource, old: &Object, value: &Value) -> Result<(), Status> {
    check_identity(of, &old.key().namespace, value)?;
    check_same_instance(old, value)
}

/// Checks only name, UID and resourceVersion. For bodies of a different kind than their target, such as a Binding.
pub(super) fn check_same_instance(old: &Object, value: &Value) -> Result<(), Status> {
    let key = old.key();
    let name = text(value, "metadata", "name");
    if !name.is_empty() && name != key.name.as_ref() {
        let message = format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            key.name
        );
        return Err(Status::failure(Reason::BadRequest, message));
    }
    let revision = match text(value, "metadata", "resourceVersion") {
        "0" => "",
        revision => revision,
    };
    check_preconditions(old, text(value, "metadata", "uid"), revision)
}

/// Checks the UID and resourceVersion preconditions. An empty one is skipped.
pub(super) fn check_preconditions(old: &Object, uid: &str, revision: &str) -> Result<(), Status> {
    let key = old.key();
    let stored = old.meta().uid.as_str();
    if !uid.is_empty() && uid != stored {
        let why = format!(
            "Precondition failed: UID in precondition: {uid}, UID in object meta: {stored}"
        );
        return Err(Status::conflict(key.kind, &key.name, &why));
    }
    if !revision.is_empty() && revision != old.revision().to_string() {
        return Err(Status::stale(key.kind, &key.name));
    }
    Ok(())
}

/// Rejects new objects in a namespace that does not exist or is terminating.
pub(super) fn check_namespace(
    kind: Kind,
    namespace: &str,
    name: &str,
    state: &State,
) -> Result<(), Status> {
    let key = Key::cluster(Kind::Namespace, namespace);
    let found = state.get(&key).ok_or_else(|| Status::not_found(Kind::Namespace, namespace))?;
    if found.meta().deletion.is_none() {
        return Ok(());
    }
    let why = format!(
        "unable to create new content in namespace {namespace} because it is being terminated"
    );
    let mut status = Status::forbidden(kind, name, &why);
    if let Some(details) = &mut status.details {
        details.causes.push(Cause {
            reason: "NamespaceTerminating".into(),
            message: format!("namespace {namespace} is being terminated"),
            field: "metadata.namespace".into(),
        });
    }
    Err(status)
}
