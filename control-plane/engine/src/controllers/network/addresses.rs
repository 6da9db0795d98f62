//! Gives Services of type LoadBalancer their addresses, and decides which node holds each floating address.
//!
//! A Service gets either one address of a pool, or its ports on the nodes' own addresses. The controller owns
//! `status.loadBalancer` of the Services without a `loadBalancerClass`, and the ConfigMap that records the holders.
//! Heartbeats and the agents' reports are arguments, because they are never written to the Raft log.

mod allocation;
mod choice;
mod holders;
mod hosts;
mod ports;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use skiff_api::address::Report;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{EndpointSlice, LoadBalancerIngress, Parse as _, Service, Typed as _};

use self::allocation::Placement;
use self::holders::Purpose;
use crate::controllers::{Heartbeats, warning};
use crate::object::event::{self, Note};
use crate::policy::network::floating;
use crate::state::command::Write;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;
use crate::state::{State, accepts_new_objects};

pub use self::choice::requests_address;
pub use self::holders::{HOLDERS, holders, virtual_ip_of_gateways, witnesses};

/// The controller's name in Events, as in Kubernetes.
const SOURCE: &str = "service-controller";

/// The label that links an EndpointSlice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// What the leader knows besides the state.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// The nodes' heartbeats.
    pub heartbeats: Heartbeats,
    /// Each node's latest report. A node that this leader has not asked yet has none, and keeps what it has.
    pub reports: BTreeMap<String, Report>,
    /// Each node's own addresses on links where no other machine answers.
    pub silent: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// The servers.
    pub servers: Vec<ServerHost>,
}

/// Where a server runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerHost {
    /// The server's name.
    pub name: String,
    /// Its advertised address, unless that is a host name.
    pub address: Option<Ipv4Addr>,
    /// Its port.
    pub port: u16,
    /// Whether it responds to the leader, or stopped doing so only a moment ago.
    pub is_up: bool,
}

/// What currently keeps an address from working, by the object that gets the Event. Unlike Events, an entry exists for
/// exactly as long as its problem.
pub type Problems = BTreeMap<Key, String>;

/// Whether the controller has anything to do.
#[must_use]
pub fn is_in_use(state: &State) -> bool {
    let exists = |name: &&str| state.get(&floating::key(name)).is_some();
    [floating::VIRTUAL_IP, HOLDERS].iter().any(exists) || balanced(state).next().is_some()
}

/// The Services that are of type LoadBalancer, or still have the status of one.
pub fn balanced(state: &State) -> impl Iterator<Item = &Object> {
    let all = state.list(Kind::Service, None);
    all.filter(|service| service.has_balancer())
}

/// Reconciles all Services and floating addresses together, because they compete for ports and addresses.
#[must_use]
pub fn reconcile(
    state: &State,
    seen: &Observations,
    stamper: &mut Stamper,
) -> (Vec<Write>, Problems) {
    let mut out = Output { state, stamper, writes: Vec::new(), problems: Problems::new() };
    let mut services = Vec::new();
    for object in balanced(state) {
        let value = object.parse::<Service>();
        if value.spec().type_() != "LoadBalancer" {
            out.set_ingress(object, Vec::new());
        } else if !value.spec().has_load_balancer_class() {
            services.push(Balanced { object, value });
        }
    }
    services.sort_by_key(|service| service.object.meta().created);
    let hosts = hosts::read(state, seen);
    let mut floating = BTreeMap::new();
    floating.extend(floating::virtual_ip(state).map(|address| (address, Purpose::VirtualIp)));
    let mut on_nodes = Vec::new();
    let placements = allocation::place(&services, &hosts, &seen.servers, &mut out);
    for (service, placement) in services.iter().zip(placements) {
        match placement {
            Placement::Nodes => on_nodes.push(service),
            Placement::Address(address) => {
                floating.insert(address, Purpose::Service(service));
                let entry = json!({"ip": address.to_string(), "ipMode": "VIP"});
                out.set_ingress(service.object, vec![entry]);
            }
            Placement::Refused(why) => {
                out.warn(service.object, "AllocationFailed", &why);
                out.set_ingress(service.object, Vec::new());
            }
        }
    }
    ports::publish(&on_nodes, &hosts, &seen.servers, &mut out);
    holders::assign(&floating, &hosts, &mut out);
    (out.writes, out.problems)
}

/// A Service of type LoadBalancer that no other controller is responsible for.
struct Balanced<'a> {
    object: &'a Object,
    value: Service,
}

/// How well a node can serve a Service with `externalTrafficPolicy: Local`, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum LocalEndpoints {
    #[default]
    None,
    Terminating,
    Ready,
}

impl Balanced<'_> {
    fn ingress(&self) -> &[LoadBalancerIngress] {
        self.value.status().load_balancer().ingress()
    }

    /// With `externalTrafficPolicy: Local`, the nodes that have endpoints. `None` if every node can serve the Service.
    fn local_endpoints(&self, state: &State) -> Option<BTreeMap<String, LocalEndpoints>> {
        if self.value.spec().external_traffic_policy() != "Local" {
            return None;
        }
        let key = self.object.key();
        let slices = state.list(Kind::EndpointSlice, Some(&key.namespace));
        let slices =
            slices.filter(|slice| slice.meta().labels.get(SERVICE_NAME) == Some(&*key.name));
        let mut nodes = BTreeMap::<String, LocalEndpoints>::new();
        for slice in slices.map(Object::parse::<EndpointSlice>) {
            for endpoint in slice.endpoints() {
                let conditions = endpoint.conditions();
                let is_terminating = conditions.terminating();
                let found = if !is_terminating && conditions.ready_opt() != Some(false) {
                    LocalEndpoints::Ready
                } else if is_terminating && conditions.serving() {
                    LocalEndpoints::Terminating
                } else {
                    continue;
                };
                let best = nodes.entry(endpoint.node_name().to_owned());
                let best = best.or_default();
                *best = found.max(*best);
            }
        }
        Some(nodes)
    }
}

/// Collects the writes of one pass.
struct Output<'a> {
    state: &'a State,
    stamper: &'a mut Stamper,
    writes: Vec<Write>,
    problems: Problems,
}

impl Output<'_> {
    fn set_ingress(&mut self, service: &Object, ingress: Vec<Value>) {
        let mut draft = Draft::of(service);
        if draft.get::<Service>().status().load_balancer().ingress()
            == LoadBalancerIngress::all(&ingress)
        {
            return;
        }
        draft.edit::<Service>().status_mut().set_load_balancer(if ingress.is_empty() {
            json!({})
        } else {
            json!({"ingress": ingress})
        });
        self.writes.extend(draft.write());
    }

    /// Notes a problem, and records its Warning.
    fn warn(&mut self, about: &Object, reason: &str, message: &str) {
        let first = self.problems.entry(about.key().clone());
        first.or_insert_with(|| message.to_owned());
        self.note_warning(about, reason, message);
    }

    /// Records a Warning unless an identical one exists.
    fn note_warning(&mut self, about: &Object, reason: &str, message: &str) {
        let note = warning(about, SOURCE, reason, message);
        if event::last_recorded(self.state, &note).is_none() {
            self.record(&note);
        }
    }

    fn record(&mut self, note: &Note<'_>) {
        let namespace = &*note.about.key().namespace;
        if namespace.is_empty() || accepts_new_objects(self.state, namespace) {
            self.writes.push(event::record(self.state, note, self.stamper));
        }
    }
}
