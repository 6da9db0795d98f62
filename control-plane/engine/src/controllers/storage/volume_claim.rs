//! The claim controller: binds each claim to a volume, delays its deletion while pods use it, and reports its problems.
//! A claim and its volume are written atomically, so no volume is ever bound twice.

mod anonymous;
mod choose;

use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::volume::health::{FileSystem, HELD, Hold};
use skiff_api::volume::replicated::{Health, Record};
use skiff_api::volume::{self, COPY_OF};
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Parse as _, PersistentVolume, PersistentVolumeClaim};

use crate::controllers::storage::copies::{MOVING, follow_backups};
use crate::controllers::{Controller, Reconciliation, all};
use crate::object::condition::{self, Condition};
use crate::object::event::{self, Note, Severity};
use crate::policy::backup::points;
use crate::policy::volume::{
    CLAIM_PROTECTION, active_users, bind, bound_volume, claims_of, complete_claim, find_node,
    has_failed, is_lost, unsupported, users,
};
use crate::{Change, Draft, Stamper, State, Write};

/// The type of the status condition that is set on a claim that is waiting or has a problem. The condition's `reason`
/// gives the cause.
const ATTENTION: &str = "NeedsAttention";
/// The only reason that is reported as a normal Event rather than a warning.
const FIRST_CONSUMER: &str = "WaitForFirstConsumer";

/// A claim's problem, as a condition reason and message.
type ClaimProblem = (&'static str, String);

pub(crate) const CONTROLLER: Controller = Controller {
    name: "volume_claim",
    wakes,
    resync: |state| all(state, Kind::PersistentVolumeClaim),
    reconcile,
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let (was, now) = (change.was.as_ref(), change.now.as_ref());
    let unbound = || {
        let claims = state.list(Kind::PersistentVolumeClaim, None);
        claims
            .filter(|claim| !crate::policy::volume::is_bound(claim))
            .map(|claim| claim.key().clone())
    };
    let is_placed =
        |pod: Option<&Object>| pod.and_then(Object::pod).is_some_and(|pod| pod.node.is_some());
    let failed = |node: Option<&Object>| node.and_then(Object::node).map(has_failed);
    match change.key().kind {
        Kind::PersistentVolumeClaim => vec![change.key().clone()],
        Kind::Pod if is_placed(was) != is_placed(now) || may_free_a_claim(now) => {
            now.or(was).map(claims_of).unwrap_or_default()
        }
        Kind::Node if failed(was) != failed(now) => all(state, Kind::PersistentVolumeClaim),
        Kind::StorageClass => unbound().collect(),
        Kind::PersistentVolume if change.object().annotation(COPY_OF).is_some() => {
            let copy = change.object().to_value();
            let claim = annotation(&copy, COPY_OF).split_once('/');
            claim
                .map(|(namespace, name)| Key::new(Kind::PersistentVolumeClaim, namespace, name))
                .into_iter()
                .collect()
        }
        Kind::PersistentVolume => {
            let claims = was.into_iter().chain(now).map(|side| volume::claim_ref(&side.to_value()));
            claims
                .flat_map(|claim| claim.map_or_else(|| unbound().collect(), |claim| vec![claim]))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Whether a pod's change may let an anonymous claim give up its volume.
fn may_free_a_claim(pod: Option<&Object>) -> bool {
    let has_ended = |pod: &Object| pod.pod().is_some_and(|view| view.phase.is_terminal());
    pod.is_some_and(|pod| {
        !claims_of(pod).is_empty() && (has_ended(pod) || anonymous::is_stuck(pod))
    })
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let Some(claim) = state.get(key) else {
        return result;
    };
    if let Some(write) = anonymous::give_up(state, claim, stamper) {
        result.writes.push(write);
        result.requeue(stamper.at());
        return result;
    }
    let mut draft = Draft::of(claim);
    if !annotation(&draft.value, MOVING).is_empty() && active_users(state, key).next().is_some() {
        draft.annotate(MOVING, None);
    }
    let (other, problem) = if claim.meta().deletion.is_none() {
        complete_claim(state, draft.edit());
        sync_binding(state, &mut draft, stamper)
    } else if let Some((pod, _)) = users(state, key).next() {
        let pod = &pod.key().name;
        let message = format!("the claim will be deleted once pod {pod} is gone");
        (None, Some(("InUse", message)))
    } else {
        result.writes.extend(release(state, claim, stamper));
        return result;
    };
    let event = report(state, claim, draft.edit(), problem, stamper);
    let own = draft.write().or_else(|| other.is_some().then(|| Write::unchanged(claim)));
    result.writes.extend(own.into_iter().chain(other).chain(event).reduce(Write::and));
    result
}

/// Binds a claim, or updates an existing binding. Returns the write for the volume and the claim's problem, if any.
fn sync_binding(
    state: &State,
    claim: &mut Draft,
    stamper: &mut Stamper,
) -> (Option<Write>, Option<ClaimProblem>) {
    let bound = bound_volume(state, &claim.value).map(Draft::of);
    let found = bound.map_or_else(|| choose::volume(state, claim, stamper), Ok);
    let mut found = match found.and_then(mountable) {
        Ok(found) => found,
        Err(problem) => {
            let was_bound =
                matches!(claim.get::<PersistentVolumeClaim>().status().phase(), "Bound" | "Lost");
            claim.edit::<PersistentVolumeClaim>().status_mut().set_phase(if was_bound {
                "Lost"
            } else {
                "Pending"
            });
            return (None, Some(problem));
        }
    };
    follow_backups(state, &claim.value, &mut found);
    anonymous::report(claim, &found.value);
    let (claim, volume) = (&mut claim.value, &mut found.value);
    let volume = PersistentVolume::of_mut(volume);
    let claim = PersistentVolumeClaim::of_mut(claim);
    // To expand a volume that is a Skiff-managed directory, just raise its recorded capacity. Admission has checked
    // that the storage class allows expansion. A replicated volume's images must have grown first.
    let record = Record::of(volume);
    let image_bytes = record.as_ref().map(|record| record.placement.size_bytes);
    let has_room = volume::directory(volume).is_some()
        || image_bytes >= Some(volume::request(claim).unsigned_abs());
    if has_room && volume::request(claim) > volume::capacity(volume) {
        volume
            .spec_mut()
            .capacity_mut()
            .insert("storage", claim.spec().resources().requests().text("storage"));
    }
    bind(claim, volume);
    let problem = match record {
        Some(record) => replication_problem(record),
        None => lost_node(state, claim, volume)
            .or_else(|| missing(state, claim, volume))
            .or_else(|| overfull(volume)),
    };
    let problem = superseded(state, claim, volume).or(problem);
    report_resize(claim, volume, stamper);
    (found.write(), problem)
}

fn replication_problem(record: Record) -> Option<ClaimProblem> {
    let reason = match record.health {
        Health::Unavailable => "VolumeUnavailable",
        Health::InSync => "ReplicationWaiting",
        Health::Rebuilding | Health::Degraded | _ => "VolumeDegraded",
    };
    Some((reason, record.problem?))
}

/// Keeps a claim waiting if its volume cannot be mounted. A new, empty volume in its place would look like lost data.
fn mountable(volume: Draft) -> Result<Draft, ClaimProblem> {
    match unsupported(volume.get()) {
        Some(why) => Err(("Unsupported", format!("volume {}: {why}", json::name(&volume.value)))),
        None => Ok(volume),
    }
}

fn lost_node(state: &State, claim: &Value, volume: &Value) -> Option<ClaimProblem> {
    let node = volume::node(volume).filter(|node| is_lost(state, node))?;
    if crate::policy::anonymous::is_empty(claim) {
        return None;
    }
    let (reason, is) = match find_node(state, node) {
        Some(_) => ("NodeNotReady", "is not ready"),
        None => ("NodeGone", "is not in the cluster"),
    };
    let help = match volume::directory(volume) {
        None => String::new(),
        Some(_) => format!("{}, or ", advice(state, claim)),
    };
    Some((
        reason,
        format!(
            "the data is on node {node}, which {is}. It is available again when the node returns. Only if \
                 the node is permanently lost, {help}delete the claim to start with an empty volume"
        ),
    ))
}

fn advice(state: &State, claim: &Value) -> String {
    let key = Key::new(Kind::PersistentVolumeClaim, json::namespace(claim), json::name(claim));
    points::advice(state, &key)
}

fn missing(state: &State, claim: &Value, volume: &Value) -> Option<ClaimProblem> {
    let node = volume::node(volume)?;
    if !volume::inventory::is_missing(volume) {
        return None;
    }
    let advice = advice(state, claim);
    Some((
        "DataMissing",
        format!(
            "node {node} does not have the volume's directory. If its disk is mounted, {advice}"
        ),
    ))
}

fn superseded(state: &State, claim: &Value, volume: &Value) -> Option<ClaimProblem> {
    Hold::of(volume).filter(|hold| *hold == Hold::Superseded)?;
    let advice = advice(state, claim);
    let name = json::name(volume);
    Some((
        "DataSuperseded",
        format!(
            "the claim got other data after the cluster's backup was taken, so its pods wait. When all nodes are up, \
             {advice}, or `skiff annotate pv {name} {HELD}-` to go on with the old data"
        ),
    ))
}

/// Sets Kubernetes' condition for a file system that is smaller than its volume.
fn report_resize(claim: &mut PersistentVolumeClaim, volume: &Value, stamper: &Stamper) {
    let pending = Condition {
        kind: "FileSystemResizePending",
        status: "True",
        reason: "Mounted",
        message: "The file system cannot grow while it is mounted; back it up, and then stop the claim's pods and start them again.",
    };
    if FileSystem::of(volume).is_some_and(|found| found.awaits_resize) {
        condition::set(claim.status_mut(), &pending, stamper.at());
    } else {
        condition::remove(claim.status_mut(), pending.kind);
    }
}

fn overfull(volume: &PersistentVolume) -> Option<ClaimProblem> {
    let size = volume.spec().capacity().text("storage");
    (volume::used(volume)? > volume::capacity(volume)).then(|| {
        ("OverCapacity", format!("the volume holds more than its {size} capacity and can fill the node's disk; delete data or increase the claim's storage request"))
    })
}

/// Sets or removes the claim's `NeedsAttention` condition. Returns an Event if the message has changed.
fn report(
    state: &State,
    about: &Object,
    claim: &mut PersistentVolumeClaim,
    problem: Option<ClaimProblem>,
    stamper: &mut Stamper,
) -> Option<Write> {
    let status = claim.status_mut();
    let Some((reason, message)) = &problem else {
        condition::remove(status, ATTENTION);
        return None;
    };
    let has_changed =
        condition::find(status, ATTENTION).is_none_or(|old| old.message() != *message);
    let (severity, word) = if *reason == FIRST_CONSUMER {
        (Severity::Normal, "False")
    } else {
        (Severity::Warning, "True")
    };
    let attention = Condition { kind: ATTENTION, status: word, reason, message };
    condition::set(status, &attention, stamper.at());
    let note = Note { about, severity, reason, message, source: "persistentvolume-controller" };
    has_changed.then(|| event::record(state, &note, stamper))
}

/// Removes a deleted claim that has no other finalizers, and reclaims its volume in the same atomic write.
fn release(state: &State, claim: &Object, stamper: &mut Stamper) -> Option<Write> {
    let mut finalizers = claim.meta().finalizers.iter();
    if finalizers.any(|finalizer| &**finalizer != CLAIM_PROTECTION) {
        return None;
    }
    let volume = bound_volume(state, &claim.to_value());
    let reclaimed =
        volume.and_then(|volume| super::trash::reclaim(state, volume, &claim.parse(), stamper));
    Some(reclaimed.into_iter().fold(Write::remove(claim), Write::and))
}
