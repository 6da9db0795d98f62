//! Tests of metrics and autoscalers on three hosts with real kubectl. The cases are in `tests/clients/autoscaling/`.

use skiff_tests::clients::{run_table, shell};
use skiff_tests::cluster::Cluster;
use skiff_tests::hosts::Hosts;
use skiff_tests::world::World;

/// This kubectl version creates autoscalers through `autoscaling/v1`.
const KUBECTL: &str = "kubectl-1.27";

mod full {
    use super::*;

    #[test]
    fn replicas_follow_the_load_through_a_follower() {
        let mut world = World::without_nodes(Cluster::servers_on(Hosts::new(3)), 3);
        let gateway = format!("{}:8000", world.hosts().address(1));
        world.start_agent(0, &[]);
        world.start_agent(1, &[&format!("--gateway={gateway}")]);
        world.start_agent(2, &[]);
        let cluster = &world.cluster;
        cluster.wait_for_nodes(3);
        cluster.skiff("cluster transfer").ok();
        shell(cluster, KUBECTL, &format!("echo {gateway} >gateway")).ok();
        let mut rows = run_table(cluster, KUBECTL, "autoscaling/table.txt");
        rows.retain(|row| !row.ends_with("| works"));
        assert!(rows.is_empty(), "{}", rows.join("\n"));
    }
}
