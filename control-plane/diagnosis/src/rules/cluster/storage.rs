//! Findings about the claims of persistent volumes: their size, their health and their scheduled backups.

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::{Cause, Finding, Severity};
use skiff_api::json::annotation;
use skiff_api::quantity::size;
use skiff_api::volume::health::{FileSystem, Hold};
use skiff_api::volume::replicated::{self, RECORD, Record};
use skiff_api::volume::{self, LAST_BACKUP_AT};
use skiff_api::{Kind, Millis, Object};
use skiff_engine::State;
use skiff_engine::controllers::storage::holds;
use skiff_engine::policy::backup::points::{self, Point, Standing};
use skiff_engine::policy::volume::bound_claim;
use skiff_objects::{Event, Parse as _, PersistentVolume, settings};

use crate::problem::warning;
use crate::text::{command, human, percent};

/// The share of its capacity at which a volume is filling up.
const FILLING_PERCENT: u128 = 90;
/// A backup is overdue when it is late by its own interval, but by at least the first and at most the second of these.
pub(super) const LATENESS: (Duration, Duration) =
    (Duration::from_secs(30), Duration::from_secs(6 * 3600));
/// The reason of the Event that records a failed backup.
const FAILED: &str = "BackupFailed";

pub(super) fn find(state: &State, now: Millis) -> Vec<Finding> {
    let mut found = Vec::new();
    let rivals = points::in_volumes(&holds::rivals(state).collect::<Vec<_>>());
    for object in state.list(Kind::PersistentVolume, None) {
        let volume = object.parse::<PersistentVolume>();
        if let Some(claim) = bound_claim(state, &volume) {
            found.extend(filling(claim, &volume));
            found.extend(damage(claim, &volume));
            found.extend(ambiguity(claim, &volume, &rivals));
            found.extend(backup(state, claim, &volume, now));
        }
    }
    found
}

fn filling(claim: &Object, volume: &Value) -> Option<Finding> {
    let used = u64::try_from(volume::used(volume)?).ok()?;
    let capacity = u64::try_from(volume::capacity(volume)).ok()?;
    let measured = FileSystem::of(volume);
    let bytes = measured.map_or(percent(used, capacity), |found| found.bytes_percent.into());
    let inodes = measured.map_or(0, |found| u128::from(found.inodes_percent));
    if bytes.max(inodes) < FILLING_PERCENT {
        return None;
    }
    let evidence = match measured {
        None => format!("The volume holds {}, {bytes}% of its {}.", size(used), size(capacity)),
        Some(_) if inodes > bytes => format!(
            "The volume uses {inodes}% of its inodes; it holds one file for each 16 KiB of its size."
        ),
        Some(_) => {
            format!("The volume holds {}, and its file system is {bytes}% full.", size(used))
        }
    };
    let remedy = if measured.is_some_and(|found| found.awaits_resize) {
        "Stop its pods and start them again, so that the file system grows.".into()
    } else {
        format!("Raise spec.resources.requests.storage: {}", command("edit", claim.key()))
    };
    Some(warning(Cause::VolumeFilling, claim.key().into(), &evidence, remedy))
}

fn damage(claim: &Object, volume: &Value) -> Option<Finding> {
    let (cause, evidence, remedy) = if replicated::image(volume).is_some()
        && Record::of(volume).is_none()
    {
        (
            Cause::VolumeUnavailable,
            format!(
                "The volume's annotation {RECORD} is damaged, so it cannot be opened or fail over."
            ),
            "Restore the control plane from a backup: skiff cluster restore",
        )
    } else if FileSystem::of(volume)?.is_read_only {
        (
            Cause::VolumeReadOnly,
            "The kernel has found damage in the volume's file system, and refuses writes.".into(),
            "Stop the claim's pods and start them again, which checks and repairs it.",
        )
    } else {
        return None;
    };
    Some(Finding {
        severity: Severity::Critical,
        ..warning(cause, claim.key().into(), &evidence, remedy.to_owned())
    })
}

/// A claim that is not held, although a node has other data that it was using. That node may have been down.
fn ambiguity(claim: &Object, volume: &Value, rivals: &[Point]) -> Option<Finding> {
    let key = claim.key();
    let rival = rivals
        .iter()
        .filter(|point| point.claim == points::name_of(key))
        .min_by_key(|point| point.standing == Standing::Outdated)?;
    let location = &rival.location;
    let evidence = format!(
        "Node {} has other data of this claim, which may be newer: {location}.",
        rival.node.as_ref()?
    );
    let remedy = format!(
        "Stop its pods and run `skiff volume restore {} -n {} --from {location}`, or delete that data: skiff volume purge {location}",
        key.name, key.namespace
    );
    Hold::of(volume).is_none().then(|| warning(Cause::DataAmbiguous, key.into(), &evidence, remedy))
}

fn backup(state: &State, claim: &Object, volume: &Value, now: Millis) -> Option<Finding> {
    let every = settings::BACKUP_EVERY.given(volume)?;
    let destination = annotation(volume, volume::BACKUP_TO).strip_prefix("node/");
    if destination.is_some() && destination == volume::node(volume) {
        let evidence = "Its scheduled backups go to the node that has its data, so they fail.";
        let remedy = "Choose another destination with `skiff volume backup --to` and --every.";
        return Some(warning(Cause::BackupFailed, claim.key().into(), evidence, remedy.to_owned()));
    }
    let last = Millis::parse(annotation(volume, LAST_BACKUP_AT));
    let due = last.map_or(claim.meta().created, |last| last.after(every));
    if now < due {
        return None;
    }
    let age = describe_last(last, now);
    let (cause, evidence, remedy) = match latest_failure(state, claim) {
        // The Event's time is in whole seconds.
        Some((at, message)) if due < at.after(Duration::from_secs(1)) => (
            Cause::BackupFailed,
            format!("{age} The latest attempt failed: {message}"),
            "Repair the destination. The backup is retried every five minutes.",
        ),
        _ if now.since(due) > every.clamp(LATENESS.0, LATENESS.1) => (
            Cause::BackupOverdue,
            format!("{age} One is scheduled every {}.", human(every)),
            "Check that the volume's node is ready, and that a backup takes less time than its interval: skiff volume ls",
        ),
        _ => return None,
    };
    Some(Finding {
        since: Some(due.rfc3339()),
        ..warning(cause, claim.key().into(), &evidence, remedy.to_owned())
    })
}

pub(super) fn describe_last(backup: Option<Millis>, now: Millis) -> String {
    match backup.map(|began| human(now.since(began))) {
        Some(age) => format!("The last complete backup began {age} ago."),
        None => "There is no complete backup.".into(),
    }
}

/// The time and message of the claim's latest [`FAILED`] Event.
fn latest_failure(state: &State, claim: &Object) -> Option<(Millis, String)> {
    let uid = claim.meta().uid.as_str();
    skiff_engine::object::event::by_prefix(state, claim.key())
        .into_iter()
        .filter(|event| {
            let event = Event::of(event);
            event.reason() == FAILED && event.involved_object().uid() == uid
        })
        .filter_map(|event| {
            let event = Event::of(&event);
            let at = event.last_timestamp()?;
            Some((at, event.message().to_owned()))
        })
        .max()
}
