//! Tests of StatefulSets, DaemonSets, Jobs, CronJobs, disruption budgets, quotas, claims and priorities on three hosts
//! with real kubectl. The cases are in `tests/clients/workloads/`.

use skiff_tests::clients::run_table;
use skiff_tests::hosts::Hosts;
use skiff_tests::world::World;

#[test]
fn a_whole_stack_runs_on_three_hosts() {
    all_rows_work(&["table"]);
}

fn all_rows_work(tables: &[&str]) {
    let world = World::new(Hosts::new(3), 3, &[]);
    let rows: Vec<_> = tables
        .iter()
        .map(|name| format!("workloads/{name}.txt"))
        .flat_map(|table| run_table(&world.cluster, "kubectl-1.37", &table))
        .filter(|row| !row.ends_with("| works"))
        .collect();
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}

mod full {
    use super::*;

    #[test]
    fn the_other_fields_of_workloads_placement_and_storage_work() {
        all_rows_work(&["fields", "placement", "storage"]);
    }
}
