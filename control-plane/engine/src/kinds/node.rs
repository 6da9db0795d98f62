//! Nodes: defaults, validation of taints and addresses, and table columns.

mod network;

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::OLD_LABELS;
use skiff_api::identity::{CERTIFIED_BY, PUBLIC_KEY};
use skiff_api::json::{annotation, text};
use skiff_objects::{AnyObject as _, Node};

use super::column::{AGE, Column, NAME, or_none};
use super::{PLAIN, Rules, quantities};
use crate::object::edit::{child, entry, fill};
use crate::object::field::{At, Errors};
use crate::object::names;

pub(super) static RULES: Rules = Rules {
    default,
    keep,
    validate,
    validate_update,
    validate_among: network::validate,
    validate_status: |node, errors| {
        for name in ["capacity", "allocatable"] {
            quantities::non_negative(&node.field("status").field(name), errors);
        }
    },
    columns: &[
        NAME,
        Column::text("Status", |node, _| status(Node::of(node)).into()),
        Column::text("Roles", |node, _| or_none(&roles(node)).into()),
        AGE,
        Column::text_at("Version", "/status/nodeInfo/kubeletVersion"),
        Column::text("Internal-IP", |node, _| address(Node::of(node), "InternalIP").into()).wide(),
        Column::text("External-IP", |node, _| address(Node::of(node), "ExternalIP").into()).wide(),
        Column::text("OS-Image", |node, _| known(Node::of(node), "osImage").into()).wide(),
        Column::text("Kernel-Version", |node, _| known(Node::of(node), "kernelVersion").into())
            .wide(),
        Column::text("Container-Runtime", |node, _| {
            known(Node::of(node), "containerRuntimeVersion").into()
        })
        .wide(),
    ],
    selectable: &["spec.unschedulable"],
    ..PLAIN
};

pub(super) const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Defaults `allocatable` to `capacity`, and `podCIDR` and `podCIDRs` to each other. Copies well-known labels to their
/// deprecated names.
fn default(value: &mut Value) {
    if let Some(Value::Object(spec)) = value.get_mut("spec") {
        if let Some(range) = spec.get("podCIDR").cloned() {
            fill(spec, "podCIDRs", vec![range]);
        } else if let Some(first) = spec.get("podCIDRs").and_then(|all| all.get(0)).cloned() {
            fill(spec, "podCIDR", first);
        }
    }
    if let Some(Value::Object(labels)) = entry(value, "metadata").get_mut("labels") {
        for (old, today, _) in OLD_LABELS {
            if let Some(value) = labels.get(today).cloned() {
                labels.insert(old.into(), value);
            }
        }
    }
    if let Some(Value::Object(status)) = value.get_mut("status")
        && let Some(capacity) = status.get("capacity").cloned()
    {
        fill(status, "allocatable", capacity);
    }
}

/// Preserves the annotations that bind a node name to the node's public key. Otherwise, replacing the Node object would
/// let a host with another key take the name.
fn keep(before: &Value, node: &mut Value) {
    for name in [PUBLIC_KEY, CERTIFIED_BY] {
        let known = annotation(before, name);
        if !known.is_empty() {
            fill(child(entry(node, "metadata"), "annotations"), name, known);
        }
    }
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    let mut seen = BTreeSet::new();
    for taint in spec.field("taints").each() {
        let (key, value, effect) =
            (taint.field("key"), taint.field("value"), taint.field("effect"));
        errors.check(&key, names::qualified);
        errors.check(&value, names::label_value);
        if effect.text().is_empty() {
            errors.required(&effect, "");
        } else {
            errors.one_of(&effect, &EFFECTS);
        }
        if !seen.insert((key.text(), effect.text())) {
            errors.duplicate(&taint, taint.value());
        }
    }
}

/// Rejects changes to a node's pod CIDRs and `providerID` once they are set. Pods may already have addresses from the
/// CIDRs.
fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let (old, new) = (old.field("spec"), new.field("spec"));
    for name in ["podCIDR", "podCIDRs", "providerID"] {
        let (was, is) = (old.field(name), new.field(name));
        if was.exists() && was.value() != is.value() {
            errors.forbidden(&is, "node updates may not change it except from \"\" to valid");
        }
    }
}

fn status(node: &Node) -> String {
    let ready = match node.condition("Ready").map(|condition| condition.status()) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    let cordoned = node.spec().unschedulable();
    let degraded = node.is("NetworkDegraded");
    format!(
        "{ready}{}{}",
        if degraded { ",NetworkDegraded" } else { "" },
        if cordoned { ",SchedulingDisabled" } else { "" }
    )
}

/// The node's roles, from its role labels, sorted and comma-separated.
fn roles(node: &Value) -> String {
    let role =
        |(key, value): (&'_ str, &'_ Value)| match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) => Some(role.to_owned()),
            None => (key == "kubernetes.io/role").then(|| value.as_str().unwrap_or("").to_owned()),
        };
    let roles: BTreeSet<String> = node
        .metadata()
        .labels()
        .entries()
        .filter_map(role)
        .filter(|role| !role.is_empty())
        .collect();
    roles.into_iter().collect::<Vec<_>>().join(",")
}

fn address<'a>(node: &'a Node, of: &str) -> &'a str {
    let found = node.status().addresses().iter().find(|address| address.type_() == of);
    or_none(found.map_or("", |address| address.address()))
}

fn known<'a>(node: &'a Node, field: &str) -> &'a str {
    match text(node.status().node_info(), &format!("/{field}")) {
        "" => "<unknown>",
        text => text,
    }
}
