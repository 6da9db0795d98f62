//! Endpoints, the predecessor of EndpointSlices: defaults, validation and table columns.

use std::net::IpAddr;

use serde_json::Value;
use skiff_api::json::int;
use skiff_objects::Endpoints;

use super::column::{AGE, Column, NAME, some_of};
use super::port::{each, port_number, protocol};
use super::{PLAIN, Rules, address};
use crate::object::edit::{fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;

pub(super) static RULES: Rules = Rules {
    default,
    validate,
    columns: &[
        NAME,
        Column::text("Endpoints", |endpoints, _| shown(Endpoints::of(endpoints)).into()),
        AGE,
    ],
    ..PLAIN
};

fn default(value: &mut Value) {
    for subset in each(map(value), "subsets") {
        for port in each(subset, "ports") {
            fill(port, "protocol", "TCP");
        }
    }
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    for subset in object.field("subsets").each() {
        let (ready, others) = (subset.field("addresses"), subset.field("notReadyAddresses"));
        if ready.len() == 0 && others.len() == 0 {
            let detail = "must specify `addresses` or `notReadyAddresses`";
            errors.required(&subset, detail);
        }
        for entry in ready.each().chain(others.each()) {
            endpoint_address(&entry, errors);
        }
        let ports = subset.field("ports");
        for port in ports.each() {
            let name = port.field("name");
            if !name.text().is_empty() {
                errors.check(&name, names::dns_label);
            } else if ports.len() > 1 {
                errors.required(&name, "");
            }
            port_number(&port.field("port"), errors);
            protocol(&port.field("protocol"), errors);
            errors.check_if_set(&port.field("appProtocol"), names::qualified);
        }
    }
}

fn endpoint_address(at: &At<'_, '_>, errors: &mut Errors) {
    address::target(&at.field("ip"), errors);
    let (hostname, node) = (at.field("hostname"), at.field("nodeName"));
    errors.check_unless_empty(&hostname, names::dns_label);
    errors.check_if_set(&node, names::dns_subdomain);
}

/// The `Endpoints` column: each ready address with each of its ports.
fn shown(endpoints: &Endpoints) -> String {
    let mut all = Vec::new();
    for subset in endpoints.subsets() {
        let addresses = subset.addresses();
        let ports = subset.ports();
        let addresses = || addresses.iter().map(|address| address.ip());
        if ports.is_empty() {
            all.extend(addresses().map(str::to_owned));
        }
        for port in ports {
            all.extend(addresses().map(|ip| host_port(ip, int(port, "/port"))));
        }
    }
    some_of(all, "<none>")
}

/// Formats an address with its port: `10.42.0.7:80`, `[fd00::7]:80`.
fn host_port(ip: &str, port: i64) -> String {
    match ip.parse() {
        Ok(IpAddr::V6(_)) => format!("[{ip}]:{port}"),
        Ok(IpAddr::V4(_)) | Err(_) => format!("{ip}:{port}"),
    }
}
