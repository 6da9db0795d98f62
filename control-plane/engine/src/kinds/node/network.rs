//! Validates a Node's pod CIDR and addresses against the cluster's ranges and the other Nodes, because all nodes build
//! routes from them. Only values that a request sets or changes are checked.

use std::net::IpAddr;

use serde_json::Value;
use skiff_api::{Kind, Object};
use skiff_objects::{Node, Parse as _};

use crate::kinds::address;
use crate::object::field::{At, Errors};
use crate::policy::network::{Range, Settings};
use crate::state::State;

/// Validates the pod CIDRs and addresses of a Node. `old` is `None` for a new Node.
pub(super) fn validate(
    state: &State,
    old: Option<&Object>,
    node: &At<'_, '_>,
    errors: &mut Errors,
) {
    let old = old.map(Object::parse::<Node>).unwrap_or_default();
    let (spec, status) = (node.field("spec"), node.field("status"));
    let (range, ranges) = (spec.field("podCIDR"), spec.field("podCIDRs"));
    let addresses = status.field("addresses");
    let differs = |at: &At<'_, '_>, before: &Value| at.exists() && at.value() != Some(before);
    if differs(&range, old.spec().pod_cidr_json()) {
        validate_pod_cidr(state, node, &range, errors);
    }
    if differs(&ranges, old.spec().pod_cidrs()) {
        let mut all = ranges.each();
        if all.next().is_none_or(|first| first.text() != range.text()) || all.next().is_some() {
            errors.invalid(&ranges, "must contain exactly one entry, equal to spec.podCIDR");
        }
    }
    if differs(&addresses, old.status().addresses_json()) {
        let known = old.status().addresses_json().as_array();
        let is_new = |entry: &At<'_, '_>| {
            known.is_none_or(|known| !known.iter().any(|old| Some(old) == entry.value()))
        };
        for entry in addresses.each().filter(is_new) {
            if matches!(entry.field("type").text(), "InternalIP" | "ExternalIP") {
                validate_node_address(state, &entry.field("address"), errors);
            }
        }
    }
}

/// A pod CIDR must be within the cluster's pod range and must not overlap another node's.
fn validate_pod_cidr(state: &State, node: &At<'_, '_>, at: &At<'_, '_>, errors: &mut Errors) {
    let range: Range = match at.text().parse() {
        Ok(range) => range,
        Err(why) => return errors.invalid(at, &why.to_string()),
    };
    let pods = Settings::read(state).pods;
    if !pods.covers(range) {
        let why = format!("must be within the cluster's pod range, {pods}");
        errors.invalid(at, &why);
    }
    let name = node.field("metadata").field("name").text();
    let others = state.list(Kind::Node, None);
    let mut others = others.filter(|other| other.key().name.as_ref() != name);
    let overlapping = others.find_map(|other| {
        Some((other, range_of(other)?)).filter(|(_, theirs)| theirs.overlaps(range))
    });
    if let Some((other, theirs)) = overlapping {
        let why = format!("overlaps with {theirs} of node {:?}", other.key().name);
        errors.invalid(at, &why);
    }
}

fn range_of(node: &Object) -> Option<Range> {
    node.node()?.pod_cidr.as_deref()?.parse().ok()
}

/// A node address must be a unicast address outside the cluster's pod and service ranges.
fn validate_node_address(state: &State, at: &At<'_, '_>, errors: &mut Errors) {
    let Some(address) = address::address(at, errors) else {
        return;
    };
    if address.is_unspecified() {
        errors.invalid(at, "may not be unspecified");
    }
    let is_broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
    if address.is_multicast() || is_broadcast {
        errors.invalid(at, "may not be a multicast or broadcast address");
    }
    let IpAddr::V4(v4) = address.to_canonical() else {
        return;
    };
    let settings = Settings::read(state);
    for (whose, range) in [("pods", settings.pods), ("services", settings.services)] {
        if range.contains(v4) {
            let why = format!("may not be within the range for the cluster's {whose}, {range}");
            errors.invalid(at, &why);
        }
    }
}
