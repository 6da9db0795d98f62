//! DELETE of an object and of a collection.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::{Map, Value};
use skiff_api::{Key, Kind, Object, Reason, Status};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::{DeleteOptions, as_deleted};
use skiff_engine::write::Operation;
use skiff_engine::{Outcome, State};

use super::filter::Filter;
use super::read::written;
use super::request::Call;
use super::store::existing;
use super::write::Decided;
use crate::http::body;
use crate::http::response::{self, Refused};

/// Maximum number of attempts to delete an object when concurrent writes conflict.
const TRIES: usize = 16;
/// Number of deletions per proposal when a collection is deleted.
const BATCH: usize = 500;

/// The outcome of a deletion.
pub(super) struct Deleted {
    object: Object,
    /// False if the object is only marked for deletion.
    is_removed: bool,
}

/// The options of a delete request.
pub(super) struct DeleteRequest {
    pub(super) options: DeleteOptions,
    pub(super) dry_run: bool,
}

/// For these kinds, a DELETE responds with the object instead of a Status even if the object was removed at once. Typed
/// clients expect this.
const KINDS_RETURNING_OBJECT: [Kind; 8] = [
    Kind::PersistentVolume,
    Kind::PersistentVolumeClaim,
    Kind::PodTemplate,
    Kind::ResourceQuota,
    Kind::StorageClass,
    Kind::Pod,
    Kind::Service,
    Kind::ServiceAccount,
];

/// Handles a DELETE of an object. Responds with the object if it was only marked for deletion, otherwise (for most
/// kinds) with a Status.
///
/// # Errors
/// 404 if the object does not exist, 409 if the preconditions fail.
pub(super) async fn object(call: &Call, body: Body) -> Result<Response, Refused> {
    call.encoder()?;
    let request = DeleteRequest::read(call, body).await?;
    let key = call.key()?;
    let Deleted { object, is_removed } = remove(call, &key, &request).await?;
    if is_removed && !KINDS_RETURNING_OBJECT.contains(&key.kind) {
        let status = Status::success(key.kind, &key.name, object.meta().uid.as_str());
        return Ok(response::ok(&status));
    }
    if is_removed && key.kind == Kind::Pod {
        return written(call, StatusCode::OK, &as_deleted(&object, crate::util::now())?);
    }
    written(call, StatusCode::OK, &object)
}

/// Handles a DELETE of a collection and responds with the deleted objects.
///
/// # Errors
/// 400 for a malformed selector, and any error from deleting an object.
pub(super) async fn collection(call: &Call, body: Body) -> Result<Response, Refused> {
    let filter = Filter::parse(&call.target, &call.query)?;
    let encoder = call.encoder()?;
    let request = DeleteRequest::read(call, body).await?;
    let state = call.api.read().await?;
    let state = call.converted_state(state, &filter, None, None).await?;
    let keys: Vec<Key> = filter.select(&state, None).map(|object| object.key().clone()).collect();
    drop(state);
    let mut out = Vec::new();
    encoder.begin(&mut out);
    let begun = out.len();
    for keys in keys.chunks(BATCH) {
        for object in remove_all(call, keys, &request).await.map_err(partial)? {
            if out.len() != begun {
                out.push(b',');
            }
            encoder.item(&object, &mut out);
        }
    }
    encoder.end(call.state().revision(), None, &mut out);
    Ok(response::json(StatusCode::OK, out))
}

/// A 503 promises that nothing has changed, but a collection is deleted by several writes.
fn partial(refused: Refused) -> Refused {
    if !refused.is(Reason::ServiceUnavailable) {
        return refused;
    }
    response::refuse(
        Reason::Timeout,
        format!("{}; some objects may have been deleted", refused.message),
    )
}

/// Deletes objects in one proposal, then retries individually those that were modified concurrently.
async fn remove_all(
    call: &Call,
    keys: &[Key],
    request: &DeleteRequest,
) -> Result<Vec<Object>, Refused> {
    let state = call.state();
    let (mut deleted, mut proposed, mut writes) = (Vec::new(), Vec::new(), Vec::new());
    // Skip objects that another client has already deleted.
    for key in keys {
        let Some(old) = state.get(key) else { continue };
        let decision = request.decide(call, &state, old).await?.decision;
        match decision.write {
            None => deleted.push(decision.object),
            Some(write) => {
                proposed.push(old.key());
                writes.push(write);
            }
        }
    }
    let outcomes = if writes.is_empty() { Vec::new() } else { call.propose(writes).await? };
    for (key, outcome) in proposed.into_iter().zip(outcomes) {
        match outcome {
            Outcome::Done(object) => deleted.push(object),
            Outcome::Conflict { found: None } => {}
            Outcome::Conflict { found: Some(_) } => match remove(call, key, request).await {
                Ok(Deleted { object, .. }) => deleted.push(object),
                Err(status) if status.is(Reason::NotFound) => {}
                Err(status) => return Err(status),
            },
        }
    }
    if let Some(converter) = call.converter() {
        converter.all(deleted.iter_mut().collect()).await?;
    }
    Ok(deleted)
}

/// Deletes one object.
///
/// # Errors
/// 404 if the object does not exist, 409 if the preconditions fail.
pub(super) async fn remove(
    call: &Call,
    key: &Key,
    request: &DeleteRequest,
) -> Result<Deleted, Refused> {
    for _ in 0..TRIES {
        let state = call.state();
        let old = existing(&state, key)?;
        let decided = request.decide(call, &state, old).await?;
        let is_removed = decided.decision.removes;
        if let Some(object) = call.commit(decided).await? {
            return Ok(Deleted { object, is_removed });
        }
    }
    if call.target.subresource.is_some() {
        // Concurrent evictions race for the same disruption budget. `kubectl drain` retries only after a 429.
        return Err(response::refuse(
            Reason::TooManyRequests,
            "the eviction conflicted with concurrent evictions; please try again",
        ));
    }
    Err(Status::stale(key.kind, &key.name).into())
}

impl DeleteRequest {
    async fn decide(&self, call: &Call, state: &State, old: &Object) -> Result<Decided, Refused> {
        let old = &call.converted(old).await?;
        let operation = Operation::Delete(old, &self.options);
        call.decide(state, Writer::Skiff, self.dry_run, operation).await
    }

    /// Reads `metav1.DeleteOptions` from the body, or from the query if the body is empty.
    async fn read(call: &Call, body: Body) -> Result<Self, Refused> {
        let options = body::object(&call.headers, body).await?.value;
        if options.is_null() {
            return Self::parse(call, &skiff_objects::DeleteOptions(from_query(call)?));
        }
        Self::parse(call, skiff_objects::DeleteOptions::of(&options))
    }

    /// Parses `metav1.DeleteOptions`. `dryRun` may also be given in the query.
    ///
    /// # Errors
    /// 400 or 422 for invalid options.
    pub(super) fn parse(
        call: &Call,
        options: &skiff_objects::DeleteOptions,
    ) -> Result<Self, Refused> {
        let dry_run = call.dry_run_or(options.dry_run().iter())?;
        Ok(Self { options: DeleteOptions::parse(options)?, dry_run })
    }
}

fn from_query(call: &Call) -> Result<Value, Refused> {
    let mut options = Map::new();
    if let Some(seconds) = call.query.number("gracePeriodSeconds")? {
        options.insert("gracePeriodSeconds".into(), seconds.into());
    }
    if let Some(policy) = call.query.get("propagationPolicy") {
        options.insert("propagationPolicy".into(), policy.into());
    }
    if let Some(orphan) = call.query.maybe_flag("orphanDependents") {
        options.insert("orphanDependents".into(), orphan.into());
    }
    Ok(Value::Object(options))
}
