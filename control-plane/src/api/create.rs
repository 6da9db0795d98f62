//! CREATE: runs admission against the current state, then proposes one guarded write.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use skiff_api::{Key, Kind, Object, Reason, Status, json};
use skiff_engine::admit::webhook::Operation;
use skiff_engine::policy::quota::Quotas;
use skiff_engine::{State, Write, admit, kinds};

use super::owner;
use super::read::written;
use super::request::Call;
use crate::http::body::{self, FieldValidation};
use crate::http::response::{Refused, refuse};
use crate::identity::auth::Change;

/// Maximum number of attempts: a generated name may be taken, or the namespace may change while webhooks run. Even a
/// second attempt is rare.
const TRIES: usize = 8;

/// Handles a POST to a collection.
///
/// # Errors
/// 400 or 415 for an unreadable body, 409 if the object exists, and any admission error.
pub(super) async fn handle(call: &Call, body: Body) -> Result<Response, Refused> {
    let mut value = value(call, body).await?;
    let validation = FieldValidation::parse(&call.query)?;
    call.warn(body::check(&call.target.of, &mut value, validation)?);
    from_value(call, value).await
}

/// Creates an object from a value that has passed schema validation, and responds with it.
///
/// # Errors
/// 409 if the object exists, and any admission error.
pub(super) async fn from_value(call: &Call, value: Value) -> Result<Response, Refused> {
    // Reject an unsupported Accept header before anything is written.
    call.encoder()?;
    let dry_run = call.dry_run()?;
    body::check_defects(&call.target.of, None, &value)?;
    let object = create(call, value, dry_run).await?;
    report_pod_security(call, &call.api.store.state(), None, &object);
    written(call, StatusCode::CREATED, &object)
}

/// Reports the Pod Security findings for an admitted object: warnings to the client, audit violations to the log.
pub(super) fn report_pod_security(
    call: &Call,
    state: &State,
    before: Option<&Object>,
    now: &Object,
) {
    let remarks = admit::security_findings(state, before, now);
    call.warn(remarks.warnings);
    if let Some(violation) = remarks.audit {
        tracing::info!(user = &*call.who.user, object = %now.key(), violation, "Pod Security audit");
    }
}

/// Reads the object in the request body.
///
/// # Errors
/// 400, 413 or 415 if the body cannot be read.
pub(super) async fn value(call: &Call, body: Body) -> Result<Value, Refused> {
    let value = body::object(&call.headers, body).await?;
    if value.is_null() {
        return Err(empty());
    }
    Ok(value)
}

/// The error for a missing request body.
pub(super) fn empty() -> Refused {
    refuse(Reason::BadRequest, "the body of the request is empty")
}

async fn create(call: &Call, mut value: Value, dry_run: bool) -> Result<Object, Refused> {
    let kind = call.target.kind();
    if let (Kind::Event, Some(node)) = (kind, call.who.node()) {
        call.api.event_limiter.count(node, Instant::now())?;
    }
    if call.target.of.is_ending() {
        let why = "create not allowed while custom resource definition is terminating";
        return Err(refuse(Reason::MethodNotAllowed, why));
    }
    let namespace = call.target.namespace.as_deref().unwrap_or("");
    let writer = owner::writer(call)?;
    let begun = call.api.store.state();
    let review = call.review(&begun, Operation::Create, None, dry_run);
    if let Some(review) = &review {
        call.warn(review.mutate(&Value::Null, &mut value).await?);
    }
    set_requestor(call, &mut value);
    call.warn(kinds::warnings(kind, &value));

    let is_conditional = review.is_some() || Quotas::limit(&begun, namespace, kind);
    let is_certain = !is_conditional && !json::name(&value).is_empty();
    let tries = if is_certain { 1 } else { TRIES };
    let mut name = Arc::default();
    for tried in 1..=tries {
        let state = call.api.store.state();
        let value = if tried == tries {
            value.take()
        } else {
            value.clone()
        };
        let object = admit::create(kind, namespace, value, &call.admission(&state, writer))?;
        call.authorize_change(Change::Create(&object), &state)?;
        name = Arc::clone(&object.key().name);
        if state.get(object.key()).is_some() {
            continue;
        }
        let mut condition = None;
        if let Some(review) = &review {
            let new = call.target.of.internal().read(&object);
            call.warn(review.validate(&Value::Null, &new).await?);
            // Webhooks can be slow and the namespace may be deleted meanwhile, so require it to be unchanged.
            condition = state
                .get(&Key::cluster(Kind::Namespace, namespace))
                .map(Write::unchanged);
        }
        let (lock, object) = call.api.allocate(None, None, object).await?;
        if dry_run {
            return Ok(object);
        }
        let write = condition
            .into_iter()
            .fold(Write::create(object), Write::and);
        if let Some(created) = call.api.write_locked(lock, write).await? {
            return Ok(created);
        }
    }
    let key = Key::new(kind, namespace, &name);
    Err(not_created(call, &key, is_conditional))
}

/// Sets the requesting user on a CertificateSigningRequest, overwriting any that the client supplied.
fn set_requestor(call: &Call, value: &mut Value) {
    if call.target.kind() == Kind::CertificateSigningRequest
        && let Some(Value::Object(spec)) = value.get_mut("spec")
        && let Value::Object(user) = call.user_info()
    {
        spec.retain(|field, _| field != "uid" && field != "extra");
        spec.extend(user);
    }
}

/// The error for a failed create: the name is taken, the namespace or quota changed concurrently, or the kind's
/// CustomResourceDefinition was deleted.
fn not_created(call: &Call, key: &Key, is_conditional: bool) -> Refused {
    if (is_conditional || key.kind.is_custom()) && call.api.store.state().get(key).is_none() {
        let why = "the object, its namespace, its quota or its definition was modified concurrently; please try again";
        return refuse(Reason::Conflict, why);
    }
    Status::already_exists(key.kind, &key.name).into()
}
