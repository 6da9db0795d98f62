//! Decides which Service gets which address of a pool. The Services' statuses are the only record, so an address is
//! free again as soon as its Service is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use skiff_api::address::POOL;

use super::choice::Choice;
use super::hosts::Host;
use super::{Balanced, Output, ServerHost};
use crate::policy::network::floating::{self, DEFAULT_POOL, NODES_POOL, POOLS, Pool};
use crate::policy::network::{Settings, closing_command, is_open};

/// Where a Service is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// At the nodes' own addresses.
    Nodes,
    /// At this address of a pool.
    Address(Ipv4Addr),
    /// Nowhere, for this reason.
    Refused(String),
}

/// What a Service asks for.
enum Request<'a> {
    Nodes,
    Any(&'a str, &'a Pool),
    Exactly(Ipv4Addr),
}

impl Request<'_> {
    fn allows(&self, address: Ipv4Addr) -> bool {
        match self {
            Self::Nodes => false,
            Self::Any(_, pool) => pool.contains(address),
            Self::Exactly(wanted) => *wanted == address,
        }
    }
}

/// The placement of each Service, in the same order. Services keep their addresses; of the others, those that ask for
/// a certain address come first, then the older ones.
pub(super) fn place(
    services: &[Balanced<'_>],
    hosts: &[Host<'_>],
    servers: &[ServerHost],
    out: &mut Output<'_>,
) -> Vec<Placement> {
    let state = out.state;
    let (pools, network) = (floating::pools(state), Settings::read(state));
    let requests: Vec<_> = services.iter().map(|service| request(service, &pools, out)).collect();
    let mut taken: BTreeSet<Ipv4Addr> = floating::virtual_ip(state).into_iter().collect();
    let mut given: Vec<Option<Ipv4Addr>> = Vec::new();
    for (service, request) in services.iter().zip(&requests) {
        let is_allowed = |address: &Ipv4Addr| request.as_ref().is_ok_and(|it| it.allows(*address));
        let kept = current(service).filter(is_allowed);
        given.push(kept.filter(|address| taken.insert(*address)));
    }
    // Only now: a node chooses its own address, and must not be able to take one from a Service that way.
    taken.extend(hosts.iter().flat_map(Host::addresses));
    taken.extend(servers.iter().filter_map(|server| server.address));
    let mut take = |address: &Ipv4Addr| !network.is_internal(*address) && taken.insert(*address);
    for (given, request) in given.iter_mut().zip(&requests) {
        if let (None, Ok(Request::Exactly(address))) = (*given, request) {
            *given = Some(*address).filter(&mut take);
        }
    }
    let finish = |(given, request): (Option<Ipv4Addr>, Result<Request<'_>, String>)| match (
        given, request,
    ) {
        (Some(address), _) => Placement::Address(address),
        (None, Ok(Request::Nodes)) => Placement::Nodes,
        (None, Ok(Request::Any(name, pool))) => match pool.addresses().find(&mut take) {
            Some(address) => Placement::Address(address),
            None => Placement::Refused(format!(
                "The address pool {name:?} has no free address. Add some: skiff edit configmap {POOLS} -n \
                     kube-system"
            )),
        },
        (None, Ok(Request::Exactly(address))) => Placement::Refused(format!(
            "The loadBalancerIP {address} is in use: by another Service, as the virtual IP, by a machine of the \
                 cluster, or in the pod or Service range. Request another address, or none."
        )),
        (None, Err(why)) => Placement::Refused(why),
    };
    given.into_iter().zip(requests).map(finish).collect()
}

/// The pool address in a Service's status. Entries for nodes list ports, and this one does not.
fn current(service: &Balanced<'_>) -> Option<Ipv4Addr> {
    let entry = service.ingress().first()?;
    let address = entry.ip().parse().ok();
    address.filter(|_| !entry.has_ports())
}

fn request<'a>(
    service: &Balanced<'_>,
    pools: &'a BTreeMap<String, Pool>,
    out: &mut Output<'_>,
) -> Result<Request<'a>, String> {
    let own = Choice::own(&service.value);
    let Some(foreign) = Choice::foreign(&service.value) else {
        return resolve(own, pools);
    };
    let request = resolve(foreign, pools);
    let is_met = current(service)
        .zip(request.as_ref().ok())
        .is_some_and(|(address, request)| request.allows(address));
    // A `Local` Service is without an address whenever it has no pod.
    let may_be_in_use =
        !service.ingress().is_empty() || service.value.spec().external_traffic_policy() == "Local";
    if is_met || !may_be_in_use || !is_open(out.state) {
        return request;
    }
    let why = format!(
        "An annotation of another load balancer chooses or restricts the address. It is ignored, as by the version \
         that created this cluster. To honour it: {}",
        closing_command()
    );
    out.note_warning(service.object, "AnnotationIgnored", &why);
    resolve(own, pools)
}

fn resolve<'a>(
    choice: Choice<'_>,
    pools: &'a BTreeMap<String, Pool>,
) -> Result<Request<'a>, String> {
    if let Some(restriction) = choice.restriction {
        return Err(format!(
            "Skiff cannot honour the annotation {restriction}. Name a pool with the annotation {POOL}. Its value \
             {NODES_POOL:?} opens the ports on all addresses of the nodes, public ones too."
        ));
    }
    let any = |(name, pool): (&'a String, &'a Pool)| Request::Any(name, pool);
    let (field, wanted) = (choice.address.source, choice.address.value);
    let (annotation, name) = (choice.pool.source, choice.pool.value);
    let pool = pools.get_key_value(name);
    if pool.is_none() && !["", NODES_POOL].contains(&name) {
        return Err(format!(
            "The address pool {name:?} does not exist. Correct the annotation {annotation}, or add the pool to the \
             ConfigMap kube-system/{POOLS}."
        ));
    }
    if wanted.is_empty() {
        let default = if name.is_empty() { pools.get_key_value(DEFAULT_POOL) } else { None };
        return Ok(pool.or(default).map_or(Request::Nodes, any));
    }
    let address = floating::parse_address(wanted);
    let address = address.map_err(|why| format!("The {field} is invalid: {why}."))?;
    let mut eligible = pools.iter().filter(|(own, _)| name.is_empty() || *own == name);
    if eligible.any(|(_, pool)| pool.contains(address)) {
        return Ok(Request::Exactly(address));
    }
    let place = match name {
        "" => "any address pool".to_owned(),
        name => format!("the address pool {name:?}"),
    };
    Err(format!(
        "The {field} {address} is not in {place}. Remove it, or add the address to the ConfigMap \
         kube-system/{POOLS}."
    ))
}
