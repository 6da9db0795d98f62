//! Tests of the node's DNS server as pods use it: Service records, forwarding to upstream servers, and staying up when
//! the agent dies.

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, PODS_MAX, UP_MAX, text};
use skiff_tests::given::{self, FOREVER};
use skiff_tests::skiff::run;
use skiff_tests::wait;

const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";

/// An address without a DNS server.
const NOBODY: Ipv4Addr = Ipv4Addr::new(127, 53, 8, 1);

/// The address that the upstream DNS server returns for every name.
const OUTSIDE: [u8; 4] = [192, 0, 2, 80];

/// Timeout for a change to appear in DNS. The only delay is the watch, because `dig` does not cache.
const SEEN_MAX: Duration = Duration::from_secs(60);

#[test]
fn pods_resolve_services_each_other_and_external_names() {
    let fixture = Fixture::new();
    fixture.create_services();
    let pod = fixture.cluster.wait_for_pods("default", "app=web", 1).remove(0);
    let ip = text(&pod["status"]["podIP"]);
    let cart = fixture.address_of("cart");
    let dashed = ip.replace('.', "-");
    let name = |below: &str| format!("{below}.default.svc.cluster.local");
    fixture.until(&format!("{} A", name("head")), &ip);
    let web = format!("0 100 8080 {}.", name("web-0.head"));
    let reversed = |ip: &str| {
        let parts: Vec<&str> = ip.rsplit('.').collect();
        format!("{}.in-addr.arpa PTR", parts.join("."))
    };
    for (question, expected) in [
        (format!("{} A", name("cart")), &*cart),
        (format!("{} AAAA", name("cart")), ""),
        (format!("{} A", name("web-0.head")), &ip),
        (format!("{} A", name(&format!("{dashed}.head"))), &ip),
        (format!("{} SRV", name("_web._tcp.head")), &web),
        (reversed(&cart), &format!("{}.", name("cart"))),
        (format!("{dashed}.default.pod.cluster.local A"), &ip),
        (format!("{} A", name("far")), "elsewhere.example.\n192.0.2.80"),
        ("somebody.example A".to_owned(), "192.0.2.80"),
        (format!("{} A", name("somebody.example")), ""),
    ] {
        assert_eq!(fixture.dig(&question), expected, "{question}");
    }
    let status = |question: &str| fixture.status(question);
    assert_eq!(status(&format!("{} A", name("absent"))), "NXDOMAIN");
    assert_eq!(status(&format!("{} AAAA", name("cart"))), "NOERROR");
    let by_tcp = format!("{} A +tcp", name("cart"));
    assert_eq!(fixture.dig(&by_tcp), cart, "by TCP");

    let container = fixture.cluster.containers_of(&pod).remove(0);
    let inside = |words: &[&str]| {
        let mut args = vec!["exec", &*container, "/bin/busybox"];
        args.extend(words);
        fixture.cluster.docker.invoke(&args)
    };
    let file = inside(&["cat", "/etc/resolv.conf"]).ok();
    assert_eq!(
        file,
        format!(
            "search default.svc.cluster.local svc.cluster.local cluster.local corp.example\n\
             nameserver {}\noptions ndots:5\n",
            fixture.resolver
        )
    );
    for (name, address) in [
        ("cart", &*cart),
        ("cart.default", &cart),
        ("head", &ip),
        ("somebody.example", "192.0.2.80"),
    ] {
        // Use `ping` to exercise the resolver library's search list. It prints the resolved address before it waits
        // for a reply.
        let said = inside(&["ping", "-c", "1", "-W", "1", name]);
        assert!(said.out.contains(address), "{name}: {said:?}");
    }
    let env = inside(&["env"]).ok();
    for line in [
        format!("CART_SERVICE_HOST={cart}"),
        "CART_SERVICE_PORT_HTTP=80".to_owned(),
        format!("CART_PORT_80_TCP=tcp://{cart}:80"),
        "KUBERNETES_SERVICE_PORT=443".to_owned(),
    ] {
        assert!(env.lines().any(|found| found == line), "{line}: {env}");
    }
}

#[test]
fn names_outlive_the_agent_and_servers_upstream() {
    let mut fixture = Fixture::new();
    fixture.create_services();
    let cart = fixture.address_of("cart");
    let question = "cart.default.svc.cluster.local A";
    fixture.until(question, &cart);
    let before = fixture.pid();

    let agent = fixture.agent.clone();
    fixture.cluster.agent(&agent).kill();
    assert_eq!(fixture.dig(question), cart, "the agent is gone");
    fixture.cluster.api().create(SERVICES, &service("late", json!({})));
    let late = fixture.address_of("late");
    fixture.add_agent();
    fixture.until("late.default.svc.cluster.local A", &late);
    assert_eq!(fixture.dig(question), cart);
    assert_eq!(fixture.pid(), before, "the new agent has adopted it");

    let gone = Call::delete(&format!("{SERVICES}/late"));
    let said = fixture.cluster.api().send(&gone);
    assert_eq!(said.status, 200, "{}", said.text());
    fixture.until("late.default.svc.cluster.local A", "");

    fs::write(&fixture.file, format!("nameserver {NOBODY}\n")).expect("change resolv.conf");
    wait::until("nobody is asked", SEEN_MAX, || {
        let began = Instant::now();
        let seen = fixture.status(&format!("n{}.example A", began.elapsed().subsec_nanos()));
        if seen == "SERVFAIL" { Ok(()) } else { Err(seen) }
    });
    assert_eq!(fixture.dig(question), cart, "and names of the cluster go on");
}

/// A one-node cluster that uses the test's upstream DNS server.
struct Fixture {
    cluster: Cluster,
    agent: String,
    resolver: String,
    file: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let upstream = serve_upstream();
        let cluster = Cluster::server();
        cluster.docker.busybox_image(given::BUSYBOX);
        let file = cluster.temp_dir().join("resolv.conf");
        let said = format!("search corp.example\nnameserver {upstream}\n");
        fs::write(&file, said).expect("write resolv.conf");
        let mut fixture =
            Self { agent: format!("{}-1", cluster.prefix), cluster, resolver: String::new(), file };
        fixture.add_agent();
        fixture.cluster.wait_for_nodes(1);
        let node = format!("/api/v1/nodes/{}", fixture.agent);
        let range = wait::until("the node has a range", UP_MAX, || {
            let range = text(&fixture.cluster.api().get(&node)["spec"]["podCIDR"]);
            range.strip_suffix(".0/24").map(str::to_owned).ok_or(range)
        });
        fixture.resolver = format!("{range}.1");
        fixture
    }

    fn add_agent(&mut self) {
        let file = self.file.display().to_string();
        let agent = self.agent.clone();
        self.cluster.add_agent_with(&agent, &["--resolv-conf", &file]);
    }

    fn create_services(&self) {
        let api = self.cluster.api();
        api.create(SERVICES, &service("cart", json!({})));
        let head = json!({"clusterIP": "None", "ports": [{"name": "web", "port": 8080}]});
        api.create(SERVICES, &service("head", head));
        let far = json!({"type": "ExternalName", "externalName": "elsewhere.example",
            "selector": null, "ports": null});
        api.create(SERVICES, &service("far", far));
        let mut pod = given::pod("web", FOREVER);
        pod["spec"]["hostname"] = json!("web-0");
        pod["spec"]["subdomain"] = json!("head");
        api.create(PODS, &pod);
    }

    fn address_of(&self, service: &str) -> String {
        let found = self.cluster.api().get(&format!("{SERVICES}/{service}"));
        text(&found["spec"]["clusterIP"])
    }

    fn pid(&self) -> String {
        let path = self.cluster.temp_dir().join(&self.agent).join("dns/pid");
        fs::read_to_string(path).expect("the resolver's pid")
    }

    fn ask(&self, question: &str, more: &[&str]) -> String {
        let mut dig = Command::new("dig");
        dig.arg(format!("@{}", self.resolver)).args(["+time=8", "+tries=1"]);
        let said = run(dig.args(question.split(' ')).args(more));
        said.out.trim().to_owned()
    }

    /// Runs `dig +short` and returns the record data, one line per record.
    fn dig(&self, question: &str) -> String {
        self.ask(question, &["+short"])
    }

    /// Runs `dig` and returns the DNS response code.
    fn status(&self, question: &str) -> String {
        let out = self.ask(question, &[]);
        let after = out.split("status: ").nth(1).unwrap_or_default();
        after.split(',').next().unwrap_or_default().to_owned()
    }

    fn until(&self, question: &str, expected: &str) {
        wait::until(&format!("{question} is {expected:?}"), PODS_MAX, || {
            let seen = self.dig(question);
            if seen == expected { Ok(()) } else { Err(seen) }
        });
    }
}

fn service(name: &str, more: Value) -> Value {
    let mut spec = json!({"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80}]});
    for (key, value) in more.as_object().into_iter().flatten() {
        spec[key] = value.clone();
    }
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

/// Starts an upstream DNS server, which gives the same response to every query, and returns its address.
fn serve_upstream() -> std::net::IpAddr {
    let bind = |last| UdpSocket::bind((Ipv4Addr::new(127, 53, 7, last), 53)).ok();
    let socket = (1..=u8::MAX).find_map(bind).expect("a free address");
    let address = socket.local_addr().expect("an address").ip();
    std::thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok((count, from)) = socket.recv_from(&mut packet) {
            if let Some(answer) = answer(&packet[..count]) {
                socket.send_to(&answer, from).expect("answer");
            }
        }
    });
    address
}

/// Builds a DNS response from the query's question and one A record. Other sections of the query are dropped.
fn answer(packet: &[u8]) -> Option<Vec<u8>> {
    let name = packet.get(12..)?.iter().position(|byte| *byte == 0)?;
    let question = packet.get(12..12 + name + 5)?;
    let mut answer = packet.get(..2)?.to_vec();
    answer.extend([0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0]);
    answer.extend(question);
    answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4]);
    answer.extend(OUTSIDE);
    Some(answer)
}

mod full {
    use super::*;

    #[test]
    fn a_frozen_dns_server_is_replaced_and_leaves_no_zombie() {
        let fixture = Fixture::new();
        let cart = service("cart", json!({}));
        fixture.cluster.api().create(SERVICES, &cart);
        let address = fixture.address_of("cart");
        let question = "cart.default.svc.cluster.local A";
        fixture.until(question, &address);

        let pid = fixture.pid().trim().parse().unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), Signal::STOP).unwrap();
        wait::until("the frozen process is gone", PODS_MAX, || {
            fs::read_to_string(format!("/proc/{pid}/stat")).map_or(Ok(()), Err)
        });
        fixture.until(question, &address);
    }
}
