//! Allocates a Service's cluster IP or the addresses of its replicas, and its node ports.
//!
//! The search for a free value starts at a hash of the Service's name, so the result is deterministic. A recreated
//! Service usually gets its old values. A new Service rarely gets an address that was just released and may still
//! receive packets.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::{Value, json};
use skiff_api::{Cause, Key, Kind, Malformed, Object, Reason, ServiceView, Status, replicas};
use skiff_objects::{Parse as _, Service};

use super::port_table::PortTable;
use super::{API_SERVICE, Settings, ports};
use crate::state::State;
use crate::state::stamp::digest;

/// Minimum and maximum size of the static band, as in Kubernetes. The static band is the start of the Service range,
/// kept for Services that request a specific IP. It is allocated automatically only when all other addresses are taken.
const STATIC_BAND_MIN: u64 = 16;
const STATIC_BAND_MAX: u64 = 256;
/// The static band is 1/16 of the Service range, within the size limits above.
const STATIC_BAND_DIVISOR: u64 = 16;

/// Allocates `spec.clusterIP`, `spec.clusterIPs` and each port's `nodePort` for an admitted Service, as its type
/// requires. Values that are already set are validated and kept.
///
/// Two calls on the same state may allocate the same values. The caller must make sure that the first Service is in the
/// state before allocating the second.
///
/// # Errors
/// 422 in Kubernetes' wording if a requested value is unavailable, 500 if the range is full.
pub fn allocate(state: &State, service: Object) -> Result<Object, Status> {
    let mut value = service.parse::<Service>();
    let settings = Settings::read(state);
    let others = OtherServices::of(state, service.key());
    let mut causes = Vec::new();
    if value.spec().cluster_ip() == "None" {
        value.spec_mut().set_cluster_ips(json!(["None"]));
    } else if value.spec().type_() != "ExternalName" {
        address(&mut value, &service, &settings, &others, &mut causes)?;
    }
    causes.extend(allocate_replicas(state, service.key(), &mut value).err());
    ports::allocate(&mut value, service.key(), &settings, &others, &mut causes)?;
    ports::allocate_health_check(&mut value, service.key(), &settings, &others, &mut causes)?;
    if !causes.is_empty() {
        return Err(Status::invalid(Kind::Service, &service.key().name, causes));
    }
    Object::from_value(value.into()).map_err(|err: Malformed| internal_error(&err.to_string()))
}

/// The number of addresses that a Service asks for its replicas, if it does.
#[must_use]
pub fn replica_count(service: &Service) -> Option<usize> {
    if service.spec().cluster_ip() != "None" {
        return None;
    }
    replicas::count(service.metadata().annotations().get(replicas::COUNT)?)
}

/// Lists the addresses of a Service's replicas in its annotation, whatever the client has sent there.
fn allocate_replicas(state: &State, key: &Key, service: &mut Service) -> Result<(), Cause> {
    let Some(count) = replica_count(service) else {
        if service.metadata().annotations().has(replicas::ADDRESSES) {
            let annotations = service.metadata_mut().annotations_mut();
            annotations.remove(replicas::ADDRESSES);
        }
        return Ok(());
    };
    let addresses = replica_addresses(state, key, count);
    if addresses.len() < count {
        return Err(Cause {
            reason: "FieldValueInvalid".into(),
            message: format!(
                "the Service range {} is full, and lacks {} address(es); each replica needs one, so run fewer or delete Services",
                Settings::read(state).services,
                count - addresses.len()
            ),
            field: format!("metadata.annotations[{}]", replicas::COUNT),
        });
    }
    let annotations = service.metadata_mut().annotations_mut();
    annotations.insert(replicas::ADDRESSES, addresses.join(","));
    Ok(())
}

/// The addresses that the stored Service has for its replicas, and free ones until there are `count` or none is left.
///
/// A controller allocates without the write path's lock, so an address that another Service has too is given up.
pub(crate) fn replica_addresses(state: &State, key: &Key, count: usize) -> Vec<String> {
    let stored = state.get(key).and_then(|service| service.annotation(replicas::ADDRESSES));
    let mut addresses = replicas::addresses(&stored.unwrap_or_default());
    let mut taken = OtherServices::of(state, key).addresses();
    addresses.retain(|address| taken.insert(*address));
    let missing = count.saturating_sub(addresses.len());
    addresses.extend(free(key, &Settings::read(state), &taken).take(missing));
    addresses.iter().map(Ipv4Addr::to_string).collect()
}

/// All Services except the one whose IP and node ports are being allocated.
pub(super) struct OtherServices<'a> {
    state: &'a State,
    but: &'a Key,
    views: Vec<&'a ServiceView>,
    /// The node ports that the excepted Service already has.
    pub(super) held: &'a [u16],
}

impl<'a> OtherServices<'a> {
    fn of(state: &'a State, but: &'a Key) -> Self {
        let services = state.list(Kind::Service, None);
        let others = services.filter(|service| service.key() != but);
        Self {
            state,
            but,
            views: others.filter_map(Object::service).collect(),
            held: state.get(but).and_then(Object::service).map_or(&[], |view| &view.node_ports),
        }
    }

    fn addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.views
            .iter()
            .flat_map(|view| &view.cluster_ips)
            .filter_map(|ip| match ip {
                IpAddr::V4(ip) => Some(*ip),
                IpAddr::V6(_) => None,
            })
            .collect()
    }

    /// The ports that these Services, or anything else, have on the nodes.
    pub(super) fn ports(&self) -> BTreeSet<u16> {
        let mut all = PortTable::read(self.state).numbers_without(self.but);
        all.extend(self.views.iter().flat_map(|view| &view.node_ports));
        all.retain(|port| !self.held.contains(port));
        all
    }
}

fn address(
    value: &mut Service,
    service: &Object,
    settings: &Settings,
    others: &OtherServices<'_>,
    causes: &mut Vec<Cause>,
) -> Result<(), Status> {
    let spec = value.spec_mut();
    let asked = [&spec.cluster_ips()[0], spec.cluster_ip_json()]
        .into_iter()
        .filter_map(Value::as_str)
        .find(|ip| !ip.is_empty())
        .map(str::to_owned);
    let taken = others.addresses();
    let key = service.key();
    let ip = match asked {
        Some(asked) => {
            if let Err(why) = check(&asked, key, settings, &taken) {
                causes.push(Cause {
                    reason: "FieldValueInvalid".into(),
                    message: format!(
                        "Invalid value: {}: failed to allocate IP {asked}: {why}",
                        json!([asked])
                    ),
                    field: "spec.clusterIPs".into(),
                });
            }
            asked
        }
        None => {
            free(key, settings, &taken).next().ok_or_else(|| exhausted("a serviceIP"))?.to_string()
        }
    };
    spec.set_cluster_ip(ip.as_str());
    if spec.cluster_ips().as_array().is_none_or(|all| all.len() <= 1) {
        spec.set_cluster_ips(json!([ip]));
    }
    Ok(())
}

/// Checks that a requested cluster IP is in range and available.
fn check(
    asked: &str,
    key: &Key,
    settings: &Settings,
    taken: &BTreeSet<Ipv4Addr>,
) -> Result<(), String> {
    let range = settings.services;
    let usable = |ip: &Ipv4Addr| {
        range.contains(*ip) && *ip != range.nth(0) && *ip != range.nth(range.len() - 1)
    };
    let ip = asked.parse().ok().filter(usable).ok_or_else(|| {
        format!(
            "the provided IP ({asked}) is not in the valid range. The range of valid IPs is {range}"
        )
    })?;
    let reserved = ip == settings.api_address() && !is_api(key);
    if reserved || taken.contains(&ip) {
        return Err("provided IP is already allocated".to_owned());
    }
    Ok(())
}

/// Whether this is the API servers' Service, whose address is reserved.
fn is_api(key: &Key) -> bool {
    (key.namespace.as_ref(), key.name.as_ref()) == API_SERVICE
}

/// The free cluster IPs, the best first. The first addresses of the range are kept for explicit requests, and are used only if the
/// rest is full.
fn free(
    key: &Key,
    settings: &Settings,
    taken: &BTreeSet<Ipv4Addr>,
) -> impl Iterator<Item = Ipv4Addr> {
    let range = settings.services;
    let reserved = is_api(key).then(|| settings.api_address());
    // Skip the network address, the API Service's address and the broadcast address.
    let (first, end) = (2, range.len().saturating_sub(1));
    let static_band = range.len() / STATIC_BAND_DIVISOR;
    let static_band = static_band.clamp(STATIC_BAND_MIN, STATIC_BAND_MAX);
    let low = (first + static_band).min(end);
    let name = [key.namespace.as_bytes(), key.name.as_bytes()];
    let numbers = around(low, end, digest(name)).chain(first..low);
    reserved.into_iter().chain(numbers.map(move |n| range.nth(n))).filter(|ip| !taken.contains(ip))
}

/// All numbers in `first..end`, starting at an offset derived from `hash` and wrapping around.
pub(super) fn around(first: u64, end: u64, hash: u64) -> impl Iterator<Item = u64> {
    let len = end.saturating_sub(first);
    let start = first + hash.checked_rem(len).unwrap_or(0);
    (start..end).chain(first..start)
}

/// The error for a range with no free value.
pub(super) fn exhausted(what: &str) -> Status {
    internal_error(&format!("failed to allocate {what}: range is full"))
}

fn internal_error(why: &str) -> Status {
    Status::failure(Reason::InternalError, format!("Internal error occurred: {why}"))
}
