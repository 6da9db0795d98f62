//! Turns a client's write request into the write to propose, like the HTTP handlers but without HTTP. The decisions
//! themselves are made by the engine.

use serde_json::{Value, json};
use skiff_api::{Kind, Object, Reason, Status};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::{self, DeleteOptions, Deletion, budget};
use skiff_engine::object::patch::{self, Dialect};
use skiff_engine::{State, Write};

use crate::message::Call;

/// The result of admitting a write request.
pub(super) enum Decision {
    /// Nothing changes; respond with this object.
    Nothing(Object),
    /// Propose this write. If its guard fails, the request is decided again.
    Write(Write),
}

/// Decides a write request against a state.
///
/// # Errors
/// The `Status` that the API would return.
pub(super) fn decide(
    call: &Call,
    state: &State,
    stamp: skiff_engine::Stamp,
) -> Result<Decision, Status> {
    let now = stamp.at;
    let request = admit::Request {
        state,
        stamp,
        user: "simulated",
        writer: Writer::Skiff,
        custom: None,
    };
    match call {
        Call::Create(kind, value) => create(*kind, value.clone(), &request),
        Call::Update(key, value) => {
            let old = find(state, key)?;
            Ok(change(old, admit::update(old, value.clone(), &request)?))
        }
        Call::Patch { key, patch, status } => {
            let old = find(state, key)?;
            // Real agents use a strategic merge patch for pod status, because others also write pod conditions.
            let dialect = if *status && key.kind == Kind::Pod {
                Dialect::Strategic
            } else {
                Dialect::Merge
            };
            let value = patch::apply(dialect, key.kind.schema(), old.to_value(), patch.clone())?;
            let new = if *status {
                admit::update_status(old, value, &request)?
            } else {
                admit::update(old, value, &request)?
            };
            Ok(change(old, new))
        }
        Call::Delete { key, at_once } => {
            let options = at_once
                .as_ref()
                .map(|uid| json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}));
            delete(find(state, key)?, &options.unwrap_or(Value::Null), &request)
        }
        Call::Evict(key) => {
            let pod = find(state, key)?;
            match delete(pod, &Value::Null, &request)? {
                Decision::Write(deletion) => budget::evict(state, pod, deletion, now)
                    .map(Decision::Write)
                    .map_err(|why| Status::failure(Reason::TooManyRequests, why.to_string())),
                nothing @ Decision::Nothing(_) => Ok(nothing),
            }
        }
        Call::Get(_) | Call::List(_) | Call::Watch(..) => Err(Status::failure(
            Reason::BadRequest,
            "not a write request".to_owned(),
        )),
    }
}

fn find<'a>(state: &'a State, key: &skiff_api::Key) -> Result<&'a Object, Status> {
    state
        .get(key)
        .ok_or_else(|| Status::not_found(key.kind, &key.name))
}

fn create(kind: Kind, value: Value, request: &admit::Request<'_>) -> Result<Decision, Status> {
    let namespace = value
        .pointer("/metadata/namespace")
        .and_then(Value::as_str)
        .unwrap_or("")
        .to_owned();
    let object = admit::create(kind, &namespace, value, request)?;
    if request.state.get(object.key()).is_some() {
        return Err(Status::already_exists(kind, &object.key().name));
    }
    Ok(Decision::Write(Write::create(object)))
}

fn delete(old: &Object, options: &Value, request: &admit::Request<'_>) -> Result<Decision, Status> {
    Ok(
        match admit::delete(old, &DeleteOptions::parse(options)?, request)? {
            Deletion::Unchanged(object) => Decision::Nothing(object),
            Deletion::Now => Decision::Write(Write::remove(old)),
            Deletion::Mark(new) => Decision::Write(Write::replace(old, new)),
        },
    )
}

fn change(old: &Object, new: Object) -> Decision {
    if new.same_content(old) {
        Decision::Nothing(old.clone())
    } else if admit::is_removable(&new) {
        Decision::Write(Write::remove(old))
    } else {
        Decision::Write(Write::replace(old, new))
    }
}
