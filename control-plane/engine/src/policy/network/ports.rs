//! Allocates a Service's node ports.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::{Cause, Key, Status};
use skiff_objects::{Service, ServicePort};

use super::Settings;
use super::allocate::{OtherServices, around, exhausted};
use crate::state::stamp::digest;

/// Minimum and maximum size of the static band, as in Kubernetes. The static band is the start of the node port range,
/// kept for Services that request a specific port. It is allocated automatically only when all other ports are taken.
const STATIC_BAND_MIN: u64 = 16;
const STATIC_BAND_MAX: u64 = 128;
/// The static band is 1/32 of the node port range, within the size limits above.
const STATIC_BAND_DIVISOR: u64 = 32;

pub(super) fn allocate(
    value: &mut Service,
    key: &Key,
    settings: &Settings,
    others: &OtherServices<'_>,
    causes: &mut Vec<Cause>,
) -> Result<(), Status> {
    let spec = value.spec_mut();
    let missing_too = match spec.type_opt() {
        Some("NodePort") => true,
        Some("LoadBalancer") => spec.allocate_load_balancer_node_ports_opt() != Some(false),
        Some(_) | None => return Ok(()),
    };
    let Some(ports) = spec.get_mut("ports").and_then(Value::as_array_mut) else {
        return Ok(());
    };
    let taken = others.ports();
    let mut own = AssignedPorts::default();
    for (index, port) in ports.iter().enumerate() {
        let port = ServicePort::of(port);
        let Some(asked) = asked(port) else { continue };
        let why = if !settings.node_ports.contains(&asked) {
            let (first, last) = (settings.node_ports.start(), settings.node_ports.end());
            format!(
                "provided port is not in the valid range. The range of valid ports is \
                 {first}-{last}"
            )
        } else if taken.contains(&asked) || !own.claim(port, asked) {
            "provided port is already allocated".to_owned()
        } else {
            continue;
        };
        causes.push(Cause {
            reason: "FieldValueInvalid".into(),
            message: format!("Invalid value: {}: {why}", port.node_port_json()),
            field: format!("spec.ports[{index}].nodePort"),
        });
    }
    let lacking = ports.iter_mut().filter(|port| asked(ServicePort::of(port)).is_none());
    for port in lacking.filter(|_| missing_too) {
        let port = ServicePort::of_mut(port);
        let shared = own.shared(port);
        let found = shared.or_else(|| free(key, port, settings, &taken, &own));
        let found = found.ok_or_else(|| exhausted("a nodePort"))?;
        own.claim(port, found);
        port.set_node_port(found);
    }
    Ok(())
}

/// Allocates the `healthCheckNodePort` of a LoadBalancer Service with `externalTrafficPolicy: Local`.
pub(super) fn allocate_health_check(
    value: &mut Service,
    key: &Key,
    settings: &Settings,
    others: &OtherServices<'_>,
    causes: &mut Vec<Cause>,
) -> Result<(), Status> {
    let spec = value.spec_mut();
    if spec.type_() != "LoadBalancer" || spec.external_traffic_policy() != "Local" {
        return Ok(());
    }
    let mut taken = others.ports();
    taken.extend(spec.ports().iter().filter_map(asked));
    match u16::try_from(spec.health_check_node_port()).unwrap_or(u16::MAX) {
        0 => {
            let found = free(
                key,
                ServicePort::of(&Value::Null),
                settings,
                &taken,
                &AssignedPorts::default(),
            );
            spec.set_health_check_node_port(found.ok_or_else(|| exhausted("a nodePort"))?);
        }
        port if others.held.contains(&port) => {}
        port if settings.node_ports.contains(&port) && !taken.contains(&port) => {}
        port => causes.push(Cause {
            reason: "FieldValueInvalid".into(),
            message: format!("Invalid value: {port}: must be a free port in the node port range"),
            field: "spec.healthCheckNodePort".into(),
        }),
    }
    Ok(())
}

/// The port's `nodePort`, if it is set.
fn asked(port: &ServicePort) -> Option<u16> {
    let number = port.node_port_opt().filter(|number| *number != 0)?;
    // No range contains 0, so a number that is no port is rejected as out of range instead of being treated as unset.
    Some(u16::try_from(number).unwrap_or(0))
}

/// The node ports assigned to this Service so far, as (node port, protocol, Service port).
#[derive(Default)]
struct AssignedPorts(BTreeSet<(u16, String, u64)>);

impl AssignedPorts {
    /// Assigns a node port. Returns false if the Service already uses it with the same protocol.
    fn claim(&mut self, port: &ServicePort, number: u16) -> bool {
        let protocol = protocol(port);
        let twice = self.uses(number, &protocol);
        self.0.insert((number, protocol, port.port_json().as_u64().unwrap_or(0)));
        !twice
    }

    /// The node port of another entry with the same Service port and a different protocol, if it can be shared.
    fn shared(&self, port: &ServicePort) -> Option<u16> {
        let protocol = protocol(port);
        let at = port.port_json().as_u64().unwrap_or(0);
        let number = self.0.iter().find(|(_, p, n)| *n == at && *p != protocol)?.0;
        (!self.uses(number, &protocol)).then_some(number)
    }

    fn uses(&self, number: u16, protocol: &str) -> bool {
        self.0.iter().any(|(n, p, _)| *n == number && p == protocol)
    }

    fn has(&self, number: u16) -> bool {
        self.0.iter().any(|(n, ..)| *n == number)
    }
}

fn protocol(port: &ServicePort) -> String {
    port.protocol_opt().unwrap_or("TCP").to_owned()
}

fn free(
    key: &Key,
    port: &ServicePort,
    settings: &Settings,
    taken: &BTreeSet<u16>,
    own: &AssignedPorts,
) -> Option<u16> {
    let (first, last) = (settings.node_ports.start(), settings.node_ports.end());
    let (first, end) = (u64::from(*first), u64::from(*last) + 1);
    let static_band = (end - first) / STATIC_BAND_DIVISOR;
    let low = (first + static_band.clamp(STATIC_BAND_MIN, STATIC_BAND_MAX)).min(end);
    let name = port.name();
    let at = [key.namespace.as_bytes(), key.name.as_bytes(), name.as_bytes()];
    let mut numbers = around(low, end, digest(at)).chain(first..low);
    numbers.find_map(|number| {
        let number = u16::try_from(number).ok()?;
        (!taken.contains(&number) && !own.has(number)).then_some(number)
    })
}
