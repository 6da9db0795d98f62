//! Tests of features that this machine's kernel may lack: NFS, and cgroup v2 under systemd. The nodes are virtual
//! machines with Debian's kernel. The cases are in `tests/clients/guest/`.

use std::path::Path;
use std::time::Duration;

use skiff_tests::clients::{fixture, installed, run_table, shell};
use skiff_tests::cluster::Cluster;
use skiff_tests::given::BUSYBOX;
use skiff_tests::hosts::Hosts;
use skiff_tests::{skiff, wait};

const KUBECTL: &str = "kubectl-1.37";
const BOOT_MAX: Duration = Duration::from_secs(300);

#[test]
fn pods_of_two_nodes_share_an_nfs_export() {
    let setup = fixture("guest/node.sh");
    let cluster = guests(2, &format!(". {}\nexec $AGENT", setup.display()));
    passes(&cluster, "guest/nfs.txt");
}

#[test]
fn limits_oom_kills_and_fencing_work_with_cgroup_v2_under_systemd() {
    let (docker, setup) = (installed("docker-newest/bin"), fixture("guest/systemd.sh"));
    let script = format!("DOCKER={}\n. {}", docker.display(), setup.display());
    passes(&guests(1, &script), "guest/systemd.txt");
}

/// Starts a server with `count` virtual machines as nodes. Each machine runs `script`, with its agent's command line in
/// `$AGENT`.
fn guests(count: usize, script: &str) -> Cluster {
    let mut cluster = Cluster::server_on(Hosts::new(1 + count));
    for number in 1..=count {
        let name = format!("n{number}");
        let (binary, args) = (skiff::binary(), cluster.agent_args(&name).join(" "));
        let script = format!("AGENT='{} {args}'\n{script}", binary.display());
        let mut guest = cluster.hosts().command(number, Path::new("sh"));
        guest.arg("-e").arg(fixture("guest/boot.sh"));
        guest.arg(installed("guest"));
        guest.arg(cluster.file(&format!("{name}.sh"), &script));
        cluster.start_agent(&name, &mut guest);
    }
    wait::until("the guests are nodes", BOOT_MAX, || {
        let nodes = cluster.skiff("get nodes").result()?;
        (nodes.matches(" Ready ").count() == count)
            .then_some(())
            .ok_or(nodes)
    });
    cluster.docker.busybox_image(BUSYBOX);
    cluster
}

/// Runs a table of kubectl cases and asserts that all pass. The cases can read the first virtual machine's address from
/// the file `address`.
fn passes(cluster: &Cluster, table: &str) {
    let note = format!("echo {} >address", cluster.hosts().address(1));
    shell(cluster, KUBECTL, &note).ok();
    let mut rows = run_table(cluster, KUBECTL, table);
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}
