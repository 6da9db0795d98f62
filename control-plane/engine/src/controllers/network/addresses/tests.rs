//! Tests of the address controller, on three nodes `n1` to `n3` at 192.0.2.1 to 192.0.2.3.

use skiff_api::json::items;
use skiff_api::json::text;
use std::time::Duration;

use skiff_api::address::POOL;
use skiff_api::{BACK_WITHIN, Key};

use super::*;
use crate::controllers::world::World;

struct Site {
    world: World,
    seen: Observations,
}

impl Site {
    fn new() -> Self {
        let mut site = Self { world: World::new(1), seen: Observations::default() };
        site.world.put(
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system"}}),
        );
        for number in 1..=3 {
            site.node(number, json!({}));
            let report = Report {
                is_supported: true,
                subnets: vec![(Ipv4Addr::new(192, 0, 2, number), 24)],
                ..Report::default()
            };
            site.seen.reports.insert(format!("n{number}"), report);
        }
        site
    }

    fn node(&mut self, number: u8, mut metadata: Value) {
        metadata["name"] = format!("n{number}").into();
        let address = json!({"type": "InternalIP", "address": format!("192.0.2.{number}")});
        self.world.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata,
            "status": {"addresses": [address]}}));
    }

    fn server(&mut self, number: u8) {
        self.seen.servers.push(ServerHost {
            name: format!("s{number}"),
            address: Some(Ipv4Addr::new(192, 0, 2, number)),
            port: 6443,
            is_up: true,
        });
    }

    fn config(&mut self, name: &str, data: Value) {
        self.world.put(json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "namespace": "kube-system"}, "data": data}));
    }

    /// Creates or changes a Service, and keeps its status.
    fn service(&mut self, name: &str, ports: &[u16], more: Value) {
        self.world.wait(1);
        let old = self.world.state.get(&Key::new(Kind::Service, "d", name));
        let new = || json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "d"}});
        let mut service = old.map_or_else(new, Object::to_value);
        let ports: Vec<_> =
            ports.iter().map(|port| json!({"port": port, "protocol": "TCP"})).collect();
        service["spec"] = json!({"type": "LoadBalancer", "ports": ports});
        for (field, value) in more.as_object().unwrap() {
            match field.as_str() {
                name if name.contains('/') => {
                    service["metadata"]["annotations"][name] = value.clone()
                }
                _ => service["spec"][field] = value.clone(),
            }
        }
        self.world.put(service);
    }

    fn endpoint(&mut self, service: &str, node: &str) {
        self.world.put(json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": service, "namespace": "d", "labels": {SERVICE_NAME: service}},
            "endpoints": [{"addresses": ["10.42.0.2"], "nodeName": node}]}));
    }

    fn report(&mut self, node: &str) -> &mut Report {
        self.seen.reports.get_mut(node).unwrap()
    }

    fn silence(&mut self, node: &str, seconds: u64) {
        let ages = &mut self.seen.heartbeats.without_heartbeat;
        ages.insert(node.to_owned(), Duration::from_secs(seconds));
    }

    /// Runs the controller until it writes nothing. Returns the Services' addresses and the holders, by last octet.
    fn settle(&mut self) -> String {
        for pass in 0.. {
            let mut stamper = self.world.stamper();
            let (writes, _) = reconcile(&self.world.state, &self.seen, &mut stamper);
            if writes.is_empty() {
                break;
            }
            assert!(pass < 3, "{writes:?}");
            self.world.apply(writes);
        }
        let mut words = Vec::new();
        for service in self.world.list(Kind::Service) {
            let value = service.to_value();
            let entries = items(&value, "/status/loadBalancer/ingress").iter().map(|entry| {
                let ports = items(entry, "/ports").iter().map(|port| format!(":{}", port["port"]));
                text(entry, "/ip").to_owned() + &ports.collect::<String>()
            });
            words.push(format!("{}={}", service.key().name, entries.collect::<Vec<_>>().join(",")));
        }
        let held = holders(&self.world.state).into_iter();
        words.extend(held.map(|(address, node)| format!("{address}@{node}")));
        words.join(" ").replace("192.0.2.", "")
    }

    fn has_event(&self, reason: &str, words: &str) -> bool {
        let messages = self.world.event_messages(reason);
        messages.iter().any(|message| message.contains(words))
    }
}

#[test]
fn a_service_is_served_on_the_nodes_that_can() {
    let mut site = Site::new();
    site.service("a", &[80], json!({}));
    site.service("other", &[81], json!({"loadBalancerClass": "example.com/lb"}));
    assert_eq!(site.settle(), "a=1:80,2:80,3:80 other=");
    site.report("n1").gateway_ports.insert(80);
    site.silence("n2", 3);
    assert_eq!(site.settle(), "a=3:80 other=");
    assert!(site.has_event("PortConflict", "80/TCP is used by Skiff's gateway on n1"));
    site.silence("n2", 0);
    site.seen.reports.clear();
    assert_eq!(site.settle(), "a=3:80 other=", "a new leader changes nothing");
    site.service("a", &[80], json!({"type": "ClusterIP"}));
    assert_eq!(site.settle(), "a= other=");
}

#[test]
fn a_port_that_is_in_use_is_not_taken() {
    let cases = [
        (22, "reserved for SSH"),
        (6443, "reserved for Skiff's API"),
        (2222, "used by another program on n1, n2, n3"),
        (80, "used by the Service d/b"),
    ];
    for (port, words) in cases {
        let mut site = Site::new();
        site.server(1);
        for node in ["n1", "n2", "n3"] {
            site.report(node).tcp_ports.insert(2222);
        }
        site.service("a", &[70], json!({}));
        site.service("b", &[80], json!({}));
        let before = site.settle();
        site.service("a", &[70, port], json!({}));
        assert_eq!(site.settle(), before, "{port}: an older Service keeps only its own port");
        assert!(site.has_event("PortConflict", words), "{port}");
        site.service("c", &[90, port], json!({}));
        assert_eq!(site.settle(), before + " c=", "{port}: a new Service waits");
    }
}

#[test]
fn a_local_service_follows_its_endpoints() {
    let mut site = Site::new();
    site.config(floating::POOLS, json!({"edge": "192.0.2.50"}));
    let local = json!({"externalTrafficPolicy": "Local"});
    site.service("a", &[80], local);
    site.service("b", &[80], json!({"externalTrafficPolicy": "Local", POOL: "edge"}));
    assert_eq!(site.settle(), "a= b=50 50@n1");
    for (node, expected) in [("n3", "a=3:80 b=50 50@n3"), ("n2", "a=2:80 b=50 50@n2")] {
        site.endpoint("a", node);
        site.endpoint("b", node);
        assert_eq!(site.settle(), expected);
    }
}

#[test]
fn pool_addresses_are_given_once() {
    let mut site = Site::new();
    site.config(floating::POOLS, json!({"default": "192.0.2.3-192.0.2.6"}));
    site.config(floating::VIRTUAL_IP, json!({"address": "192.0.2.4"}));
    site.server(3);
    site.service("a", &[80], json!({}));
    site.service("b", &[80], json!({"loadBalancerIP": "192.0.2.5"}));
    let given = "a=6 b=5 c= 4@n3 5@n1 6@n2";
    let refusals = [
        (json!({}), "has no free address"),
        (json!({"loadBalancerIP": "192.0.2.6"}), "192.0.2.6 is in use"),
        (json!({"loadBalancerIP": "192.0.2.3"}), "192.0.2.3 is in use"),
        (json!({"loadBalancerIP": "192.0.2.9"}), "not in any address pool"),
        (json!({"loadBalancerIP": "here"}), "not an IPv4 address"),
        (json!({POOL: "typo"}), "does not exist"),
    ];
    for (more, words) in refusals {
        site.service("c", &[80], more);
        assert_eq!(site.settle(), given, "{words}");
        assert!(site.has_event("AllocationFailed", words), "{words}");
    }
    site.service("c", &[80], json!({POOL: "default"}));
    site.service("a", &[80], json!({POOL: "nodes"}));
    assert_eq!(site.settle(), "a=1:80,2:80,3:80 b=5 c=6 4@n3 5@n1 6@n2");
}

#[test]
fn sites_are_at_the_virtual_ip_only_if_its_holder_is_a_gateway() {
    let mut site = Site::new();
    site.config(floating::VIRTUAL_IP, json!({"address": "192.0.2.100"}));
    site.server(2);
    assert_eq!(site.settle(), "100@n2");
    assert_eq!(virtual_ip_of_gateways(&site.world.state), None);
    site.node(2, json!({"labels": {skiff_api::gateway::APPROVED: "true"}}));
    assert_eq!(virtual_ip_of_gateways(&site.world.state), Some([192, 0, 2, 100].into()));
}

#[test]
fn the_virtual_ip_moves_only_when_it_must() {
    let mut site = Site::new();
    site.config(floating::VIRTUAL_IP, json!({"address": "192.0.2.100"}));
    assert_eq!(site.settle(), "");
    assert!(site.has_event("NoNodeForAddress", "No node on a server's machine"));
    site.server(2);
    site.server(3);
    assert_eq!(site.settle(), "100@n2");
    type Case = (&'static str, fn(&mut Site), &'static str);
    let steps: [Case; 9] = [
        ("a late heartbeat", |site| site.silence("n2", 2), "n2"),
        ("the holder is unreachable", |site| site.silence("n2", 3), "n3"),
        ("no alternative", |site| site.silence("n3", 3), "n3"),
        ("both return", |site| site.seen.heartbeats = Heartbeats::default(), "n3"),
        ("its server is down", |site| site.seen.servers[1].is_up = false, "n2"),
        ("that server returns", |site| site.seen.servers[1].is_up = true, "n2"),
        (
            "its agent restarts",
            |site| {
                site.node(2, json!({"annotations": {BACK_WITHIN: "300s"}}));
                site.silence("n2", 14);
            },
            "n2",
        ),
        ("the agent stays away", |site| site.silence("n2", 15), "n3"),
        (
            "its host shuts down",
            |site| {
                site.node(2, json!({}));
                site.silence("n2", 0);
                site.node(3, json!({"annotations": {BACK_WITHIN: "0s"}}));
            },
            "n2",
        ),
    ];
    for (name, step, holder) in steps {
        step(&mut site);
        assert_eq!(site.settle(), format!("100@{holder}"), "{name}");
    }
}

#[test]
fn a_problem_lasts_as_long_as_its_cause() {
    let mut site = Site::new();
    for (port, expected) in [(22, 1), (80, 0)] {
        site.service("a", &[port], json!({}));
        site.settle();
        let mut stamper = site.world.stamper();
        let (_, problems) = reconcile(&site.world.state, &site.seen, &mut stamper);
        assert_eq!(problems.len(), expected, "{problems:?}");
        assert!(site.has_event("PortConflict", "SSH"));
    }
}

#[test]
fn the_record_stays_until_no_node_holds_an_address() {
    let mut site = Site::new();
    site.config(HOLDERS, json!({"192.0.2.100": "n1"}));
    site.report("n1").addresses.insert(Ipv4Addr::new(192, 0, 2, 100), None);
    assert_eq!(site.settle(), "");
    assert!(is_in_use(&site.world.state));
    site.report("n1").addresses.clear();
    site.settle();
    assert!(!is_in_use(&site.world.state));
}

#[test]
fn annotations_of_other_load_balancers_never_open_the_nodes() {
    let internal = "service.beta.kubernetes.io/aws-load-balancer-internal";
    let cases = [
        ("metallb.io/loadBalancerIPs", "2001:db8::1, 192.0.2.51", "a=51 51@n1"),
        ("projectcalico.org/loadBalancerIPs", r#"["192.0.2.51"]"#, "a=51 51@n1"),
        ("metallb.universe.tf/address-pool", "p", "a=50 50@n1"),
        ("metallb.io/address-pool", "missing", "a="),
        ("lbipam.cilium.io/ips", "2001:db8::1", "a="),
        ("kube-vip.io/loadbalancerIPs", "192.0.2.99", "a="),
        ("networking.gke.io/load-balancer-type", "Internal", "a="),
        (internal, "true", "a="),
        (internal, "false", "a=1:80,2:80,3:80"),
        ("load-balancer.hetzner.cloud/use-private-ip", "true", "a=1:80,2:80,3:80"),
    ];
    for (name, value, expected) in cases {
        let mut site = Site::new();
        site.config(floating::POOLS, json!({"p": "192.0.2.50-192.0.2.51"}));
        site.service("a", &[80], json!({name: value}));
        assert_eq!(site.settle(), expected, "{name}");
        assert_eq!(site.has_event("AllocationFailed", name), expected == "a=", "{name}");
        site.service("a", &[80], json!({POOL: "nodes"}));
        assert_eq!(site.settle(), "a=1:80,2:80,3:80", "{name}");
    }
}

#[test]
fn an_upgrade_takes_no_address_from_a_service() {
    let mut site = Site::new();
    site.config(crate::policy::network::CONFIG_NAME, json!({}));
    site.service("a", &[80], json!({}));
    let before = site.settle();
    for (name, port) in [("a", 80), ("new", 81)] {
        site.service(name, &[port], json!({"metallb.io/address-pool": "p"}));
    }
    assert_eq!(site.settle(), before + " new=");
    assert!(site.has_event("AnnotationIgnored", "skiff annotate"));
}

#[test]
fn an_address_leaves_a_silent_link_unless_all_are_silent() {
    let mut site = Site::new();
    site.config("skiff-address-pools", json!({"default": "192.0.2.50"}));
    site.service("a", &[80], json!({}));
    assert_eq!(site.settle(), "a=50 50@n1");
    for (number, expected) in [(1, "a=50 50@n2"), (3, "a=50 50@n2"), (2, "a=50 50@n2")] {
        site.seen.silent.insert(format!("n{number}"), [Ipv4Addr::new(192, 0, 2, number)].into());
        assert_eq!(site.settle(), expected);
    }
    site.silence("n3", 10);
    assert_eq!(witnesses(&site.world.state, &site.seen).len(), 2);
}

#[test]
fn a_service_shows_the_external_addresses_that_are_not_shared() {
    let mut site = Site::new();
    for (number, external) in [(1, "192.0.2.71"), (2, "192.0.2.72"), (3, "192.0.2.72")] {
        let addresses = json!([{"type": "InternalIP", "address": format!("192.0.2.{number}")}, {"type": "ExternalIP", "address": external}]);
        site.world.put(
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("n{number}")},
            "status": {"addresses": addresses}}),
        );
    }
    site.service("a", &[80], json!({}));
    assert_eq!(site.settle(), "a=2:80,3:80,71:80");
}
