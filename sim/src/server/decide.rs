//! Translates a simulated client's call into a request for the engine's write path, as the HTTP handlers do.

use serde_json::json;
use skiff_api::{Key, Kind, Reason, Status, Subresource, json};
use skiff_engine::admit::DeleteOptions;
use skiff_engine::admit::ownership::Writer;
use skiff_engine::object::patch::{self, Dialect};
use skiff_engine::rbac::Subject;
use skiff_engine::write::{self, Decision, Operation};
use skiff_engine::{Stamp, State};

use crate::message::Call;

/// Decides a write request against a state. Also returns whether it needs the allocation lock.
///
/// # Errors
/// The `Status` that the API would return.
pub(crate) fn decide(call: &Call, state: &State, stamp: Stamp) -> Result<(Decision, bool), Status> {
    let find = |key: &Key| state.get(key).ok_or_else(|| Status::not_found(key.kind, &key.name));
    let options = DeleteOptions::parse(&if let Call::Delete { at_once: Some(uid), .. } = call {
        json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
    } else {
        json!({"propagationPolicy": "Background"})
    })?;
    let (kind, part, operation) = match call {
        Call::Create(kind, value) => {
            (*kind, None, Operation::Create(json::namespace(value), value.clone()))
        }
        Call::Update(key, value) => (key.kind, None, Operation::Update(find(key)?, value.clone())),
        Call::Patch { key, patch, status } => {
            let old = find(key)?;
            // Use a strategic merge, as agents do, because other components also write pod conditions.
            let dialect =
                if *status && key.kind == Kind::Pod { Dialect::Strategic } else { Dialect::Merge };
            let value = patch::apply(dialect, key.kind.schema(), old.to_value(), patch.clone())?;
            (key.kind, status.then_some(Subresource::Status), Operation::Update(old, value))
        }
        Call::Delete { key, .. } => (key.kind, None, Operation::Delete(find(key)?, &options)),
        Call::Evict(key) => {
            (key.kind, Some(Subresource::Eviction), Operation::Delete(find(key)?, &options))
        }
        Call::Get(_) | Call::List(_) | Call::Watch(..) => {
            return Err(Status::failure(Reason::BadRequest, "not a write request"));
        }
    };
    let request = write::Request {
        state,
        stamp,
        requester: &Subject { user: "simulated", groups: &[] },
        writer: Writer::Skiff,
        of: &kind.into(),
        part,
        dry_run: false,
    };
    let admitted = write::begin(&request, operation)?.without_webhooks()?;
    let needs_lock = admitted.needs_lock();
    Ok((admitted.finish(state)?, needs_lock))
}
