//! A test topology of network namespaces: a node with pods, a pod of another node, and an external client.
//!
//! ```text
//! a, b, client ── pods0 (10.42.0.1) host (192.0.2.1) ── outside (192.0.2.2), and behind it:
//!                                                       far (10.42.1.2), a pod of another node
//! ```

use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use skiff_api::Revision;
use skiff_network::Catalog;
use skiff_network::rules::{NodeView, Policies, RuleSyncer};
use tokio::sync::watch;

use crate::known::Known;

/// The node's address.
pub(crate) const NODE: &str = "192.0.2.1";
/// The TCP and UDP port on which every fake pod listens.
pub(crate) const PORT: u16 = 8080;
/// Timeout for a response. Every dropped connection attempt takes this long.
const ANSWER_MAX: Duration = Duration::from_millis(800);
/// Timeout for nftables rules to be applied.
const RULES_MAX: Duration = Duration::from_secs(10);
/// The node's pods, each with the last octet of its address.
const PODS: [(&str, u8); 3] = [("a", 2), ("b", 3), ("client", 4)];

/// A fake pod's response: its own name and the client address that it saw.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) server: &'static str,
    pub(crate) client: String,
}

/// The outcome of one client request.
pub(crate) type Answer = Result<Seen, ErrorKind>;

pub(crate) struct World {
    prefix: String,
}

impl World {
    /// Creates the network namespaces, with names that are unique within the test run.
    pub(crate) fn new(name: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let id = std::process::id();
        let world = Self { prefix: format!("rules-{id:x}-{count}-{name}-") };
        world.build();
        world
    }

    fn build(&self) {
        let (host, outside) = (self.namespace("host"), self.namespace("outside"));
        for space in [&host, &outside] {
            ip(&format!("netns add {space}"));
            ip(&format!("-n {space} link set lo up"));
        }
        ip(&format!("-n {host} link add pods0 type bridge"));
        ip(&format!("-n {host} addr add 10.42.0.1/24 dev pods0"));
        ip(&format!("-n {host} link set pods0 up"));
        for (name, _) in PODS {
            self.pod(name);
        }
        ip(&format!("-n {host} link add up0 type veth peer name eth0 netns {outside}"));
        for (space, link, address) in [
            (&host, "up0", "192.0.2.1/24"),
            (&outside, "eth0", "192.0.2.2/24"),
            (&outside, "lo", "10.42.1.2/32"),
        ] {
            ip(&format!("-n {space} addr add {address} dev {link}"));
            ip(&format!("-n {space} link set {link} up"));
        }
        ip(&format!("-n {host} route add default via 192.0.2.2"));
        // Route to this node's pods only on behalf of the other node. A real external client would have no such route.
        ip(&format!("-n {outside} route add 10.42.0.0/24 via 192.0.2.1 src 10.42.1.2"));
        self.within("host", || {
            for name in ["ipv4/ip_forward", "bridge/bridge-nf-call-iptables"] {
                std::fs::write(format!("/proc/sys/net/{name}"), "1").unwrap();
            }
        });
    }

    fn pod(&self, name: &str) {
        let (host, pod) = (self.namespace("host"), self.namespace(name));
        let address = self.address(name);
        ip(&format!("netns add {pod}"));
        ip(&format!("-n {pod} link set lo up"));
        ip(&format!("-n {host} link add v{name} type veth peer name eth0 netns {pod}"));
        ip(&format!("-n {host} link set v{name} master pods0 up"));
        ip(&format!("-n {pod} addr add {address}/24 dev eth0"));
        ip(&format!("-n {pod} link set eth0 up"));
        ip(&format!("-n {pod} route add default via 10.42.0.1"));
    }

    fn namespace(&self, name: &str) -> String {
        let name = if name == "far" { "outside" } else { name };
        format!("{}{name}", self.prefix)
    }

    pub(crate) fn address(&self, name: &str) -> String {
        let pod = PODS.iter().find(|(of, _)| *of == name);
        match (pod, name) {
            (Some((_, number)), _) => format!("10.42.0.{number}"),
            (None, "far") => "10.42.1.2".to_owned(),
            (None, "outside") => "192.0.2.2".to_owned(),
            (None, _) => NODE.to_owned(),
        }
    }

    /// Runs `act` on a thread inside the named network namespace.
    pub(crate) fn within<T: Send>(&self, name: &str, act: impl FnOnce() -> T + Send) -> T {
        let path = format!("/run/netns/{}", self.namespace(name));
        std::thread::scope(|scope| {
            scope
                .spawn(|| {
                    enter(&path);
                    act()
                })
                .join()
                .unwrap()
        })
    }

    /// Runs a program in the named network namespace and returns its output.
    pub(crate) fn run(&self, name: &str, program: &str, arguments: &[&str]) -> String {
        self.within(name, || run(program, arguments))
    }

    /// Runs `ip` in the named network namespace.
    pub(crate) fn ip(&self, name: &str, line: &str) {
        ip(&format!("-n {} {line}", self.namespace(name)));
    }

    /// Starts TCP and UDP servers in the named fake pods. Each replies with its name and the client's address.
    pub(crate) fn serve(&self, names: &[&'static str]) {
        for name in names.iter().copied() {
            let address: SocketAddr = format!("{}:{PORT}", self.address(name)).parse().unwrap();
            let (tcp, udp) = self.within(name, || {
                (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap())
            });
            std::thread::spawn(move || serve_tcp(name, &tcp));
            std::thread::spawn(move || serve_udp(name, &udp));
        }
    }

    /// Opens `times` TCP connections, each from a new source port, and returns their outcomes.
    pub(crate) fn ask(&self, from: &str, to: &str, port: u16, times: usize) -> Vec<Answer> {
        let to: SocketAddr = format!("{to}:{port}").parse().unwrap();
        self.within(from, || (0..times).map(|_| ask(to)).collect())
    }

    /// Sends one UDP request from a new source port and returns the outcome.
    pub(crate) fn ask_udp(&self, from: &str, to: &str, port: u16) -> Answer {
        self.udp(from, to, port).ask()
    }

    /// Creates a UDP client that uses the same source port for all requests.
    pub(crate) fn udp(&self, from: &str, to: &str, port: u16) -> Udp {
        let address = format!("{}:0", self.address(from));
        let socket = self.within(from, || {
            let socket = UdpSocket::bind(address).unwrap();
            socket.set_read_timeout(Some(ANSWER_MAX)).unwrap();
            socket.connect(format!("{to}:{port}")).map(|()| socket).unwrap()
        });
        Udp(socket)
    }

    /// The network configuration that the agent of `node` passes to its rule syncer.
    pub(crate) fn view(&self, node: &str) -> NodeView {
        NodeView {
            table: node.into(),
            name: node.into(),
            bridge: "pods0".into(),
            pod_cidr: "10.42.0.0/24".parse().unwrap(),
            cluster_cidr: "10.42.0.0/16".parse().unwrap(),
            service_cidr: "10.43.0.0/16".parse().unwrap(),
            addresses: vec![NODE.parse().unwrap(), "10.42.0.1".parse().unwrap()],
            same_bridge_masquerade: false,
            external: None,
            edge: None,
        }
    }

    /// Passes changed NetworkPolicies to the rule syncer and waits until the kernel has the new rules.
    pub(crate) fn restrict(&self, syncer: &RunningSyncer, policies: &Policies) {
        let stamp = || self.run("host", "nft", &["list", "set", "ip", "skiff-n1", "stamp"]);
        let before = stamp();
        syncer.policies.send_replace(Arc::new(policies.clone()));
        until("policies in place", || stamp() != before);
    }

    /// Starts the nftables rule syncer for `node`.
    pub(crate) fn keep(&self, node: &str) -> RunningSyncer {
        self.keep_as(self.view(node))
    }

    pub(crate) fn keep_as(&self, node: NodeView) -> RunningSyncer {
        let (catalog, catalog_seen) = watch::channel(Arc::new(Catalog::default()));
        let (policies, policies_seen) = watch::channel(Arc::new(Policies::default()));
        let (applied, applied_seen) = watch::channel(Revision(0));
        let (state, state_seen) = watch::channel(Err("not yet".to_owned()));
        let syncer = RuleSyncer {
            node,
            catalog: catalog_seen,
            policies: policies_seen,
            applied,
            enforced: watch::Sender::new(None),
            state,
        };
        let path = format!("/run/netns/{}", self.namespace("host"));
        std::thread::spawn(move || {
            enter(&path);
            runtime().block_on(syncer.run());
        });
        RunningSyncer { catalog, policies, applied: applied_seen, state: state_seen }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let names = PODS.iter().map(|(name, _)| *name);
        for name in names.chain(["host", "outside"]) {
            let space = self.namespace(name);
            let done = Command::new("ip").args(["netns", "del", &space]).status();
            drop(done);
        }
    }
}

/// A handle to a running rule syncer. Dropping it stops the syncer and leaves the rules in place.
pub(crate) struct RunningSyncer {
    catalog: watch::Sender<Arc<Catalog>>,
    pub(crate) policies: watch::Sender<Arc<Policies>>,
    pub(crate) applied: watch::Receiver<Revision>,
    pub(crate) state: watch::Receiver<Result<(), String>>,
}

impl RunningSyncer {
    /// Passes the Service catalog to the rule syncer without waiting.
    pub(crate) fn tell(&self, known: &Known) {
        self.catalog.send_replace(Arc::new(known.catalog.clone()));
    }

    /// Passes the Service catalog to the rule syncer and waits until the rules are applied.
    pub(crate) fn show(&self, known: &Known) {
        let revision = known.catalog.revision;
        self.tell(known);
        let mut applied = self.applied.clone();
        wait(async move { applied.wait_for(|now| *now == revision).await.map(drop) });
    }
}

/// Blocks until the future succeeds. Panics on an error or after `RULES_MAX`.
pub(crate) fn wait<E: std::fmt::Debug>(fact: impl Future<Output = Result<(), E>>) {
    let limited = async { tokio::time::timeout(RULES_MAX, fact).await };
    runtime().block_on(limited).expect("in time").expect("still there");
}

/// Polls until `look` returns true. Panics after `RULES_MAX`.
pub(crate) fn until(fact: &str, mut look: impl FnMut() -> bool) {
    let looking = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(20));
        while !look() {
            ticks.tick().await;
        }
        Ok::<(), String>(())
    };
    let limited = async { tokio::time::timeout(RULES_MAX, looking).await };
    runtime().block_on(limited).expect(fact).unwrap();
}

/// Runs a future to completion and returns its output.
pub(crate) fn run_to_end<T>(work: impl Future<Output = T>) -> T {
    runtime().block_on(work)
}

fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

/// A UDP client with a fixed source port.
pub(crate) struct Udp(UdpSocket);

impl Udp {
    pub(crate) fn ask(&self) -> Answer {
        let mut buffer = [0; 64];
        self.0.send(b"?").map_err(|error| error.kind())?;
        let length = self.0.recv(&mut buffer).map_err(|error| error.kind())?;
        Ok(seen(&String::from_utf8_lossy(&buffer[..length])))
    }
}

fn serve_tcp(name: &str, listener: &TcpListener) {
    while let Ok((mut stream, client)) = listener.accept() {
        drop(write!(stream, "{name} {}", client.ip()));
    }
}

fn serve_udp(name: &str, socket: &UdpSocket) {
    let mut buffer = [0; 64];
    while let Ok((_, client)) = socket.recv_from(&mut buffer) {
        drop(socket.send_to(format!("{name} {}", client.ip()).as_bytes(), client));
    }
}

fn ask(to: SocketAddr) -> Answer {
    let kind = |error: std::io::Error| error.kind();
    let mut stream = TcpStream::connect_timeout(&to, ANSWER_MAX).map_err(kind)?;
    stream.set_read_timeout(Some(ANSWER_MAX)).map_err(kind)?;
    let mut text = String::new();
    stream.read_to_string(&mut text).map_err(kind)?;
    Ok(seen(&text))
}

fn seen(text: &str) -> Seen {
    let (server, client) = text.split_once(' ').unwrap();
    let server = ["a", "b", "client", "far", "outside"].into_iter().find(|name| *name == server);
    Seen { server: server.unwrap(), client: client.to_owned() }
}

fn enter(path: &str) {
    let space = File::open(path).unwrap();
    move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

fn ip(arguments: &str) {
    let arguments: Vec<&str> = arguments.split(' ').collect();
    run("ip", &arguments);
}

fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}
