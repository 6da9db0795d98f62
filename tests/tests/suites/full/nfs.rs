//! Pods of two nodes share an NFS export. This machine's kernel may have no NFS, so these nodes are emulated machines
//! with Debian's: see `tests/clients/guest/`.

use std::path::Path;
use std::time::Duration;

use skiff_tests::clients::{fixture, installed, run_table, shell};
use skiff_tests::cluster::Cluster;
use skiff_tests::{given::BUSYBOX, hosts::Hosts, skiff, wait};

const KUBECTL: &str = "kubectl-1.37";
const BOOT_MAX: Duration = Duration::from_secs(180);

#[test]
fn pods_of_two_nodes_share_an_export() {
    let mut cluster = Cluster::server_on(Hosts::new(3));
    for number in [1, 2] {
        boot(&mut cluster, number);
    }
    wait::until("both guests are nodes", BOOT_MAX, || {
        let nodes = cluster.skiff("get nodes").result()?;
        (nodes.matches(" Ready ").count() == 2)
            .then_some(())
            .ok_or(nodes)
    });
    cluster.engine.busybox_image(BUSYBOX);
    let server = format!("echo {} >server", cluster.hosts().address(1));
    shell(&cluster, KUBECTL, &server).ok();
    let mut rows = run_table(&cluster, KUBECTL, "guest/nfs.txt");
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}

/// Starts a machine that has a host's address, and an agent in it.
fn boot(cluster: &mut Cluster, number: usize) {
    let name = format!("n{number}");
    let script = format!(
        ". {}\nexec {} {}",
        fixture("guest/node.sh").display(),
        skiff::binary().display(),
        cluster.agent_args(&name).join(" ")
    );
    let mut guest = cluster.hosts().command(number, Path::new("sh"));
    guest.arg("-e").arg(fixture("guest/boot.sh"));
    guest.arg(installed("guest"));
    guest.arg(cluster.file(&format!("{name}.sh"), &script));
    cluster.start_agent(&name, &mut guest);
}
