//! Removes from a plan what would happen without the change too, such as the end of someone else's deletion.

use std::collections::BTreeSet;

use skiff_api::finding::Reference;
use skiff_engine::Fork;

use super::{Plan, Pods};

fn total(rows: &[Pods], workload: &Reference) -> usize {
    rows.iter().filter(|one| one.workload == *workload).map(|one| one.count).sum()
}

pub(super) fn subtract(plan: &mut Plan, baseline: &Plan, fork: &Fork) {
    let requested: BTreeSet<_> = fork.differences().map(|(key, ..)| Reference::from(key)).collect();
    plan.changes.retain(|one| {
        requested.contains(&one.object)
            || baseline.changes.iter().all(|other| other.object != one.object)
    });
    let pods = [
        (&mut plan.started, &baseline.started),
        (&mut plan.stopped, &baseline.stopped),
        (&mut plan.preempted, &baseline.preempted),
        (&mut plan.pending, &baseline.pending),
    ];
    for (own, anyway) in pods {
        // The two forecasts may choose different nodes.
        let workloads =
            anyway.iter().map(|one| &one.workload).filter(|one| !requested.contains(one));
        let unaffected: BTreeSet<_> =
            workloads.filter(|one| total(own, one) == total(anyway, one)).collect();
        own.retain(|one| !unaffected.contains(&one.workload));
    }
    plan.availability
        .retain(|one| requested.contains(&one.workload) || !baseline.availability.contains(one));
    // A remark about data may name a time, which differs between the two.
    for (own, anyway) in [(&mut plan.blocked, &baseline.blocked), (&mut plan.data, &baseline.data)]
    {
        own.retain(|one| {
            requested.contains(&one.object) || anyway.iter().all(|other| other.object != one.object)
        });
    }
}
