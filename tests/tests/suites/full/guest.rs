//! Tests of features that this machine's kernel may lack: NFS, WireGuard, and cgroup v2 under systemd. The nodes are
//! virtual machines with Debian's kernel. The cases are in `tests/clients/guest/`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::capture::{Capture, Packet};
use skiff_tests::clients::{fixture, installed, run_table, shell};
use skiff_tests::cluster::{Cluster, condition};
use skiff_tests::given::BUSYBOX;
use skiff_tests::hosts::Hosts;
use skiff_tests::wireguard::{self, WireguardWorld};
use skiff_tests::world::{BIG, PORT};
use skiff_tests::{skiff, wait};

const KUBECTL: &str = "kubectl-1.37";
const BOOT_MAX: Duration = Duration::from_secs(300);

#[test]
fn pods_of_two_nodes_share_an_nfs_export() {
    let [node, nfs] = ["guest/node.sh", "guest/nfs.sh"].map(fixture);
    let script = format!(". {}\n. {}\nexec $AGENT", node.display(), nfs.display());
    passes(&guests(2, &script), "guest/nfs.txt");
}

#[test]
fn limits_oom_kills_and_fencing_work_with_cgroup_v2_under_systemd() {
    let (docker, setup) = (installed("docker-newest/bin"), fixture("guest/systemd.sh"));
    let script = format!("DOCKER={}\n. {}", docker.display(), setup.display());
    passes(&guests(1, &script), "guest/systemd.txt");
}

/// `n1` is the virtual machine. It runs no container, because its network check stands in for a pod.
#[test]
fn the_kernels_wireguard_encrypts_pod_traffic() {
    let mut net = WireguardWorld::new(Hosts::new(2), 1, &[wireguard::FLAG]);
    net.install_wireguard_go();
    let setup = fixture("guest/node.sh");
    let flag = wireguard::FLAG;
    let script = format!(". {}\nexec $AGENT {flag}", setup.display());
    boot(&mut net.world.cluster, 1, &script);
    let (cluster, pod) = (&net.world.cluster, net.world.pods().remove(0));
    let sees = |script: &str, expected: &str| {
        wait::until(script, 2 * BOOT_MAX, || {
            let seen = in_guest(cluster, script).map_err(|error| error.to_string())?;
            (seen.trim() == expected).then_some(()).ok_or(seen)
        });
    };
    sees("ip -o link show type wireguard | grep -c 'mtu 1420'", "1");

    let capture = Capture::start(cluster.hosts());
    // The script reaches the guest unencrypted, so only its shell may put the marker together.
    let url = format!("http://{}:{PORT}/big?mar''ker", pod.address);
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
    assert!(!packets.iter().any(|one| one.contains("marker")));
    assert!(!packets.iter().any(|one| one.involves(&pod.address)));
    assert!(!packets.iter().any(Packet::is_fragment));
    let sizes = packets.iter().map(|one| one.udp_bytes_to(wireguard::PORT));
    assert_eq!(sizes.flatten().max(), Some(1452));

    // A new device gets all peers at once, which takes several netlink messages. So does reading them back.
    let names = Vec::from_iter((1..=200).map(|number| add_peer(cluster, number)));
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

/// Runs a shell script, which can use `wg`, in the first virtual machine. Returns its output.
fn in_guest(cluster: &Cluster, script: &str) -> std::io::Result<String> {
    let mut shell = TcpStream::connect((cluster.hosts().address(1), 23))?;
    shell.set_read_timeout(Some(BOOT_MAX))?;
    let tools = installed("wireguard-go/bin");
    let line = format!(
        "exec 2>&1; PATH=$PATH:{}; {script}; exit\n",
        tools.display()
    );
    shell.write_all(line.as_bytes())?;
    let mut output = String::new();
    shell.read_to_string(&mut output)?;
    Ok(output)
}

/// Starts a server with `count` virtual machines as nodes. Each machine runs `script`, with its agent's command line in
/// `$AGENT`.
fn guests(count: usize, script: &str) -> Cluster {
    let mut cluster = Cluster::server_on(Hosts::new(1 + count));
    for number in 1..=count {
        boot(&mut cluster, number, script);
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

/// Starts a virtual machine on a host. It runs `script`, with its agent's command line in `$AGENT`.
fn boot(cluster: &mut Cluster, number: usize, script: &str) {
    let name = format!("n{number}");
    let (binary, args) = (skiff::binary(), cluster.agent_args(&name).join(" "));
    let script = format!("AGENT='{} {args}'\n{script}", binary.display());
    let mut guest = cluster.hosts().command(number, Path::new("sh"));
    guest.arg("-e").arg(fixture("guest/boot.sh"));
    guest.arg(installed("guest"));
    guest.arg(cluster.file(&format!("{name}.sh"), &script));
    cluster.start_agent(&name, &mut guest);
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
