//! Tests of StatefulSets, DaemonSets, Jobs, CronJobs, disruption budgets, quotas, claims and priorities on three hosts
//! with real kubectl. The cases are in `tests/clients/workloads/`.

use skiff_tests::clients::run_table;
use skiff_tests::hosts::Hosts;
use skiff_tests::world::World;

#[test]
fn a_whole_stack_runs_on_three_hosts() {
    let world = World::new(Hosts::new(3), 3, &[]);
    let mut rows = ["table", "fields", "placement", "storage"]
        .map(|name| format!("workloads/{name}.txt"))
        .map(|table| run_table(&world.cluster, "kubectl-1.37", &table))
        .concat();
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}
