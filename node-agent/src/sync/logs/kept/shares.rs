//! Divides the room for kept logs, so that a service that logs much, or restarts often, displaces only its own lines.
//! Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use skiff_api::logs::PODS_MAX;
use skiff_util::disk::Space;

use super::RunFile;

/// The bounds of the bytes that one node keeps.
const BUDGET_MIN: u64 = 4 << 20;
const BUDGET_MAX: u64 = 1 << 30;
/// A run is not shortened to less than this.
const REMNANT_MIN: u64 = 4 << 10;

/// What happens to the runs.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) kept: Vec<RunFile>,
    /// The kept runs before which lines are dropped, each with the bytes that it may have.
    pub(super) cut: Vec<(RunFile, u64)>,
    pub(super) removed: Vec<RunFile>,
}

/// The bytes that kept logs may have: a fiftieth of the disk, and at most a tenth of what would be free without them.
pub(super) fn budget(disk: Space, used: u64) -> u64 {
    let spare = disk.free_bytes.saturating_add(used);
    (disk.total_bytes / 50).min(spare / 10).clamp(BUDGET_MIN, BUDGET_MAX)
}

/// Keeps each source's newest runs, up to an equal share of the number and of the bytes.
pub(super) fn divide(mut runs: Vec<RunFile>, retention: Duration, budget: u64) -> Plan {
    runs.sort_by_key(|file| (file.age, Reverse(file.run.restart_count)));
    let mut plan = Plan::default();
    let mut sources: BTreeMap<(String, String), Vec<RunFile>> = BTreeMap::new();
    for file in runs {
        let has_room = sources.len() < PODS_MAX || sources.contains_key(&file.source());
        if has_room && file.age < retention {
            sources.entry(file.source()).or_default().push(file);
        } else {
            plan.removed.push(file);
        }
    }
    let count = share(sources.values().map(|runs| runs.len() as u64), PODS_MAX as u64);
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let size = |runs: &Vec<RunFile>| runs.iter().take(count).map(|file| file.bytes).sum();
    let bytes = share(sources.values().map(size), budget);
    for runs in sources.into_values() {
        plan.add(runs, count, bytes);
    }
    plan
}

/// The most that each demand gets of `total`, if what a small one leaves goes to the others.
fn share(demands: impl Iterator<Item = u64>, mut total: u64) -> u64 {
    let mut demands: Vec<u64> = demands.collect();
    demands.sort_unstable();
    for (waiting, demand) in (1..=demands.len() as u64).rev().zip(demands) {
        if demand > total / waiting {
            return total / waiting;
        }
        total -= demand;
    }
    u64::MAX
}

impl Plan {
    /// Adds the runs of one source, newest first.
    fn add(&mut self, mut runs: Vec<RunFile>, count: usize, mut room: u64) {
        let mut whole = 0;
        while let Some(file) = runs.get(whole).filter(|file| whole < count && file.bytes <= room) {
            room -= file.bytes;
            whole += 1;
        }
        if whole < runs.len() {
            // Leave a margin, or each small change of the share would copy the file again.
            let remnant = room / 4 * 3;
            let has_remnant = whole < count && remnant >= REMNANT_MIN;
            self.removed.extend(runs.split_off(whole + usize::from(has_remnant)));
            let limit = if has_remnant { remnant } else { u64::MAX };
            self.cut.extend(runs.last().map(|oldest| (oldest.clone(), limit)));
        }
        self.kept.extend(runs);
    }
}
