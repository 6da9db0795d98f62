//! Rules for Service updates. Clients rely on the cluster IP, so it cannot change for as long as the Service has one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use skiff_objects::Service;

use super::rules::is_headless;
use super::{Type, is_manual};
use crate::kinds::port::each;
use crate::object::edit::{entry, fill};
use crate::object::field::{At, Errors};

type Fields = Map<String, Value>;

/// Copies the allocated IPs and node ports from the stored Service if an update omits them. If the Service's type
/// changes, drops the fields that only applied to the previous type.
pub(super) fn keep(before: &Value, value: &mut Value) {
    let before = Service::of(before);
    let (Some(was), Some(is)) = (Type::of(before), Type::of(Service::of(value))) else {
        return;
    };
    let Some(old) = before.get("spec").and_then(Value::as_object) else {
        return;
    };
    let new = entry(value, "spec");
    match (was == Type::ExternalName, is == Type::ExternalName) {
        (false, false) => {
            keep_addresses(old, new);
            keep_families(old, new);
        }
        (false, true) => {
            drop_same(old, new, &["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"])
        }
        (true, _) => {}
    }
    match (was.has_node_ports(), is.has_node_ports()) {
        (true, true) => keep_node_ports(old, new),
        (true, false) => {
            drop_node_ports(old, new);
            if !has_external_ips(new) {
                drop_same(old, new, &["externalTrafficPolicy"]);
            }
        }
        (false, _) if has_external_ips(old) && !has_external_ips(new) && !is.has_node_ports() => {
            drop_same(old, new, &["externalTrafficPolicy"]);
        }
        (false, _) => {}
    }
    if was == Type::LoadBalancer && is != Type::LoadBalancer {
        drop_same(old, new, &["allocateLoadBalancerNodePorts", "loadBalancerClass"]);
    }
    if is != Type::LoadBalancer
        || new.get("externalTrafficPolicy").is_none_or(|policy| policy != "Local")
    {
        drop_same(old, new, &["healthCheckNodePort"]);
    } else if let Some(port) = old.get("healthCheckNodePort") {
        fill(new, "healthCheckNodePort", port.clone());
    }
}

/// Keeps an omitted `ipFamilyPolicy`. A Service that gets a selector loses the IP families that it can no longer have.
fn keep_families(old: &Fields, new: &mut Fields) {
    if is_manual(old) && !is_manual(new) {
        drop_same(old, new, &["ipFamilies", "ipFamilyPolicy"]);
    } else if let Some(policy) = old.get("ipFamilyPolicy") {
        fill(new, "ipFamilyPolicy", policy.clone());
    }
}

pub(super) fn has_external_ips(spec: &Fields) -> bool {
    let addresses = spec.get("externalIPs").and_then(Value::as_array);
    addresses.is_some_and(|addresses| !addresses.is_empty())
}

fn keep_addresses(old: &Fields, new: &mut Fields) {
    let text = |spec: &Fields| {
        let single = spec.get("clusterIP").and_then(Value::as_str);
        single.unwrap_or("").to_owned()
    };
    let (was, is) = (text(old), text(new));
    let same_list = old.get("clusterIPs") == new.get("clusterIPs");
    if is.is_empty() {
        for name in ["clusterIP", "clusterIPs"] {
            let is_unset = new.get(name).is_none_or(|value| {
                value.as_str() == Some("") || value.as_array().is_some_and(Vec::is_empty)
            });
            if let (true, Some(kept)) = (is_unset, old.get(name)) {
                new.insert(name.into(), kept.clone());
            }
        }
    } else if was != is && same_list {
        // The client changed only `clusterIP`. Remove the stale `clusterIPs` list, which is rebuilt when defaults are
        // applied.
        new.remove("clusterIPs");
    } else if was == is && !new.contains_key("clusterIPs") {
        new.extend(old.get("clusterIPs").map(|v| ("clusterIPs".into(), v.clone())));
    }
}

/// A port without a `nodePort` keeps the one that the old port of the same name had.
fn keep_node_ports(old: &Fields, new: &mut Fields) {
    fn name(port: &Fields) -> String {
        port.get("name").and_then(Value::as_str).unwrap_or("").into()
    }
    let number = |port: &Fields| port.get("nodePort").and_then(Value::as_i64).unwrap_or(0);
    let ports = old.get("ports").and_then(Value::as_array);
    let known: BTreeMap<String, i64> = ports
        .into_iter()
        .flatten()
        .filter_map(Value::as_object)
        .map(|port| (name(port), number(port)))
        .collect();
    let taken: BTreeSet<i64> = each(new, "ports").map(|port| number(port)).collect();
    for port in each(new, "ports").filter(|port| number(port) == 0) {
        if let Some(kept) = known.get(&name(port))
            && *kept != 0
            && !taken.contains(kept)
        {
            port.insert("nodePort".into(), (*kept).into());
        }
    }
}

/// Drops a Service's node ports if the update left them unchanged, since they are then leftovers from its previous
/// type.
fn drop_node_ports(old: &Fields, new: &mut Fields) {
    let numbers = |spec: &mut Fields| -> Vec<Option<Value>> {
        let ports = each(spec, "ports");
        ports.map(|port| port.get("nodePort").cloned()).collect()
    };
    if numbers(&mut old.clone()) == numbers(new) {
        for port in each(new, "ports") {
            port.remove("nodePort");
        }
    }
}

/// Drops each of the named spec fields that the update left unchanged, since it is a leftover from the Service's
/// previous type.
fn drop_same(old: &Fields, new: &mut Fields, names: &[&str]) {
    for name in names {
        if old.get(*name) == new.get(*name) {
            new.remove(*name);
        }
    }
}

/// Rejects changes to immutable fields.
pub(super) fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let of = |at: &At<'_, '_>| at.value().and_then(|service| Type::of(Service::of(service)));
    let (was, is) = (of(old), of(new));
    let (old, new) = (old.field("spec"), new.field("spec"));
    if was == Some(Type::LoadBalancer) && was == is {
        let class = new.field("loadBalancerClass");
        if old.field("loadBalancerClass").value() != class.value() {
            errors.invalid_as(&class, class.value(), "may not change once set");
        }
    }
    if [old, new].iter().all(|spec| spec.field("healthCheckNodePort").exists()) {
        errors.immutable(&old, &new, &["healthCheckNodePort"]);
    }
    if was == Some(Type::ExternalName) || is == Some(Type::ExternalName) {
        return;
    }
    unchanged(&old.field("clusterIPs"), &new.field("clusterIPs"), errors);
    if !is_headless(&old) && !is_headless(&new) {
        unchanged(&old.field("ipFamilies"), &new.field("ipFamilies"), errors);
    }
}

/// Rejects changes to the existing items of a list.
fn unchanged(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let all = new.value().unwrap_or(&Value::Null);
    let pairs = old.each().zip(new.each());
    for (_, is) in pairs.filter(|(was, is)| was.text() != is.text()) {
        errors.invalid_as(&is, all, "may not change once set");
    }
}
