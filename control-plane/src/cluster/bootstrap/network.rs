//! The initial network objects: the network settings, the `kube-dns` Service, and the `kubernetes` Service for the API
//! servers.
//!
//! No controller manages the latter, because its endpoints are servers, not pods. Instead, the leader periodically
//! syncs the endpoints with the member list. Pure: takes a state and returns writes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_engine::policy::network::{API_SERVICE, CONFIG_NAME, CONFIG_NAMESPACE, Range, Settings};
use skiff_engine::{Draft, Stamper, State, Write};
use skiff_util::dial::host_of;

use crate::cluster::members::Members;

/// Port of the `kubernetes` Service.
const PORT: u16 = 443;
/// Default server port, used if no member has a parsable IPv4 address and port.
const SERVER_PORT: u16 = 6443;
/// The position in the Service range that `kube-dns` has by convention.
const DNS_ADDRESS: u64 = 10;
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label that disables mirroring of these Endpoints to EndpointSlices.
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// The cluster's network settings, if they are stored yet.
pub(crate) fn settings(state: &State) -> Option<Settings> {
    let key = Key::new(Kind::ConfigMap, CONFIG_NAMESPACE, CONFIG_NAME);
    state.get(&key).map(|_| Settings::read(state))
}

/// Writes for the network objects that are missing or out of date.
pub(super) fn writes(
    state: &State,
    given: &Settings,
    members: &Members,
    stamper: &mut Stamper,
) -> Vec<Write> {
    let mut writes = Vec::new();
    let known = settings(state);
    if known.is_none() {
        writes.push(given.config_map(stamper).create());
    }
    let settings = known.as_ref().unwrap_or(given);
    let reached = reached(members, || bridge_address(state, settings));
    let first = reached.keys().next().copied().unwrap_or(SERVER_PORT);
    if state.get(&key(Kind::Service)).is_none() {
        writes.push(service(settings, first, stamper).create());
    }
    writes.extend(dns_service(state, settings, stamper).map(Draft::create));
    writes.extend(slices(state, &reached, first, stamper));
    writes.extend(endpoints(state, &reached, stamper).write());
    writes
}

/// The DNS names and cluster IP at which pods reach the API servers.
pub(crate) fn names(settings: &Settings) -> (Vec<String>, IpAddr) {
    let (namespace, name) = API_SERVICE;
    let short = format!("{name}.{namespace}");
    let dns = vec![
        name.to_owned(),
        format!("{short}.svc"),
        format!("{short}.svc.{}", settings.domain),
        short,
    ];
    (dns, settings.api_address().into())
}

/// The address at which pods reach a server that listens on loopback: the first address of a node's pod CIDR, which
/// belongs to the pod bridge. Any node will do, because all nodes of such a server run on the server's machine. Ready
/// nodes are preferred.
pub(crate) fn bridge_address(state: &State, settings: &Settings) -> Ipv4Addr {
    let nodes = state.list(Kind::Node, None).filter_map(|node| node.node());
    let ranges = nodes
        .filter_map(|node| Some((!node.ready, node.pod_cidr.as_ref()?.parse::<Range>().ok()?)));
    let firsts = ranges
        .filter(|(_, range)| settings.pods.covers(*range))
        .map(|(is_away, range)| (is_away, range.nth(1)));
    firsts.min().map_or(settings.pods.nth(1), |(_, address)| address)
}

fn key(kind: Kind) -> Key {
    Key::new(kind, API_SERVICE.0, API_SERVICE.1)
}

/// The servers' IPv4 addresses as reachable from pods, grouped by port. Servers with host names are skipped.
fn reached(members: &Members, bridge: impl Fn() -> Ipv4Addr) -> BTreeMap<u16, Vec<Ipv4Addr>> {
    let mut found: BTreeMap<u16, Vec<Ipv4Addr>> = BTreeMap::new();
    for member in members.values() {
        let port = member.address.rsplit_once(':').map(|(_, port)| port.parse());
        let (Ok(ip), Some(Ok(port))) = (host_of(&member.address).parse::<Ipv4Addr>(), port) else {
            continue;
        };
        let ip = if ip.is_loopback() { bridge() } else { ip };
        if !ip.is_unspecified() {
            found.entry(port).or_default().push(ip);
        }
    }
    for ips in found.values_mut() {
        ips.sort();
        ips.dedup();
    }
    found
}

fn service(settings: &Settings, port: u16, stamper: &mut Stamper) -> Draft {
    let ports = json!([{"name": "https", "port": PORT, "protocol": "TCP", "targetPort": port}]);
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    new_service(&key(Kind::Service), settings.api_address(), &ports, stamper)
        .with_meta("labels", labels)
}

/// The `kube-dns` Service, if it is missing and an address is free. It has no endpoints: each node's rules send its
/// traffic to that node's DNS server.
fn dns_service(state: &State, settings: &Settings, stamper: &mut Stamper) -> Option<Draft> {
    let key = Key::new(Kind::Service, "kube-system", "kube-dns");
    if state.get(&key).is_some() {
        return None;
    }
    let services = state.list(Kind::Service, None).filter_map(|service| service.service());
    let taken: BTreeSet<&IpAddr> = services.flat_map(|service| &service.cluster_ips).collect();
    let range = settings.services;
    let mut candidates =
        (DNS_ADDRESS..range.len().saturating_sub(1)).map(|number| range.nth(number));
    let address = candidates.find(|address| !taken.contains(&IpAddr::V4(*address)))?;
    let ports = [("dns", "UDP"), ("dns-tcp", "TCP")]
        .map(|(name, protocol)| json!({"name": name, "port": 53, "protocol": protocol, "targetPort": 53}));
    Some(
        new_service(&key, address, &json!(ports), stamper)
            .with_meta("labels", json!({"k8s-app": "kube-dns"})),
    )
}

fn new_service(key: &Key, address: Ipv4Addr, ports: &Value, stamper: &mut Stamper) -> Draft {
    let spec = json!({
        "type": "ClusterIP",
        "clusterIP": address,
        "clusterIPs": [address],
        "ipFamilies": ["IPv4"],
        "ipFamilyPolicy": "SingleStack",
        "internalTrafficPolicy": "Cluster",
        "sessionAffinity": "None",
        "ports": ports,
    });
    Draft::new(Kind::Service, &key.namespace, &key.name, stamper)
        .with("spec", spec)
        .with("status", json!({"loadBalancer": {}}))
}

/// One EndpointSlice for each server port. The slice for the first port exists even if it has no endpoints.
fn slices(
    state: &State,
    reached: &BTreeMap<u16, Vec<Ipv4Addr>>,
    first: u16,
    stamper: &mut Stamper,
) -> Vec<Write> {
    let name = |port: u16| {
        if port == first { API_SERVICE.1.to_owned() } else { format!("{}-{port}", API_SERVICE.1) }
    };
    let mut wanted: BTreeMap<String, (u16, &[Ipv4Addr])> =
        reached.iter().map(|(port, ips)| (name(*port), (*port, ips.as_slice()))).collect();
    wanted.entry(name(first)).or_insert((first, &[]));
    let mut writes = Vec::new();
    for slice in state.list(Kind::EndpointSlice, Some(API_SERVICE.0)) {
        let of = slice.meta().labels.get(SERVICE_NAME);
        if of == Some(API_SERVICE.1) && !wanted.contains_key(slice.key().name.as_ref()) {
            writes.push(Write::remove(slice));
        }
    }
    for (name, (port, ips)) in wanted {
        let key = Key::new(Kind::EndpointSlice, API_SERVICE.0, &name);
        let draft = edit_or_create(state, &key, stamper);
        let ready = json!({"ready": true, "serving": true, "terminating": false});
        let endpoints: Vec<Value> = ips
            .iter()
            .map(|ip| json!({"addresses": [ip.to_string()], "conditions": ready}))
            .collect();
        let draft = draft
            .with_meta("labels", json!({SERVICE_NAME: API_SERVICE.1}))
            .with("addressType", "IPv4".into())
            .with("endpoints", endpoints.into())
            .with("ports", json!([port_of(port)]));
        writes.extend(draft.write());
    }
    writes
}

fn endpoints(
    state: &State,
    reached: &BTreeMap<u16, Vec<Ipv4Addr>>,
    stamper: &mut Stamper,
) -> Draft {
    let mut draft = edit_or_create(state, &key(Kind::Endpoints), stamper);
    let subsets: Vec<Value> = reached
        .iter()
        .map(|(port, ips)| {
            let ips: Vec<Value> = ips.iter().map(|ip| json!({"ip": ip.to_string()})).collect();
            json!({"addresses": ips, "ports": [port_of(*port)]})
        })
        .collect();
    // The EndpointSlices are written directly, so mirroring is not needed.
    draft = draft.with_meta("labels", json!({SKIP_MIRROR: "true"}));
    if let Value::Object(fields) = &mut draft.value {
        if subsets.is_empty() {
            fields.remove("subsets")
        } else {
            fields.insert("subsets".into(), subsets.into())
        };
    }
    draft
}

fn edit_or_create(state: &State, key: &Key, stamper: &mut Stamper) -> Draft {
    let new = || Draft::new(key.kind, &key.namespace, &key.name, stamper);
    state.get(key).map_or_else(new, Draft::of)
}

fn port_of(port: u16) -> Value {
    json!({"name": "https", "port": port, "protocol": "TCP"})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::members::Member;
    use skiff_api::Millis;
    use skiff_engine::Command;

    fn members(addresses: &[&str]) -> Members {
        let member = |(id, address): (u64, &&str)| {
            let member = Member {
                id,
                name: format!("s{id}"),
                address: (*address).to_owned(),
                format: crate::cluster::members::FORMAT,
            };
            (id, member)
        };
        (1..).zip(addresses).map(member).collect()
    }

    /// Applies the bootstrap writes and asserts that a second pass writes nothing. Returns the EndpointSlices as
    /// `name:port address …`.
    fn settle(state: &mut State, addresses: &[&str]) -> Vec<String> {
        let members = members(addresses);
        let mut stamper = Stamper::new(Millis(0), 1);
        let writes = writes(state, &Settings::default(), &members, &mut stamper);
        state.apply(&Command { term: 1, at: Millis(0), writes });
        let second = super::writes(state, &Settings::default(), &members, &mut stamper);
        assert_eq!(second, [], "a second look finds nothing to do");
        let slices = state.list(Kind::EndpointSlice, Some("default"));
        let spelled = slices.map(|slice| {
            let value = slice.to_value();
            Kind::EndpointSlice.schema().conform(&mut value.clone()).unwrap();
            let ips = value["endpoints"]
                .as_array()
                .unwrap()
                .iter()
                .map(|endpoint| format!(" {}", endpoint["addresses"][0].as_str().unwrap()));
            let port = &value["ports"][0]["port"];
            format!("{}:{port}{}", slice.key().name, ips.collect::<String>())
        });
        spelled.collect()
    }

    #[test]
    fn kube_dns_gets_the_tenth_address_or_the_next_free_one() {
        for (taken, expected) in [(9, "10.43.0.10"), (10, "10.43.0.11")] {
            let (key, address) =
                (Key::new(Kind::Service, "d", "old"), Ipv4Addr::new(10, 43, 0, taken));
            let old = new_service(&key, address, &json!([]), &mut Stamper::new(Millis(0), 2));
            let mut state = State::default();
            state.apply(&Command { term: 1, at: Millis(0), writes: vec![old.create()] });
            settle(&mut state, &["10.0.0.1:6443"]);
            let service = state.get(&Key::new(Kind::Service, "kube-system", "kube-dns"));
            assert_eq!(service.unwrap().to_value()["spec"]["clusterIP"], expected);
        }
    }

    #[test]
    fn the_api_service_follows_the_list_of_servers() {
        let mut state = State::default();
        let cases: [(&str, &[&str], &[&str]); 5] = [
            ("alone, on this machine", &["127.0.0.1:6443"], &["kubernetes:6443 10.42.0.1"]),
            (
                "three of them",
                &["10.0.0.3:6443", "10.0.0.1:6443", "10.0.0.2:6443"],
                &["kubernetes:6443 10.0.0.1 10.0.0.2 10.0.0.3"],
            ),
            (
                "one at another port, one by name",
                &["10.0.0.1:6443", "10.0.0.2:7443", "third:6443"],
                &["kubernetes:6443 10.0.0.1", "kubernetes-7443:7443 10.0.0.2"],
            ),
            ("of the other family", &["[fd00::1]:6443"], &["kubernetes:6443"]),
            ("moved", &["10.0.0.1:7000"], &["kubernetes:7000 10.0.0.1"]),
        ];
        for (name, addresses, expected) in cases {
            assert_eq!(settle(&mut state, addresses), expected, "{name}");
        }
        let service = state.get(&key(Kind::Service)).unwrap().to_value();
        Kind::Service.schema().conform(&mut service.clone()).unwrap();
        assert_eq!(service["spec"]["clusterIP"], "10.43.0.1");
        let endpoints = state.get(&key(Kind::Endpoints)).unwrap().to_value();
        Kind::Endpoints.schema().conform(&mut endpoints.clone()).unwrap();
        assert_eq!(endpoints["subsets"][0]["addresses"][0]["ip"], "10.0.0.1");
    }
}
