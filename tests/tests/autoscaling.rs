//! Metrics and autoscalers, with real pods and real kubectl: see `tests/clients/autoscaling/`.

use skiff_tests::clients::{run_table, shell};
use skiff_tests::cluster::{Cluster, free_address};
use skiff_tests::given::BUSYBOX;

/// This version makes autoscalers in `autoscaling/v1`.
const KUBECTL: &str = "kubectl-1.27";

#[test]
fn replicas_follow_the_load_through_a_server_that_does_not_lead() {
    let (mut cluster, gateway) = (Cluster::servers(3), free_address());
    cluster.engine.busybox_image(BUSYBOX);
    let node = format!("{}-1", cluster.prefix);
    cluster.add_agent_with(&node, &[&format!("--gateway={gateway}")]);
    cluster.wait_for_nodes(1);
    cluster.skiff("cluster transfer").ok();
    shell(&cluster, KUBECTL, &format!("echo {gateway} >gateway")).ok();
    let mut rows = run_table(&cluster, KUBECTL, "autoscaling/table.txt");
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}
