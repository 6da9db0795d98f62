//! CREATE: admission against the state, then one guarded write.

use std::sync::Arc;
use std::time::Instant;

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::Value;
use skiff_api::{Key, Kind, Object, Reason, Status, json};
use skiff_engine::quota::Quotas;
use skiff_engine::webhook::Operation;
use skiff_engine::{State, Write, admit, kinds};

use super::body::{self, FieldValidation};
use super::owner;
use super::read::written;
use super::reply::{Refused, refuse};
use super::request::Call;
use crate::auth::Change;

/// Tries at one create: a generated name may be taken, and a namespace may change while webhooks are asked. A second
/// try is rare, an eighth means that something else is wrong.
const TRIES: usize = 8;

/// Answers a POST to a collection.
///
/// # Errors
/// 400 and 415 for a body that can't be read, what admission says, 409 if the object exists.
pub(super) async fn answer(call: &Call, body: Body) -> Result<Response, Refused> {
    let mut value = value(call, body).await?;
    let validation = FieldValidation::parse(&call.query)?;
    call.warn(body::check(&call.target.of, &mut value, validation)?);
    from_value(call, value).await
}

/// Creates an object whose types are checked, and answers with it.
///
/// # Errors
/// What admission says, 409 if the object exists.
pub(super) async fn from_value(call: &Call, value: Value) -> Result<Response, Refused> {
    // A client that can't read the answer learns that before anything is written.
    call.encoder()?;
    let dry_run = call.dry_run()?;
    body::check_defects(&call.target.of, None, &value)?;
    let object = create(call, value, dry_run).await?;
    remark(call, &call.api.store.state(), None, &object);
    written(call, StatusCode::CREATED, &object)
}

/// Says what Pod Security thinks of an admitted object: to whoever asked, and in the log.
pub(super) fn remark(call: &Call, state: &State, before: Option<&Object>, now: &Object) {
    let remarks = admit::remarks(state, before, now);
    call.warn(remarks.warnings);
    if let Some(violation) = remarks.audit {
        tracing::info!(user = &*call.who.user, object = %now.key(), violation, "Pod Security audit");
    }
}

/// The object that a request brings.
///
/// # Errors
/// 400, 413 or 415 if it can't be read.
pub(super) async fn value(call: &Call, body: Body) -> Result<Value, Refused> {
    let value = body::object(&call.headers, body).await?;
    if value.is_null() {
        return Err(empty());
    }
    Ok(value)
}

/// The answer to a request that lacks its body.
pub(super) fn empty() -> Refused {
    refuse(Reason::BadRequest, "the body of the request is empty")
}

async fn create(call: &Call, mut value: Value, dry_run: bool) -> Result<Object, Refused> {
    let kind = call.target.kind();
    if let (Kind::Event, Some(node)) = (kind, call.who.node()) {
        call.api.pace.count(node, Instant::now())?;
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
    name_requestor(call, &mut value);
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
            // Webhooks take their time: the namespace may be emptied and removed meanwhile.
            condition = state
                .get(&Key::cluster(Kind::Namespace, namespace))
                .map(Write::unchanged);
        }
        let (turn, object) = call.api.allocate(None, None, object).await?;
        if dry_run {
            return Ok(object);
        }
        let write = condition
            .into_iter()
            .fold(Write::create(object), Write::and);
        if let Some(created) = call.api.write_in(turn, write).await? {
            return Ok(created);
        }
    }
    let key = Key::new(kind, namespace, &name);
    Err(not_created(call, &key, is_conditional))
}

/// Who has asked for a certificate is for the server to say.
fn name_requestor(call: &Call, value: &mut Value) {
    if call.target.kind() == Kind::CertificateSigningRequest
        && let Some(Value::Object(spec)) = value.get_mut("spec")
        && let Value::Object(user) = call.user_info()
    {
        spec.retain(|field, _| field != "uid" && field != "extra");
        spec.extend(user);
    }
}

/// Why a write has failed: the name is taken, the namespace has changed during a review, or the kind's definition is
/// gone.
fn not_created(call: &Call, key: &Key, is_conditional: bool) -> Refused {
    if (is_conditional || key.kind.is_custom()) && call.api.store.state().get(key).is_none() {
        let why = "the object, its namespace, its quota or its definition has changed meanwhile; please try again";
        return refuse(Reason::Conflict, why);
    }
    Status::already_exists(key.kind, &key.name).into()
}
