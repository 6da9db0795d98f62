//! Removes from a plan what would happen without the change too, such as the end of someone else's deletion.

use std::collections::BTreeSet;

use skiff_api::finding::Reference;
use skiff_engine::Fork;

use super::{Plan, Pods};

fn total(rows: &[Pods], workload: &Reference) -> usize {
    rows.iter().filter(|row| row.workload == *workload).map(|row| row.count).sum()
}

pub(super) fn subtract(plan: &mut Plan, baseline: &Plan, fork: &Fork) {
    let requested: BTreeSet<_> = fork.differences().map(|(key, ..)| Reference::from(key)).collect();
    plan.changes.retain(|change| {
        requested.contains(&change.object)
            || baseline.changes.iter().all(|other| other.object != change.object)
    });
    let pods = [
        (&mut plan.started, &baseline.started),
        (&mut plan.stopped, &baseline.stopped),
        (&mut plan.preempted, &baseline.preempted),
        (&mut plan.pending, &baseline.pending),
    ];
    for (own, anyway) in pods {
        // The two forecasts may choose different nodes.
        let workloads = anyway
            .iter()
            .map(|row| &row.workload)
            .filter(|reference| !requested.contains(reference));
        let unaffected: BTreeSet<_> = workloads
            .filter(|reference| total(own, reference) == total(anyway, reference))
            .collect();
        own.retain(|row| !unaffected.contains(&row.workload));
    }
    plan.availability.retain(|availability| {
        requested.contains(&availability.workload) || !baseline.availability.contains(availability)
    });
    // A remark about data may name a time, which differs between the two.
    for (own, anyway) in [(&mut plan.blocked, &baseline.blocked), (&mut plan.data, &baseline.data)]
    {
        own.retain(|remark| {
            requested.contains(&remark.object)
                || anyway.iter().all(|other| other.object != remark.object)
        });
    }
}
