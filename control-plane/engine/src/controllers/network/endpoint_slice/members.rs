//! Selects the pods behind a Service and resolves their ports. Pods that resolve a named port to different numbers go
//! into different groups.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};
use skiff_api::{Kind, Object, Phase, PodView, ServiceView};
use skiff_objects::{
    AnyObject as _, EndpointAddress, EndpointPort, Parse as _, Pod, Service, ServicePort,
    ServiceSpec,
};

use super::project;
use crate::object::condition::SUSPECTED;
use crate::policy::network::replica_count;
use crate::state::State;

/// A port of an EndpointSlice or Endpoints object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    /// The name of the Service port.
    pub(crate) name: String,
    /// The target port number on the pods.
    pub(crate) number: u16,
    pub(crate) protocol: String,
    pub(crate) app_protocol: Option<String>,
}

impl Port {
    /// The port's JSON, which is the same in EndpointSlices and Endpoints.
    pub(crate) fn wire(&self) -> Value {
        let mut wire = json!({"name": self.name, "port": self.number, "protocol": self.protocol});
        if let Some(word) = &self.app_protocol {
            EndpointPort::of_mut(&mut wire).set_app_protocol(word.as_str());
        }
        wire
    }

    /// Parses the ports of an EndpointSlice or of an Endpoints subset.
    pub(crate) fn all(wire: &Value) -> Vec<Self> {
        let ports = wire.as_array().into_iter().flatten();
        ports
            .map(|port| Self {
                name: EndpointPort::of(port).name().to_owned(),
                number: u16::try_from(EndpointPort::of(port).port_json().as_u64().unwrap_or(0))
                    .unwrap_or(0),
                protocol: EndpointPort::of(port).protocol_opt().unwrap_or("TCP").to_owned(),
                app_protocol: EndpointPort::of(port).app_protocol_opt().map(str::to_owned),
            })
            .collect()
    }
}

/// A pod that a Service selects.
#[derive(Clone, Debug)]
pub(crate) struct Member<'a> {
    pub(crate) pod: &'a Object,
    pub(super) view: &'a PodView,
    pub(crate) ip: IpAddr,
    pub(crate) node: Option<&'a str>,
    /// The pod's host name, if its subdomain is this Service.
    pub(crate) hostname: Option<&'a str>,
    pub(crate) ready: bool,
    pub(crate) serving: bool,
    pub(crate) terminating: bool,
}

impl Member<'_> {
    /// Adds the fields that identify the pod, which are the same in EndpointSlices and Endpoints.
    pub(crate) fn identify(&self, mut entry: EndpointAddress) -> Value {
        let key = self.pod.key();
        entry.set_target_ref(json!({
            "kind": "Pod",
            "namespace": key.namespace.as_ref(),
            "name": key.name.as_ref(),
            "uid": self.pod.meta().uid.as_str(),
        }));
        if let Some(node) = self.node {
            entry.set_node_name(node);
        }
        if let Some(hostname) = self.hostname {
            entry.set_hostname(hostname);
        }
        entry.into()
    }
}

/// The pods of a Service that share the same resolved ports.
pub(crate) type Group<'a> = (Vec<Port>, Vec<Member<'a>>);

/// Groups a Service's pods by their resolved ports, each group sorted by name. A Service without pods has one empty
/// group.
pub(crate) fn groups<'a>(state: &'a State, service: &'a Object, value: &Service) -> Vec<Group<'a>> {
    let spec = value.spec();
    let publish = spec.publish_not_ready_addresses();
    // Nodes reset the connections to a replica that leaves its slices, so it stays while it may send its last data.
    let lists_ended = replica_count(value).is_some();
    let mut members: Vec<Member<'a>> = service
        .service()
        .into_iter()
        .flat_map(|view| selected(state, service, view))
        .map(|(pod, seen, ip)| member(service, pod, seen, ip, publish))
        .filter(|member| !member.view.phase.is_terminal() || lists_ended && member.terminating)
        .collect();
    project::choose(state, value, &mut members);
    let mut groups: BTreeMap<Vec<Port>, Vec<Member<'a>>> = BTreeMap::new();
    for member in members {
        let ports = ports(spec, Some(member.view));
        groups.entry(ports).or_default().push(member);
    }
    if groups.is_empty() {
        groups.insert(ports(spec, None), Vec::new());
    }
    groups.into_iter().collect()
}

fn selected<'a>(
    state: &'a State,
    service: &Object,
    view: &'a ServiceView,
) -> impl Iterator<Item = (&'a Object, &'a PodView, IpAddr)> {
    let has_no_selector = view.selector.is_empty();
    let pods = (!has_no_selector).then(|| state.list(Kind::Pod, Some(&service.key().namespace)));
    let chosen = pods.into_iter().flatten().filter(|pod| view.selects(&pod.meta().labels));
    chosen.filter_map(|pod| {
        let seen = pod.pod()?;
        // The cluster network is IPv4 only.
        let ip = seen.ip.filter(IpAddr::is_ipv4)?;
        Some((pod, seen, ip))
    })
}

fn member<'a>(
    service: &Object,
    pod: &'a Object,
    seen: &'a PodView,
    ip: IpAddr,
    publish: bool,
) -> Member<'a> {
    let terminating = pod.meta().deletion.is_some();
    let named = seen.own_name.as_ref().filter(|(_, subdomain)| **subdomain == *service.key().name);
    Member {
        pod,
        view: seen,
        ip,
        node: seen.node.as_deref(),
        hostname: named.map(|(hostname, _)| &**hostname),
        ready: publish || (seen.ready && !terminating),
        serving: seen.ready || !terminating && is_suspected(pod, seen),
        terminating,
    }
}

/// Whether a pod was ready when its node went silent. It may still serve, so nodes try it while no other pod is ready.
fn is_suspected(pod: &Object, seen: &PodView) -> bool {
    let has_reason =
        |pod: Pod| pod.condition("Ready").is_some_and(|ready| ready.reason() == SUSPECTED);
    seen.phase == Phase::Running && has_reason(pod.parse())
}

/// Resolves a Service's ports for one pod. Named ports that the pod does not declare are skipped.
fn ports(spec: &ServiceSpec, pod: Option<&PodView>) -> Vec<Port> {
    spec.ports().iter().filter_map(|port| resolve(port, pod)).collect()
}

fn resolve(port: &ServicePort, pod: Option<&PodView>) -> Option<Port> {
    let protocol = port.protocol_opt().unwrap_or("TCP");
    let number = |value: &Value| u16::try_from(value.as_u64()?).ok().filter(|n| *n != 0);
    let number = match port.target_port().as_str() {
        Some(name) if !name.is_empty() => {
            let mut named = pod.into_iter().flat_map(|pod| &pod.named_ports);
            Some(named.find(|port| *port.0 == *name && *port.2 == *protocol)?.1)
        }
        Some(_) | None => number(port.target_port()).or_else(|| number(port.port_json())),
    };
    Some(Port {
        name: port.name().to_owned(),
        number: number?,
        protocol: protocol.to_owned(),
        app_protocol: port.app_protocol_opt().map(str::to_owned),
    })
}
