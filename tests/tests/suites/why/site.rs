//! The cluster that the cases share: a server with a gateway, and three agents on this machine's Docker.
//! Its DNS queries and requests never leave the machine.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;

use skiff_tests::api::{Api, Identity};
use skiff_tests::clients::{fixture, installed};
use skiff_tests::cluster::{Cluster, free_address, text};
use skiff_tests::docker::DockerCli;
use skiff_tests::given;
use skiff_tests::skiff::run;

use super::objects::HTTPD;

/// How often a URL is requested between two questions.
const REQUESTS: usize = 8;
/// The image of real programs. Docker keeps it between runs, so remove it after a change to `tests/clients/programs/`.
pub(super) const PROGRAMS: &str = "skiff-test-programs:1";

/// What the threads of the cases know about the cluster.
pub(super) struct Site {
    pub kubeconfig: PathBuf,
    directory: PathBuf,
    http: String,
    https: String,
    spare: String,
    cpu: String,
}

impl Site {
    pub(super) fn start() -> (Cluster, Self) {
        Self::with_nodes(&[("main", "work"), ("second", "work"), ("spare", "reserve")])
    }

    /// Starts a node for each role and pool. That with the role `spare` is cordoned.
    pub(super) fn with_nodes(nodes: &[(&str, &str)]) -> (Cluster, Self) {
        let http = free_address();
        let https = free_address();
        let mut cluster = Cluster::server_with(&[&format!("--gateway={http},{https}")]);
        cluster.docker.busybox_image(given::BUSYBOX);
        // An image that the nodes have, and that cannot be pulled.
        cluster.docker.busybox_image("127.0.0.1:1/loaded:1");
        let resolv_conf = cluster.file("resolv.conf", &format!("nameserver {}\n", upstream_dns()));
        for (role, pool) in nodes {
            cluster.add_agent_with(
                &format!("{}-{role}", cluster.prefix),
                &[
                    &format!("--label=role={role}"),
                    &format!("--label=pool={pool}"),
                    &format!("--resolv-conf={resolv_conf}"),
                ],
            );
        }
        cluster.wait_for_nodes(nodes.len());
        let spare = format!("{}-spare", cluster.prefix);
        cluster.skiff(&format!("cordon {spare}")).ok();
        let node = cluster.api().get(&format!("/api/v1/nodes/{spare}"));
        let site = Self {
            kubeconfig: cluster.kubeconfig(),
            directory: cluster.temp_dir().to_owned(),
            http,
            https,
            spare,
            cpu: text(&node["status"]["allocatable"]["cpu"]),
        };
        (cluster, site)
    }

    /// Replaces the placeholders in the JSON text of one case.
    pub(super) fn fill(&self, case: &str) -> String {
        const PORT: &str = "\"FREE_PORT\"";
        let filled = case
            .replace("BUSYBOX", given::BUSYBOX)
            .replace("HTTPD", HTTPD)
            .replace("SPARE", &self.spare)
            .replace("ALL_CPU", &self.cpu)
            .replace("TEMP_DIR", &self.directory.display().to_string());
        if filled.contains(PORT) { filled.replace(PORT, &free_port().to_string()) } else { filled }
    }

    pub(super) fn api(&self) -> Api {
        Api::new(Identity::of(&self.kubeconfig))
    }

    /// Writes a temporary file.
    pub(super) fn file(&self, name: &str, content: &str) -> PathBuf {
        let path = self.directory.join(name);
        std::fs::write(&path, content).expect("write a file");
        path
    }

    /// A new directory for a project.
    pub(super) fn project_dir(&self, name: &str) -> PathBuf {
        let path = self.directory.join(name);
        std::fs::create_dir(&path).expect("create a directory");
        path
    }

    /// Requests a URL once, as a patient visitor, and returns the status and the time.
    pub(super) fn visit(&self, url: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-s", "-m", "15", "--noproxy", "*", "-o", "/dev/null"]);
        curl.args(["-w", "%{http_code} in %{time_total} s"]);
        run(curl.args(["--connect-to", &format!("::{}", self.http), url])).out
    }

    /// Requests a URL through the gateway, trusting `certificates`, and describes the last response.
    pub(super) fn request(&self, case: &str, url: &str, certificates: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-s", "-m", "5", "--fail-early", "--noproxy", "*"]);
        curl.args(["-w", "\n%{http_code} %{errormsg}"]);
        if url.starts_with("https:") {
            let trusted = self.file(&format!("{case}.pem"), certificates);
            curl.arg("--cacert").arg(trusted);
            curl.args(["--connect-to", &format!("::{}", self.https)]);
        } else {
            curl.args(["--connect-to", &format!("::{}", self.http)]);
        }
        let said = run(curl.args([url; REQUESTS])).out;
        format!("GET {url}: {}\n", said.lines().last().unwrap_or_default())
    }
}

/// Creates the image [`PROGRAMS`], unless Docker has it.
pub(super) fn import_programs(docker: &DockerCli) {
    if docker.invoke(&["image", "inspect", PROGRAMS]).code != 0 {
        let mut import = Command::new(fixture("programs/import.sh"));
        import.envs(docker.host.iter().map(|host| ("DOCKER_HOST", host)));
        run(import.arg(installed("programs")).arg(PROGRAMS)).ok();
    }
}

fn free_port() -> u16 {
    let address: SocketAddr = free_address().parse().expect("an address");
    address.port()
}

/// Starts a DNS server that knows no name. It must use port 53, so a reserved port makes its loopback address unique.
fn upstream_dns() -> Ipv4Addr {
    const RESPONSE: u8 = 0x80;
    const RECURSIVE_NXDOMAIN: u8 = 0x83;
    let [high, low] = free_port().to_be_bytes();
    let address = Ipv4Addr::new(127, 53, high, low);
    let socket = UdpSocket::bind((address, 53)).expect("bind the upstream DNS server");
    std::thread::spawn(move || {
        let mut packet = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            packet[2] |= RESPONSE;
            packet[3] = RECURSIVE_NXDOMAIN;
            socket.send_to(&packet[..length], client).unwrap_or_default();
        }
    });
    address
}
