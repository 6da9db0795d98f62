//! The record of an unconfirmed upgrade, in the ConfigMap `kube-system/skiff-upgrade`. While it exists, the member list
//! shows no format newer than the one that the cluster wrote before, so the previous binaries can still read everything.

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use serde_json::json;
use skiff_api::{Key, Kind};
use skiff_engine::{Draft, Stamper, State, Write};
use skiff_upgrade::wire::{Change, Pending};

use super::{Cluster, refuse};
use crate::cluster::members::{self, Member, write_format};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::{ok, unavailable};
use crate::util::stamper;

/// The namespace and name of the ConfigMap.
const RECORD: (&str, &str) = ("kube-system", "skiff-upgrade");
/// The ConfigMap key that holds the record, as JSON.
const ENTRY: &str = "pending";

fn key() -> Key {
    Key::new(Kind::ConfigMap, RECORD.0, RECORD.1)
}

/// The upgrade that has been neither confirmed nor rolled back.
pub(crate) fn pending(state: &State) -> Option<Pending> {
    let value = state.get(&key())?.to_value();
    serde_json::from_str(value.get("data")?.get(ENTRY)?.as_str()?).ok()
}

/// The version and build id of that upgrade.
pub(crate) fn pending_version(state: &State) -> Option<String> {
    pending(state).map(|new| skiff_upgrade::build::label(&new.version, &new.build))
}

/// A member's entry as the member list may show it now.
pub(crate) fn held_back(member: &Member, state: &State) -> Member {
    let held = pending(state).map(|pending| pending.format);
    let limit = held.filter(|format| *format > 0).unwrap_or(u16::MAX);
    Member { format: member.format.min(limit), ..member.clone() }
}

/// Begins or ends an upgrade.
pub(super) async fn change(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let change: Change = read(&body)?;
    cluster.require_leader()?;
    // Keeps a server from announcing a newer format between the read and the write.
    let _changing = cluster.0.changing.lock().await;
    let state = cluster.store().read().await.map_err(unavailable)?;
    if let Some(write) = decide(&state, change, &mut stamper()).map_err(refuse)?
        && !cluster.propose(vec![write]).await?
    {
        return Err(unavailable("the upgrade was changed concurrently; try again").into());
    }
    Ok(ok(&json!({})))
}

/// The write that carries out a change; `None` if it has been carried out already.
fn decide(state: &State, change: Change, stamper: &mut Stamper) -> Result<Option<Write>, String> {
    let (Change::Begin(Pending { build, .. }) | Change::End(build)) = &change;
    let before = pending(state);
    if let Some(other) = before.as_ref().filter(|before| before.build != *build) {
        return Err(format!(
            "the upgrade to build {} is not confirmed; run `skiff upgrade --confirm` or `skiff upgrade --rollback`",
            other.build
        ));
    }
    let object = state.get(&key());
    let Change::Begin(mut record) = change else {
        return Ok(object.map(Write::remove));
    };
    record.format = write_format(&members::of(state));
    if let Some(before) = before {
        record.format = before.format;
        record.from.extend(before.from);
        record.builds.extend(before.builds);
    }
    let draft = match object {
        Some(object) => Draft::of(object),
        None => Draft::new(Kind::ConfigMap, RECORD.0, RECORD.1, stamper),
    };
    let data = json!({ENTRY: json!(record).to_string()});
    Ok(draft.with("data", data).write())
}

#[cfg(test)]
mod tests {
    use skiff_api::Millis;
    use skiff_engine::Command;

    use super::*;
    use crate::cluster::members::tests::{list, member, members};

    fn apply(state: &mut State, change: Change) -> Result<(), String> {
        let write = decide(state, change, &mut Stamper::new(Millis(0), 1))?;
        let (term, at, writes) = (1, Millis(0), write.into_iter().collect());
        state.apply(&Command { term, at, writes });
        Ok(())
    }

    fn begin(build: &str, from: &[(&str, &str)]) -> Change {
        let from = from.iter().map(|(id, old)| ((*id).into(), (*old).into()));
        Change::Begin(Pending { build: build.into(), from: from.collect(), ..Pending::default() })
    }

    #[test]
    fn a_newer_format_waits_for_the_end_of_the_upgrade() {
        let mut state = State::default();
        list(&mut state, &members([1, 2, 3]));
        let written = write_format(&members::of(&state));
        let newer = Member { format: written + 1, ..member(1) };
        apply(&mut state, begin("b", &[("server/a", "a")])).unwrap();
        assert_eq!(held_back(&newer, &state).format, written);

        let again = begin("b", &[("server/a", "b"), ("agent/n", "a")]);
        apply(&mut state, again).unwrap();
        let from = pending(&state).unwrap().from;
        assert_eq!(from.values().collect::<Vec<_>>(), ["a", "a"]);
        for other in [begin("c", &[]), Change::End("c".into())] {
            assert!(apply(&mut state, other).unwrap_err().contains("--confirm"));
        }

        apply(&mut state, Change::End("b".into())).unwrap();
        assert_eq!(held_back(&newer, &state), newer);
    }
}
