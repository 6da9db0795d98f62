//! DELETE of an object and of a collection.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::{Map, Value};
use skiff_api::{Cause, Key, Kind, Object, Reason, Status, Subresource};
use skiff_engine::admit::{DeleteOptions, Deletion};
use skiff_engine::budget::{self, Exhausted};
use skiff_engine::ownership::Writer;
use skiff_engine::webhook::Operation;
use skiff_engine::{Outcome, State, Write, admit};

use super::body;
use super::filter::Filter;
use super::list::{Go, Objects};
use super::read::written;
use super::reply::{self, Refused};
use super::request::{Call, now};
use crate::auth::Change;

/// How often a deletion is tried again when somebody else wrote in between.
const TRIES: usize = 16;
/// Deletions of a collection that are proposed at once.
const BATCH: usize = 500;

/// What a deletion came to.
pub(super) enum Deleted {
    /// The object is gone; this is what it was.
    Gone(Object),
    /// The object is marked and goes later.
    Marked(Object),
}

/// A deletion as asked for.
pub(super) struct Wish {
    pub(super) options: DeleteOptions,
    pub(super) dry_run: bool,
}

/// Kinds that answer with the object also when it is gone: typed clients expect it of them.
const TOLD: [Kind; 3] = [Kind::Pod, Kind::Service, Kind::ServiceAccount];

/// Answers a DELETE of an object: with the object if it goes later, else mostly with a Status.
///
/// # Errors
/// 404 if there is no such object, 409 if it is not the one that the preconditions name.
pub(super) async fn object(call: &Call, body: Body) -> Result<Response, Refused> {
    call.encoder()?;
    let wish = Wish::read(call, body).await?;
    let key = call.key()?;
    match remove(call, &key, &wish).await? {
        Deleted::Marked(object) => written(call, StatusCode::OK, &object),
        Deleted::Gone(object) if TOLD.contains(&key.kind) => written(call, StatusCode::OK, &object),
        Deleted::Gone(object) => {
            let status = Status::success(key.kind, &key.name, object.meta().uid.as_str());
            Ok(reply::value(StatusCode::OK, &status))
        }
    }
}

/// Answers a DELETE of a collection, with the list of what was deleted.
///
/// # Errors
/// 400 for selectors that can't be read, and what the deletion of an object says.
pub(super) async fn collection(call: &Call, body: Body) -> Result<Response, Refused> {
    let filter = Filter::parse(&call.target, &call.query)?;
    let encoder = call.encoder()?;
    let wish = Wish::read(call, body).await?;
    let state = call.api.read().await?;
    let mut keys = Vec::new();
    Objects::new(state, filter, None).read(|object| {
        keys.push(object.key().clone());
        Go::On
    });
    let mut out = Vec::new();
    encoder.begin(&mut out);
    let begun = out.len();
    for keys in keys.chunks(BATCH) {
        for object in remove_all(call, keys, &wish).await? {
            if out.len() != begun {
                out.push(b',');
            }
            encoder.item(&object, &mut out);
        }
    }
    encoder.end(call.api.store.state().revision(), None, &mut out);
    Ok(reply::json(StatusCode::OK, out))
}

/// Deletes objects with one proposal; those that somebody else wrote meanwhile, one by one.
async fn remove_all(call: &Call, keys: &[Key], wish: &Wish) -> Result<Vec<Object>, Refused> {
    let state = call.api.store.state();
    let (mut deleted, mut proposed, mut writes) = (Vec::new(), Vec::new(), Vec::new());
    // Who is gone already was deleted by somebody else.
    for key in keys {
        let Some(old) = state.get(key) else { continue };
        match plan(call, &state, old, wish).await? {
            Plan::Done(object) => deleted.push(object.into_object()),
            Plan::Write(write) => {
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
            Outcome::Conflict { found: Some(_) } => match remove(call, key, wish).await {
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
/// 404 if there is no such object, 409 if it is not the one that the preconditions name.
pub(super) async fn remove(call: &Call, key: &Key, wish: &Wish) -> Result<Deleted, Refused> {
    for _ in 0..TRIES {
        let state = call.api.store.state();
        let old = state
            .get(key)
            .ok_or_else(|| Status::not_found(key.kind, &key.name))?;
        let write = match plan(call, &state, old, wish).await? {
            Plan::Done(deleted) => return Ok(deleted),
            Plan::Write(write) => write,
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
        // Many evictions at once race for one budget. Whoever drains a node tries again after a 429 only.
        return Err(reply::refuse(
            Reason::TooManyRequests,
            "other evictions came first; please try again",
        ));
    }
    Err(Status::stale(key.kind, &key.name).into())
}

/// What is to be done for a deletion.
enum Plan {
    /// Nothing more.
    Done(Deleted),
    Write(Write),
}

async fn plan(call: &Call, state: &State, old: &Object, wish: &Wish) -> Result<Plan, Refused> {
    if let Err(denied) = call.authorize_change(Change::Delete(old), state) {
        // A node that confirms a pod's end again may meet its successor of the same name.
        let is_other = wish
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
    let deletion = admit::delete(old, &wish.options, &call.admission(state, Writer::Skiff))?;
    // Webhooks see an eviction as the creation of an Eviction.
    if call.target.subresource.is_none()
        && let Some(review) = call.review(state, Operation::Delete, Some(old.key()), wish.dry_run)
    {
        let old = call.target.of.internal().read(old);
        call.warn(review.both(&old, &mut Value::Null).await?);
    }
    let (mut write, result) = match deletion {
        Deletion::Unchanged(object) => return Ok(Plan::Done(Deleted::Marked(object))),
        Deletion::Now => (Write::remove(old), Deleted::Gone(old.clone())),
        Deletion::Mark(new) => (
            Write::replace(old, new.clone()),
            Deleted::Marked(new.with_revision(old.revision())),
        ),
    };
    if call.target.subresource == Some(Subresource::Eviction) {
        write = budget::evict(state, old, write, now()).map_err(|why| over_budget(&why))?;
    }
    Ok(if wish.dry_run {
        Plan::Done(result)
    } else {
        Plan::Write(write)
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

impl Wish {
    /// Reads `metav1.DeleteOptions` from the body, or from the query if there is none.
    async fn read(call: &Call, body: Body) -> Result<Self, Refused> {
        let options = body::object(&call.headers, body).await?;
        if options.is_null() {
            return Self::parse(call, &from_query(call)?);
        }
        Self::parse(call, &options)
    }

    /// Reads `metav1.DeleteOptions`; `dryRun` may stand in the query as well.
    ///
    /// # Errors
    /// 400 and 422 for options that make no sense.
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
