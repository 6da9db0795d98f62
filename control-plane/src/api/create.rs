//! CREATE: runs admission against the current state, then proposes one write, which fails if the objects that admission
//! relied on have changed.

use std::time::Instant;

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use skiff_api::manifest::RequestBody;
use skiff_api::{Key, Kind, Object, Reason, Status, json};
use skiff_engine::admit::webhook;
use skiff_engine::policy::quota::Quotas;
use skiff_engine::write::Operation;
use skiff_engine::{State, admit};

use super::read::written;
use super::request::Call;
use super::{owner, preconditions};
use crate::http::body::{self, FieldValidation};
use crate::http::response::{Refused, bad_request, refuse};

/// Maximum number of attempts to create an object. A retry is rare: it is needed if a generated name is taken, or if
/// the namespace changes while webhooks run.
const TRIES: usize = 8;

/// Handles a POST to a collection.
///
/// # Errors
/// 400 or 415 for an unreadable body, 409 if the object exists, and any admission error.
pub(super) async fn handle(call: &Call, body: Body) -> Result<Response, Refused> {
    let (mut value, duplicates) = split(body::object(&call.headers, body).await?)?;
    let unknown = body::check(&call.target.of, &mut value)?;
    report_fields(call, &unknown, &duplicates)?;
    preconditions::check_post(call, &value)?;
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
    let object = create(call, value, dry_run).await?;
    report_pod_security(call, &call.state(), None, &object);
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
    content(call, body::object(&call.headers, body).await?)
}

/// The content of a parsed body. Reports its duplicate keys as `fieldValidation` asks.
///
/// # Errors
/// 400 if the body is empty, or has duplicate keys under `Strict`.
pub(super) fn content(call: &Call, body: RequestBody) -> Result<Value, Refused> {
    let (value, duplicates) = split(body)?;
    report_fields(call, &[], &duplicates)?;
    Ok(value)
}

/// The content of a parsed body, and its duplicate keys for [`report_fields`].
///
/// # Errors
/// 400 if the body is empty.
pub(super) fn split(body: RequestBody) -> Result<(Value, Vec<String>), Refused> {
    if body.value.is_null() {
        return Err(empty());
    }
    let duplicates = body::duplicates(&body);
    Ok((body.value, duplicates))
}

/// Reports unknown fields and duplicate keys together, as `fieldValidation` asks.
///
/// # Errors
/// 400 if there are any under `Strict`.
pub(super) fn report_fields(
    call: &Call,
    unknown: &[String],
    duplicates: &[String],
) -> Result<(), Refused> {
    let validation = FieldValidation::parse(&call.query)?;
    call.warn(validation.report(&call.target.of, unknown, duplicates)?);
    Ok(())
}

/// Checks that the object's name, if it has one, is the name in the request path.
pub(super) fn expect_name(value: &Value, in_path: &str) -> Result<(), Refused> {
    let name = json::name(value);
    if name.is_empty() || name == in_path {
        return Ok(());
    }
    let message =
        format!("the name of the object ({name}) does not match the name on the URL ({in_path})");
    Err(bad_request(message))
}

/// The error for a missing request body.
pub(super) fn empty() -> Refused {
    bad_request("the body of the request is empty")
}

async fn create(call: &Call, mut value: Value, dry_run: bool) -> Result<Object, Refused> {
    let kind = call.target.kind();
    if let (Kind::Event, Some(node)) = (kind, call.who.node()) {
        call.api.event_limiter.count(node, Instant::now())?;
    }
    let namespace = call.target.namespace.as_deref().unwrap_or("");
    let writer = owner::writer(call)?;
    let mut state = call.state();
    let is_conditional = Quotas::limit(&state, namespace, kind)
        || call.review(&state, webhook::Operation::Create, None, dry_run).is_some();
    let is_generated = json::name(&value).is_empty();
    // Retry only if a second attempt could succeed. Without retries, `value` need not be cloned.
    let mut retries = if is_conditional || is_generated { TRIES - 1 } else { 0 };
    loop {
        let attempt = if retries == 0 { value.take() } else { value.clone() };
        let operation = Operation::Create(namespace, attempt);
        match call.decide(&state, writer, dry_run, operation).await {
            Ok(decided) => {
                let key = decided.decision.object.key().clone();
                match call.commit(decided).await? {
                    Some(created) => return Ok(created),
                    None if retries == 0 => return Err(not_created(call, &key, is_conditional)),
                    None => {}
                }
            }
            Err(taken) if taken.is(Reason::AlreadyExists) && is_generated && retries > 0 => {}
            Err(refusal) => return Err(refusal),
        }
        retries -= 1;
        state = call.state();
    }
}

/// The error for a failed create: the name is taken, the namespace or quota changed concurrently, or the kind's
/// CustomResourceDefinition was deleted.
fn not_created(call: &Call, key: &Key, is_conditional: bool) -> Refused {
    if (is_conditional || key.kind.is_custom()) && call.state().get(key).is_none() {
        let why = "the object, its namespace, its ResourceQuota or its CustomResourceDefinition was modified \
                   concurrently; please try again";
        return refuse(Reason::Conflict, why);
    }
    Status::already_exists(key.kind, &key.name).into()
}
