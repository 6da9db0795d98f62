//! Findings about replicated volumes, from what the replication controller has recorded.

use std::time::Duration;

use skiff_api::finding::{Cause, Finding, Severity};
use skiff_api::volume::replicated::{CopyState, Health, Record};
use skiff_api::{Key, Millis, quantity};
use skiff_engine::State;
use skiff_engine::policy::backup::points;
use skiff_engine::policy::replicated;
use skiff_engine::policy::volume::bound_claim;
use skiff_objects::PersistentVolume;

use crate::problem::warning;
use crate::text::{command, human, listed};

pub(super) fn find(state: &State, now: Millis) -> Vec<Finding> {
    let mut found = Vec::new();
    for (_, volume, record) in replicated::volumes(state) {
        if let Some(claim) = bound_claim(state, PersistentVolume::of(&volume)) {
            found.extend(damage(state, claim.key(), &record));
            // A kept copy is also the cause of missing redundancy.
            let diverged = divergence(claim.key(), &record);
            found.extend(diverged.or_else(|| redundancy(claim.key(), &record, now)));
            let late = replicated::unchecked_for(state, claim, &record, now);
            let unchecked = unchecked(claim.key(), &record, late.is_some());
            found.extend(unchecked.or_else(|| Some(scrub_overdue(claim.key(), late?))));
        }
    }
    found
}

/// Whether a copy has been out of sync for longer than its rebuild may take. A rebuild that starts again and again
/// does not reset that time.
fn is_rebuild_late(record: &Record, now: Millis) -> bool {
    let mut rebuilt = record.copies.values().filter(|copy| copy.state != CopyState::InSync);
    rebuilt.any(|copy| {
        let stale = copy.stale_since.as_deref().and_then(Millis::parse);
        now.since(stale.unwrap_or(Millis(copy.since_millis))) > replicated::work_deadline(record)
    })
}

fn scrub_overdue(claim: &Key, age: Duration) -> Finding {
    let evidence = format!(
        "No check of the volume's copies has finished for {}, so damage may go unnoticed.",
        human(age)
    );
    let remedy = format!(
        "Run one, and see what it waits for: skiff volume scrub {} -n {}",
        claim.name, claim.namespace
    );
    warning(Cause::ScrubOverdue, claim.into(), &evidence, remedy)
}

fn redundancy(claim: &Key, record: &Record, now: Millis) -> Option<Finding> {
    let (cause, severity, remedy) = match record.health {
        Health::Unavailable if record.placement.is_new() && !record.is_unconfirmed => (
            Cause::VolumeUnavailable,
            Severity::Critical,
            "The volume has no data yet. If no node has room for it, delete the claim and create a smaller one",
        ),
        Health::Unavailable => {
            (Cause::VolumeUnavailable, Severity::Critical, "Bring back a node with an in-sync copy")
        }
        Health::Degraded => (
            Cause::VolumeDegraded,
            Severity::Warning,
            "Bring the node back, or free disk space or add a node for another copy",
        ),
        Health::Rebuilding if is_rebuild_late(record, now) => (
            Cause::VolumeRebuilding,
            Severity::Warning,
            "The volume has lacked a copy for longer than a rebuild takes. Check the disk and the network of its nodes",
        ),
        Health::Rebuilding => (
            Cause::VolumeRebuilding,
            Severity::Info,
            "Keep the primary's node running until it ends",
        ),
        Health::InSync | _ => return None,
    };
    let problem = record.problem.as_deref().unwrap_or_default();
    let evidence = format!("The volume is {}. {problem}", record.summary());
    let remedy = format!("{remedy}: {}", command("describe", claim));
    let since = record.copies.values().map(|copy| copy.since_millis).max();
    Some(Finding {
        severity,
        since: since.map(|since| Millis(since).rfc3339()),
        ..warning(cause, claim.into(), &evidence, remedy)
    })
}

fn divergence(claim: &Key, record: &Record) -> Option<Finding> {
    let (node, copy) = record.copies.iter().find(|(_, copy)| copy.is_kept)?;
    let primary = &record.placement.primary;
    let problem = record.problem.as_deref().unwrap_or_default();
    let evidence = format!(
        "The data on {primary} has gone back in time, as after a restore of a disk snapshot. The volume is {}. {problem}",
        record.summary(),
    );
    let remedy = format!(
        "Choose the data to keep. `skiff volume promote {0} {node} -n {1}` returns to the kept copy, and \
         `skiff volume promote {0} {primary} -n {1}` deletes it. Before either, `skiff volume backup {0} -n {1} --to FILE` saves what is served now.",
        claim.name, claim.namespace
    );
    Some(Finding {
        severity: Severity::Critical,
        since: Some(Millis(copy.since_millis).rfc3339()),
        ..warning(Cause::VolumeDiverged, claim.into(), &evidence, remedy)
    })
}

fn damage(state: &State, claim: &Key, record: &Record) -> Option<Finding> {
    let bytes = i64::try_from(record.scrub.damaged_bytes).unwrap_or(i64::MAX);
    if bytes == 0 {
        return None;
    }
    let evidence = format!(
        "{} of the volume is damaged, or differs between its copies, and no copy is proven right (blocks {}). \
         Reads of it may fail, and so may backups. The copies on {} are kept as they are.",
        quantity::size(bytes.unsigned_abs()),
        listed(&record.scrub.damaged_blocks),
        listed(record.nodes()),
    );
    let mut nodes = record.nodes();
    let first = match nodes.find(|node| record.state(node) != CopyState::InSync) {
        Some(node) => format!("Bring back the copy on {node}, which may be intact."),
        None => format!(
            "To accept one copy's data as it is, run `skiff volume scrub {} --keep NODE -n {}`.",
            claim.name, claim.namespace
        ),
    };
    let restore = points::advice(state, claim);
    let remedy = format!("{first} Otherwise, stop the claim's pods and {restore}.");
    Some(Finding {
        severity: Severity::Critical,
        ..warning(Cause::VolumeDamaged, claim.into(), &evidence, remedy)
    })
}

fn unchecked(claim: &Key, record: &Record, is_late: bool) -> Option<Finding> {
    record.unchecked().next()?;
    let evidence = format!(
        "The volume keeps no checksums on {}, so damage there is not noticed. Its process is from before an \
         upgrade, or started on a full disk.",
        listed(record.unchecked()),
    );
    let remedy = "Upgrade those nodes, and stop the claim's pods for a few seconds. After a full disk, free space and \
                  reboot the node.";
    Some(Finding {
        severity: if is_late { Severity::Warning } else { Severity::Info },
        ..warning(Cause::VolumeUnchecked, claim.into(), &evidence, remedy.into())
    })
}
