//! Tests of features that this machine's kernel may lack: NFS, WireGuard, and cgroup v2 under systemd. The nodes are
//! emulated stock machines. The cases are in `tests/clients/guest/`.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::capture::{Capture, Packet};
use skiff_tests::clients::{installed, run_table, shell};
use skiff_tests::cluster::{Cluster, condition};
use skiff_tests::given::BUSYBOX;
use skiff_tests::guest::{Debian, Guest, Image};
use skiff_tests::hosts::Hosts;
use skiff_tests::wait;
use skiff_tests::wireguard::{self, WireguardWorld};
use skiff_tests::world::{BIG, PORT};

const KUBECTL: &str = "kubectl-1.37";
const BOOT_MAX: Duration = Duration::from_secs(300);

#[test]
fn pods_of_two_nodes_share_an_nfs_export() {
    let cluster = Cluster::server_on(Hosts::new(3));
    let guests = [1, 2].map(|number| boot(&cluster, number, Debian::V12));
    let export = "mkdir /srv/export; echo '/srv/export *(rw,fsid=0,no_root_squash,no_subtree_check)' >/etc/exports
        exportfs -a";
    guests[0].root(export).ok();
    join(&cluster, &guests[0], "");
    join(&cluster, &guests[1], "");
    passes(&cluster, &guests[0], "guest/nfs.txt");
}

#[test]
fn limits_oom_kills_and_fencing_work_with_cgroup_v2_under_systemd() {
    let cluster = Cluster::server_on(Hosts::new(2));
    let guest = boot(&cluster, 1, Debian::V13);
    // What an upgrade to the newest Docker package does.
    let newest = installed("docker-newest/root");
    guest.copy(&newest, &["usr"], Path::new("/opt/docker"));
    let upgrade = "cp -r --remove-destination /opt/docker/usr /; systemctl daemon-reload";
    guest.root(upgrade).ok();
    guest.reboot();
    join(&cluster, &guest, "");
    passes(&cluster, &guest, "guest/systemd.txt");
}

/// `n1` is the virtual machine. It runs no container, because its network check stands in for a pod.
#[test]
fn the_kernels_wireguard_encrypts_pod_traffic() {
    let net = WireguardWorld::new(Hosts::new(2), 1, &[wireguard::FLAG]);
    net.install_wireguard_go();
    let guest = boot(&net.world.cluster, 1, Debian::V12);
    join(&net.world.cluster, &guest, wireguard::FLAG);
    let (cluster, pod) = (&net.world.cluster, net.world.pods().remove(0));
    let sees = |script: &str, expected: &str| {
        wait::until(script, 2 * BOOT_MAX, || {
            let seen = guest.root(&format!("set +e; {script}")).out;
            (seen.trim() == expected).then_some(()).ok_or(seen)
        });
    };
    sees("ip -o link show type wireguard | grep -c 'mtu 1420'", "1");

    let capture = Capture::start(cluster.hosts());
    let url = format!("http://{}:{PORT}/big?marker", pod.address);
    let download = format!("curl -sSm 60 --noproxy '*' '{url}' | wc -c");
    sees(&download, &BIG.to_string());
    wait::until("the network checks pass on both nodes", BOOT_MAX, || {
        let nodes = ["n0", "n1"].map(|name| cluster.api().get(&format!("/api/v1/nodes/{name}")));
        let passes = nodes.iter().all(|node| {
            let conditions = ["NetworkUnavailable", "NetworkDegraded"];
            conditions.map(|kind| condition(node, kind)) == ["False"; 2]
        });
        passes.then_some(()).ok_or(format!("{nodes:?}"))
    });
    let packets = capture.finish();
    assert!(!packets.iter().any(|packet| packet.contains("marker")));
    assert!(!packets.iter().any(|packet| packet.involves(&pod.address)));
    assert!(!packets.iter().any(Packet::is_fragment));
    let sizes = packets.iter().map(|packet| packet.udp_bytes_to(wireguard::PORT));
    assert_eq!(sizes.flatten().max(), Some(1452));

    // A new device gets all peers at once, which takes several netlink messages. So does reading them back.
    let names: Vec<_> = (1..=200).map(|number| add_peer(cluster, number)).collect();
    let ranges = "wg show all allowed-ips | grep -c '/24$'";
    sees(ranges, "201");
    sees("ip link del \"$(wg show interfaces)\"", "");
    sees(ranges, "201");
    let drift = "d=$(wg show interfaces); for peer in $(wg show $d peers | head -1); do \
        wg set $d listen-port 9 peer $peer allowed-ips 192.0.2.0/25; done";
    sees(drift, "");
    sees("wg show all allowed-ips | grep -c '/25$'", "0");
    sees(ranges, "201");
    for name in names {
        let response = cluster.api().send(&Call::delete(&name));
        assert_eq!(response.status, 200, "{}", response.text());
    }
    sees("wg show all peers | wc -l", "1");
    sees("wg show all listen-port | cut -f2", "51871");
    sees(&download, &BIG.to_string());
}

/// Creates a Node that uses WireGuard but has no agent, and returns its path. Nothing is sent to its address.
fn add_peer(cluster: &Cluster, number: u8) -> String {
    let annotations = json!({"network.skiff.io/mode": "wireguard",
        "network.skiff.io/wireguard-key": STANDARD.encode([number; 32])});
    let (api, name) = (cluster.api(), format!("peer-{number}"));
    let node = json!({"metadata": {"name": name, "annotations": annotations}});
    api.create("/api/v1/nodes", &node);
    let address = json!({"type": "InternalIP", "address": format!("192.0.2.{number}")});
    let path = format!("/api/v1/nodes/{name}");
    let status = json!({"status": {"addresses": [address]}});
    let response = api.send(&Call::merge(&format!("{path}/status"), &status));
    assert_eq!(response.status, 200, "{}", response.text());
    path
}

/// Boots a virtual machine with Docker in place of a host.
fn boot(cluster: &Cluster, number: usize, debian: Debian) -> Guest {
    Guest::boot(cluster.hosts(), number, debian, Image::WithDocker)
}

/// Installs an agent on a virtual machine. The command returns when the node is ready.
fn join(cluster: &Cluster, guest: &Guest, flags: &str) {
    guest.download_skiff();
    let args = cluster.agent_args("");
    let own = args.iter().position(|arg| arg == "--data-dir").expect("the flag");
    let install = format!("sudo ./skiff install {} {flags}", args[..own].join(" "));
    guest.admin(&install).ok();
}

/// Runs a table of kubectl cases and asserts that all pass. The cases can run commands on `guest`, and read the first
/// virtual machine's address from the file `address`.
fn passes(cluster: &Cluster, guest: &Guest, table: &str) {
    cluster.docker.busybox_image(BUSYBOX);
    let address = cluster.hosts().address(1);
    let config = guest.ssh_config();
    let notes = format!("echo {address} >address; cp {} ssh", config.display());
    shell(cluster, KUBECTL, &notes).ok();
    let mut rows = run_table(cluster, KUBECTL, table);
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}
