//! The catalogue of restore points: every place that has data of a claim, newest first. Commands and messages all take
//! their choice from it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::json::{self, annotation};
use skiff_api::volume::health::{Hold, IMAGE_VERSION};
use skiff_api::volume::inventory::{FORMER_ROLE, Role, data_name, is_missing};
use skiff_api::volume::{self, COPY_OF, LAST_BACKUP, LAST_BACKUP_AT, TAKEN};
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{AnyObject as _, may_contain};

use crate::State;
use crate::policy::volume::is_lost;

/// The start of the location of a schedule's newest backup.
pub const SCHEDULE: &str = "schedule/";

/// Data from which a claim can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Point {
    /// `NAMESPACE/NAME`.
    pub claim: String,
    /// `pv/NAME`, `s3://BUCKET/KEY`, `schedule/NAME` or `release/PROJECT/NUMBER`.
    pub location: String,
    /// What the data is.
    pub role: Role,
    /// When it was copied, deleted or found, in RFC 3339.
    pub taken: String,
    /// The node that has it, unless it is in a bucket or replicated.
    pub node: Option<String>,
    /// Whether a restore takes it by itself.
    pub standing: Standing,
}

/// Whether a restore without `--from` takes a [`Point`], or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Standing {
    /// It does, if there is no newer one.
    Eligible,
    /// Its node is lost.
    Unreachable,
    /// Another node has a newer image of the same volume.
    Outdated,
    /// Someone has replaced it, it may be that of an earlier claim of the same name, or it is empty and would hide the trash.
    #[serde(other)]
    OnRequest,
}

/// A claim's name in the catalogue and in backups.
#[must_use]
pub fn name_of(claim: &Key) -> String {
    format!("{}/{}", claim.namespace, claim.name)
}

/// Whether a volume is unknown data that a claim was using when its node last heard of it.
#[must_use]
pub fn was_live(volume: &Value) -> bool {
    Role::of(volume) == Role::Unknown
        && annotation(volume, FORMER_ROLE) == "live"
        && is_usable(volume)
}

fn is_usable(copy: &Value) -> bool {
    !annotation(copy, TAKEN).is_empty()
        && !is_missing(copy)
        && copy.metadata().deletion_timestamp_text().is_empty()
}

/// The restore points that these PersistentVolumes are or record.
#[must_use]
pub fn in_volumes(volumes: &[Value]) -> Vec<Point> {
    let bound: BTreeMap<String, &Value> = volumes
        .iter()
        .filter(|volume| Role::of(volume) == Role::Live)
        .filter_map(|volume| Some((name_of(&volume::claim_ref(volume)?), volume)))
        .collect();
    // The last backups come first, so that they win against others of the same second.
    let mut points: Vec<_> =
        bound.iter().filter_map(|(claim, live)| last_backup(claim, live, volumes)).collect();
    for copy in volumes.iter().filter(|volume| is_usable(volume)) {
        let claim = annotation(copy, COPY_OF);
        let live = bound.get(claim).copied().unwrap_or(&Value::Null);
        let location = format!("pv/{}", json::name(copy));
        if location != annotation(live, LAST_BACKUP) {
            points.push(Point {
                claim: claim.into(),
                location,
                role: Role::of(copy),
                taken: annotation(copy, TAKEN).into(),
                node: volume::node(copy).map(Into::into),
                standing: standing(copy, live, volumes),
            });
        }
    }
    sorted(points)
}

fn sorted(mut points: Vec<Point>) -> Vec<Point> {
    points.sort_by_cached_key(|point| Reverse(Millis::parse(&point.taken)));
    points
}

fn last_backup(claim: &str, live: &Value, volumes: &[Value]) -> Option<Point> {
    let location = Some(annotation(live, LAST_BACKUP)).filter(|last| !last.is_empty())?;
    let copy =
        volumes.iter().find(|volume| Some(json::name(volume)) == location.strip_prefix("pv/"));
    Some(Point {
        claim: claim.into(),
        location: location.into(),
        role: Role::Backup,
        taken: annotation(live, LAST_BACKUP_AT).into(),
        node: copy.and_then(volume::node).map(Into::into),
        standing: Standing::Eligible,
    })
}

/// `live` is the claim's volume, or null.
fn standing(copy: &Value, live: &Value, volumes: &[Value]) -> Standing {
    let version = |volume: &Value| annotation(volume, IMAGE_VERSION).parse::<u64>().ok();
    let is_newer =
        |other: &Value| data_name(other) == data_name(copy) && version(other) > version(copy);
    if version(copy).is_some_and(|own| own == 0 || volumes.iter().any(is_newer)) {
        return Standing::Outdated;
    }
    let is_eligible = if Role::of(copy) == Role::Backup {
        !live.is_null() && annotation(copy, TAKEN) >= live.metadata().creation_timestamp_text()
    } else if was_live(copy) {
        Hold::of(live) == Some(Hold::Superseded) || is_missing(live)
    } else {
        Role::of(copy) == Role::Deleted
    };
    if is_eligible { Standing::Eligible } else { Standing::OnRequest }
}

/// The restore points of the claims in a namespace, or of all claims if it is empty.
#[must_use]
pub fn in_namespace(state: &State, namespace: &str) -> Vec<Point> {
    let mut points = collect(state, |_| true);
    points.retain(|point| namespace.is_empty() || point.claim.split('/').next() == Some(namespace));
    points
}

fn collect(state: &State, is_relevant: impl Fn(&&Object) -> bool) -> Vec<Point> {
    let volumes: Vec<_> = state
        .list(Kind::PersistentVolume, None)
        .filter(is_relevant)
        .map(Object::to_value)
        .collect();
    let mut points = in_volumes(&volumes);
    for stored in super::schedules(state) {
        let node = stored.status.node();
        for (claim, taken) in stored.status.saved {
            // A StatefulSet creates a deleted claim again at once, and the next run saves that.
            let is_deleted = |point: &Point| point.claim == claim && point.role == Role::Deleted;
            let standing =
                if stored.status.saved_empty.contains(&claim) && points.iter().any(is_deleted) {
                    Standing::OnRequest
                } else {
                    Standing::Eligible
                };
            points.push(Point {
                claim,
                location: format!("{SCHEDULE}{}", stored.name),
                role: Role::Backup,
                taken,
                node: node.clone(),
                standing,
            });
        }
    }
    for record in super::release_points::all(state) {
        points.extend(record.entries(state));
    }
    // The backups of a restored state are no newer than the data that it holds back.
    let superseded = volumes.iter().filter(|volume| Hold::of(volume) == Some(Hold::Superseded));
    for claim in superseded.filter_map(volume::claim_ref) {
        for point in points
            .iter_mut()
            .filter(|point| point.claim == name_of(&claim) && point.role != Role::Unknown)
        {
            point.standing = Standing::OnRequest;
        }
    }
    lose_nodes(&mut points, |node| is_lost(state, node));
    sorted(points)
}

/// Marks the points on lost nodes. A restore from the trash copies nothing, so it needs no node.
pub fn lose_nodes(points: &mut [Point], is_lost: impl Fn(&str) -> bool) {
    for point in points.iter_mut().filter(|point| !point.role.is_trash()) {
        if point.node.as_deref().is_some_and(&is_lost) {
            point.standing = Standing::Unreachable;
        }
    }
}

/// The command that restores a claim, and what it brings back, as a phrase that starts with "run".
#[must_use]
pub fn advice(state: &State, claim: &Key) -> String {
    advice_from(&collect(state, |object| may_contain(object, &claim.name)), claim)
}

/// Like [`advice`], from a catalogue that has been read already.
#[must_use]
pub fn advice_from(points: &[Point], claim: &Key) -> String {
    let command = format!("skiff volume restore {} -n {}", claim.name, claim.namespace);
    let name = name_of(claim);
    let newest =
        |standing| points.iter().find(|point| point.claim == name && point.standing == standing);
    match (newest(Standing::Eligible), newest(Standing::Unreachable)) {
        (Some(point), _) if point.role == Role::Unknown => {
            format!("run `{command}` for the newer data in {}", point.location)
        }
        (Some(point), _) if point.role == Role::Deleted => {
            format!("run `{command}` for the data that was deleted at {}", point.taken)
        }
        (Some(point), _) => format!("run `{command}` for the backup of {}", point.taken),
        (None, Some(point)) => {
            format!("run `{command} --from {}` when the node of that data is back", point.location)
        }
        (None, None) if points.iter().any(|point| point.claim == name) => {
            format!("run `{command}` to see the data that you can choose with --from")
        }
        (None, None) => format!("run `{command} --from FILE` if you have a backup"),
    }
}
