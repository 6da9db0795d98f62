//! EndpointSlices: defaults, validation and table columns.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::json::items;
use skiff_objects::EndpointSlice;

use super::column::{AGE, Column, NAME, some_of};
use super::port::{each, port_number, protocol};
use super::{PLAIN, Rules, address};
use crate::kinds::metadata;
use crate::object::edit::{fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;

/// Limits on the size of an EndpointSlice. They match Kubernetes', so that Skiff accepts every slice that Kubernetes
/// does.
const SLICE_ENDPOINTS_MAX: usize = 1000;
const SLICE_PORTS_MAX: usize = 20_000;
const ENDPOINT_ADDRESSES_MAX: usize = 100;
const ENDPOINT_TOPOLOGY_MAX: usize = 16;
const ENDPOINT_HINTS_MAX: usize = 8;

const ADDRESS_TYPES: [&str; 3] = ["FQDN", "IPv4", "IPv6"];

pub(super) static RULES: Rules = Rules {
    default,
    validate,
    validate_update: |old, new, errors| errors.immutable(old, new, &["addressType"]),
    warn: |slice, found| {
        for endpoint in slice.field("endpoints").each() {
            found.ignored(&endpoint, &["deprecatedTopology", "hints"]);
        }
    },
    counts_generations: true,
    columns: &[
        NAME,
        Column::text_at("AddressType", "/addressType"),
        Column::text("Ports", |slice, _| ports(EndpointSlice::of(slice)).into()),
        Column::text("Endpoints", |slice, _| addresses(EndpointSlice::of(slice)).into()),
        AGE,
    ],
    ..PLAIN
};

/// Defaults each port's name to the empty string and its protocol to TCP.
fn default(value: &mut Value) {
    let fields = map(value);
    for port in each(fields, "ports") {
        fill(port, "name", "");
        fill(port, "protocol", "TCP");
    }
    // Serialized slices always have an `endpoints` list, even if it is empty.
    fill(fields, "endpoints", Value::Array(Vec::new()));
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let family = object.field("addressType");
    if family.text().is_empty() {
        errors.required(&family, "");
    } else {
        errors.one_of(&family, &ADDRESS_TYPES);
    }
    let (endpoints, ports) = (object.field("endpoints"), object.field("ports"));
    if endpoints.len() > SLICE_ENDPOINTS_MAX {
        errors.too_many(&endpoints, SLICE_ENDPOINTS_MAX);
    } else {
        for entry in endpoints.each() {
            endpoint(&entry, family.text(), errors);
        }
    }
    if ports.len() > SLICE_PORTS_MAX {
        errors.too_many(&ports, SLICE_PORTS_MAX);
    } else {
        slice_ports(&ports, errors);
    }
}

fn endpoint(endpoint: &At<'_, '_>, family: &str, errors: &mut Errors) {
    let addresses = endpoint.field("addresses");
    if addresses.len() == 0 {
        errors.required(&addresses, "must contain at least 1 address");
    } else if addresses.len() > ENDPOINT_ADDRESSES_MAX {
        errors.too_many(&addresses, ENDPOINT_ADDRESSES_MAX);
    }
    for entry in addresses.each() {
        match family {
            "IPv4" => address::target_v4(&entry, errors),
            "IPv6" => address::target_v6(&entry, errors),
            "FQDN" if entry.text().is_empty() => errors.required(&entry, ""),
            "FQDN" => errors.check(&entry, names::domain),
            // An invalid `addressType` has already been reported.
            _ => {}
        }
    }
    let topology = endpoint.field("deprecatedTopology");
    if topology.len() > ENDPOINT_TOPOLOGY_MAX {
        errors.too_many(&topology, ENDPOINT_TOPOLOGY_MAX);
    }
    metadata::labels(&topology, errors);
    let (hostname, node) = (endpoint.field("hostname"), endpoint.field("nodeName"));
    errors.check_if_set(&hostname, names::dns_label);
    errors.check_if_set(&node, names::dns_subdomain);
    let all = endpoint.field("hints");
    hints(&all.field("forZones"), names::label_value, errors);
    hints(&all.field("forNodes"), names::dns_subdomain, errors);
}

fn hints(hints: &At<'_, '_>, format: names::Format, errors: &mut Errors) {
    if hints.len() > ENDPOINT_HINTS_MAX {
        return errors.too_many(hints, ENDPOINT_HINTS_MAX);
    }
    let mut seen = BTreeSet::new();
    for hint in hints.each() {
        let name = hint.field("name");
        errors.unique(&name, &mut seen);
        errors.check(&name, format);
    }
}

fn slice_ports(ports: &At<'_, '_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for port in ports.each() {
        let (name, number) = (port.field("name"), port.field("port"));
        errors.check_unless_empty(&name, names::dns_label);
        errors.unique(&name, &mut seen);
        protocol(&port.field("protocol"), errors);
        // A port without a number means all ports.
        if number.exists() {
            port_number(&number, errors);
        }
        errors.check_if_set(&port.field("appProtocol"), names::qualified);
    }
}

fn ports(slice: &EndpointSlice) -> String {
    let ports = slice.ports().iter().map(|port| match port.get("port").and_then(Value::as_i64) {
        Some(number) => number.to_string(),
        None if !port.name().is_empty() => port.name().to_owned(),
        None => "*".to_owned(),
    });
    some_of(ports.collect(), "<unset>")
}

fn addresses(slice: &EndpointSlice) -> String {
    let addresses = slice
        .endpoints()
        .iter()
        .flat_map(|endpoint| items(endpoint, "/addresses"))
        .filter_map(Value::as_str)
        .map(str::to_owned);
    some_of(addresses.collect(), "<unset>")
}
