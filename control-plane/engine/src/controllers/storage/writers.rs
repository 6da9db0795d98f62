//! Stops the pods that use some data while a command copies it. The stop is a [`Hold`] on the command's lease, and changes
//! no workload: the scheduler leaves the replacements waiting, until the exchange lifts the hold or the lease ends.

use skiff_api::{Key, Kind, Object};
use skiff_objects::{Parse as _, Pod};
use skiff_records::lease::{Hold, LeaseId};

use super::copies::exchange::{Refused, Replaced};
use crate::controllers::{Controller, Reconciliation, delete, keys_of};
use crate::policy::release::{hold_of, lease_of, read_lease};
use crate::policy::volume::claims_of;
use crate::{Draft, Stamper, State, Write};

pub(crate) const CONTROLLER: Controller = Controller {
    name: "hold",
    wakes: |_, change| keys_of(change.now.iter().filter(has_hold)),
    resync: |state| keys_of(state.list(Kind::Lease, None).filter(has_hold)),
    reconcile,
};

fn has_hold(object: &&Object) -> bool {
    object.kind() == Kind::Lease && hold_of(object).is_some()
}

/// Lifts the hold of a lease that has expired.
fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(stored) = state.get(key).filter(has_hold) else {
        return result;
    };
    let live = read_lease(stored).filter(|lease| lease.is_live(stamper.at()));
    match live.and_then(|lease| lease.expiry()) {
        Some(expiry) => result.requeue(expiry),
        None => result.writes.extend(lift(stored)),
    }
    result
}

pub(super) fn lift(lease: &Object) -> Option<Write> {
    let mut draft = Draft::of(lease);
    draft.annotate(Hold::ANNOTATION, None);
    draft.write()
}

/// Whether a pod mounts some of the data.
pub(super) fn uses(pod: &Object, data: &Hold) -> bool {
    let has_path = || {
        let pod = pod.parse::<Pod>();
        pod.spec().volumes().iter().any(|volume| data.has_path(volume.host_path().path()))
    };
    claims_of(pod).iter().any(|claim| data.claims.contains(&*claim.name))
        || !data.paths.is_empty() && has_path()
}

/// The pods that may have some of the data open.
pub(super) fn running<'a>(
    state: &'a State,
    namespace: &'a str,
    data: &'a Hold,
) -> impl Iterator<Item = &'a Object> {
    state
        .list(Kind::Pod, Some(namespace))
        .filter(|pod| {
            pod.pod().is_some_and(|view| view.node.is_some() && !view.phase.is_terminal())
        })
        .filter(|pod| uses(pod, data))
}

/// The atomic write that begins a hold, and deletes the pods that it returns. Once it returns none, the data can be copied.
///
/// # Errors
/// If the lease is lost, or nothing would start one of the pods again.
pub fn stop(
    state: &State,
    id: &LeaseId,
    hold: &Hold,
    stamper: &mut Stamper,
) -> Result<(Write, Replaced), Refused> {
    let stored = lease_of(state, id).ok_or(Refused::TakenOver)?;
    let pods: Vec<_> = running(state, &id.namespace, hold).collect();
    let is_bare =
        |pod: &&&Object| pod.meta().controller().is_none() && pod.meta().deletion.is_none();
    if let Some(pod) = pods.iter().find(is_bare) {
        return Err(Refused::BarePod(pod.key().name.to_string()));
    }
    let mut lease = Draft::of(stored);
    lease.annotate(Hold::ANNOTATION, Some(&serde_json::json!(hold).to_string()));
    let begun = lease.write().unwrap_or_else(|| Write::unchanged(stored));
    let write = pods.iter().filter_map(|pod| delete(state, pod, stamper)).fold(begun, Write::and);
    Ok((write, Replaced::of(state, &id.namespace, &pods)))
}
