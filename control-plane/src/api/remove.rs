//! DELETE of an object and of a collection.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::{Map, Value};
use skiff_api::{Cause, Key, Kind, Object, Reason, Status, Subresource};
use skiff_engine::admit::budget::{self, Exhausted};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::webhook::Operation;
use skiff_engine::admit::{DeleteOptions, Deletion};
use skiff_engine::{Outcome, State, Write, admit};

use super::filter::Filter;
use super::list::{ListFlow, Objects};
use super::read::written;
use super::request::{Call, now};
use crate::http::body;
use crate::http::response::{self, Refused};
use crate::identity::auth::Change;

/// Maximum number of attempts to delete an object when concurrent writes conflict.
const TRIES: usize = 16;
/// Number of deletions per proposal when a collection is deleted.
const BATCH: usize = 500;

/// The outcome of a deletion.
pub(super) enum Deleted {
    /// The object was removed; this is its last state.
    Gone(Object),
    /// The object is marked for deletion and will be removed later.
    Marked(Object),
}

/// The options of a delete request.
pub(super) struct DeleteRequest {
    pub(super) options: DeleteOptions,
    pub(super) dry_run: bool,
}

/// Kinds whose DELETE response is the object even if it was removed at once, because typed clients expect that.
const KINDS_RETURNING_OBJECT: [Kind; 3] = [Kind::Pod, Kind::Service, Kind::ServiceAccount];

/// Handles a DELETE of an object. Responds with the object if it was only marked for deletion, otherwise (for most
/// kinds) with a Status.
///
/// # Errors
/// 404 if the object does not exist, 409 if the preconditions fail.
pub(super) async fn object(call: &Call, body: Body) -> Result<Response, Refused> {
    call.encoder()?;
    let request = DeleteRequest::read(call, body).await?;
    let key = call.key()?;
    match remove(call, &key, &request).await? {
        Deleted::Marked(object) => written(call, StatusCode::OK, &object),
        Deleted::Gone(object) if KINDS_RETURNING_OBJECT.contains(&key.kind) => {
            written(call, StatusCode::OK, &object)
        }
        Deleted::Gone(object) => {
            let status = Status::success(key.kind, &key.name, object.meta().uid.as_str());
            Ok(response::value(StatusCode::OK, &status))
        }
    }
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
    let mut keys = Vec::new();
    Objects::new(state, filter, None).read(|object| {
        keys.push(object.key().clone());
        ListFlow::Continue
    });
    let mut out = Vec::new();
    encoder.begin(&mut out);
    let begun = out.len();
    for keys in keys.chunks(BATCH) {
        for object in remove_all(call, keys, &request).await? {
            if out.len() != begun {
                out.push(b',');
            }
            encoder.item(&object, &mut out);
        }
    }
    encoder.end(call.api.store.state().revision(), None, &mut out);
    Ok(response::json(StatusCode::OK, out))
}

/// Deletes objects in one proposal, then retries individually those that were modified concurrently.
async fn remove_all(
    call: &Call,
    keys: &[Key],
    request: &DeleteRequest,
) -> Result<Vec<Object>, Refused> {
    let state = call.api.store.state();
    let (mut deleted, mut proposed, mut writes) = (Vec::new(), Vec::new(), Vec::new());
    // Skip objects that another client has already deleted.
    for key in keys {
        let Some(old) = state.get(key) else { continue };
        match prepare_delete(call, &state, old, request).await? {
            DeleteAction::Done(object) => deleted.push(object.into_object()),
            DeleteAction::Write(write) => {
                proposed.push(old.key());
                writes.push(write);
            }
        }
    }
    let outcomes = if writes.is_empty() {
        Vec::new()
    } else {
        call.api.propose(writes).await?
    };
    for (key, outcome) in proposed.into_iter().zip(outcomes) {
        match outcome {
            Outcome::Done(object) => deleted.push(object),
            Outcome::Conflict { found: None } => {}
            Outcome::Conflict { found: Some(_) } => match remove(call, key, request).await {
                Ok(object) => deleted.push(object.into_object()),
                Err(status) if status.is(Reason::NotFound) => {}
                Err(status) => return Err(status),
            },
        }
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
        let state = call.api.store.state();
        let old = state
            .get(key)
            .ok_or_else(|| Status::not_found(key.kind, &key.name))?;
        let write = match prepare_delete(call, &state, old, request).await? {
            DeleteAction::Done(deleted) => return Ok(deleted),
            DeleteAction::Write(write) => write,
        };
        let removes = matches!(write, Write::Delete { .. });
        if let Some(object) = call.api.write(write).await? {
            return Ok(if removes {
                Deleted::Gone(object)
            } else {
                Deleted::Marked(object)
            });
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

/// The action that a deletion requires.
enum DeleteAction {
    /// No write is needed: a dry run, or the object is already marked.
    Done(Deleted),
    Write(Write),
}

async fn prepare_delete(
    call: &Call,
    state: &State,
    old: &Object,
    request: &DeleteRequest,
) -> Result<DeleteAction, Refused> {
    if let Err(denied) = call.authorize_change(Change::Delete(old), state) {
        // A node that repeats a pod's deletion may hit a new pod with the same name. It then gets 404 instead of 403.
        let is_other = request
            .options
            .uid
            .as_deref()
            .is_some_and(|uid| uid != old.meta().uid.as_str());
        return Err(if is_other {
            Status::not_found(old.kind(), &old.key().name).into()
        } else {
            denied
        });
    }
    let deletion = admit::delete(old, &request.options, &call.admission(state, Writer::Skiff))?;
    // Webhooks see an eviction as the creation of an Eviction.
    if call.target.subresource.is_none()
        && let Some(review) =
            call.review(state, Operation::Delete, Some(old.key()), request.dry_run)
    {
        let old = call.target.of.internal().read(old);
        call.warn(review.both(&old, &mut Value::Null).await?);
    }
    let (mut write, result) = match deletion {
        Deletion::Unchanged(object) => return Ok(DeleteAction::Done(Deleted::Marked(object))),
        Deletion::Now => (Write::remove(old), Deleted::Gone(old.clone())),
        Deletion::Mark(new) => (
            Write::replace(old, new.clone()),
            Deleted::Marked(new.with_revision(old.revision())),
        ),
    };
    if call.target.subresource == Some(Subresource::Eviction) {
        write = budget::evict(state, old, write, now()).map_err(|why| over_budget(&why))?;
    }
    Ok(if request.dry_run {
        DeleteAction::Done(result)
    } else {
        DeleteAction::Write(write)
    })
}

fn over_budget(why: &Exhausted) -> Refused {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    let mut status = Status::failure(Reason::TooManyRequests, message);
    let cause = Cause {
        reason: "DisruptionBudget".into(),
        message: why.to_string(),
        field: String::new(),
    };
    status.details.get_or_insert_default().causes.push(cause);
    status.into()
}

impl Deleted {
    fn into_object(self) -> Object {
        match self {
            Self::Gone(object) | Self::Marked(object) => object,
        }
    }
}

impl DeleteRequest {
    /// Reads `metav1.DeleteOptions` from the body, or from the query if the body is empty.
    async fn read(call: &Call, body: Body) -> Result<Self, Refused> {
        let options = body::object(&call.headers, body).await?;
        if options.is_null() {
            return Self::parse(call, &from_query(call)?);
        }
        Self::parse(call, &options)
    }

    /// Parses `metav1.DeleteOptions`. `dryRun` may also be given in the query.
    ///
    /// # Errors
    /// 400 or 422 for invalid options.
    pub(super) fn parse(call: &Call, options: &Value) -> Result<Self, Refused> {
        let listed = options["dryRun"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        let dry_run = call.dry_run_or(listed)?;
        Ok(Self {
            options: DeleteOptions::parse(options)?,
            dry_run,
        })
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
