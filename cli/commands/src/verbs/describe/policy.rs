//! `skiff describe` for NetworkPolicies.

use serde_json::Value;
use skiff_api::LabelSelector;
use skiff_objects::{NetworkPolicy, NetworkPolicyPort, NetworkPolicyRule};

use super::sheet::{Sheet, joined};
use crate::json;
use crate::output::table::non_empty_or;
use skiff_api::jsonpath::shown;

/// The field names and labels for one traffic direction of a policy.
struct Direction {
    /// The value in `policyTypes`.
    word: &'static str,
    /// The spec field that holds the rules; also used in the output.
    field: &'static str,
    /// JSON pointer to a rule's peers.
    peers: &'static str,
    peers_title: &'static str,
    /// What a peer is in this direction: the source or the destination of the traffic.
    peer_role: &'static str,
}

const DIRECTIONS: [Direction; 2] = [
    Direction {
        word: "Ingress",
        field: "ingress",
        peers: "/from",
        peers_title: "From",
        peer_role: "source",
    },
    Direction {
        word: "Egress",
        field: "egress",
        peers: "/to",
        peers_title: "To",
        peer_role: "destination",
    },
];

pub(super) fn describe(object: &NetworkPolicy, sheet: &mut Sheet) {
    sheet.field(0, "Name", json::name(object));
    sheet.field(0, "Namespace", json::namespace(object));
    let created = object.metadata().creation_timestamp_text();
    sheet.field(0, "Created on", created);
    sheet.map("Labels", object, "/metadata/labels", "=");
    sheet.map("Annotations", object, "/metadata/annotations", ": ");
    sheet.heading(0, "Spec");
    let pods = selector(object.spec().pod_selector());
    let all_pods = "<none> (Allowing the specific traffic to all pods in this namespace)";
    let pods = non_empty_or(&pods, all_pods);
    sheet.line(1, &format!("PodSelector:     {pods}"));
    for direction in &DIRECTIONS {
        if object.spec().policy_types().iter().any(|word| word == direction.word) {
            sheet.line(1, &format!("Allowing {} traffic:", direction.field));
            rules(object, direction, sheet);
        } else {
            sheet.line(1, &format!("Not affecting {} traffic", direction.field));
        }
    }
    let types = joined(object, "/spec/policyTypes", ", ");
    sheet.line(1, &format!("Policy Types: {types}"));
}

fn rules(object: &Value, direction: &Direction, sheet: &mut Sheet) {
    let (field, role) = (direction.field, direction.peer_role);
    let rules = json::items(object, &format!("/spec/{field}"));
    if rules.is_empty() {
        let isolated = format!("<none> (Selected pods are isolated for {field} connectivity)");
        sheet.line(2, &isolated);
    }
    for (index, rule) in rules.iter().enumerate() {
        if index > 0 {
            sheet.line(2, "----------");
        }
        let ports = NetworkPolicyRule::of(rule).ports();
        if ports.is_empty() {
            sheet.line(2, "To Port: <any> (traffic allowed to all ports)");
        }
        for other in ports {
            sheet.line(2, &format!("To Port: {}", port(other)));
        }
        let title = direction.peers_title;
        let peers = json::items(rule, direction.peers);
        if peers.is_empty() {
            let any = format!("{title}: <any> (traffic not restricted by {role})");
            sheet.line(2, &any);
        }
        for other in peers {
            sheet.heading(2, title);
            peer(other, sheet);
        }
    }
}

/// Formats a port, as in `80/TCP`, `8000-8010/TCP` or `<any>/UDP`.
fn port(port: &NetworkPolicyPort) -> String {
    let first = port.pointer("/port").map(shown).unwrap_or_else(|| "<any>".to_owned());
    let last = port.pointer("/endPort").map(shown);
    let last = last.map_or_else(String::new, |last| format!("-{last}"));
    format!("{first}{last}/{}", port.protocol())
}

fn peer(peer: &Value, sheet: &mut Sheet) {
    for (name, pointer) in
        [("NamespaceSelector", "/namespaceSelector"), ("PodSelector", "/podSelector")]
    {
        if let Some(found) = peer.pointer(pointer) {
            let text = selector(found);
            let text = non_empty_or(&text, "<none>");
            sheet.line(3, &format!("{name}: {text}"));
        }
    }
    if let Some(block) = peer.pointer("/ipBlock") {
        sheet.heading(3, "IPBlock");
        sheet.line(4, &format!("CIDR: {}", json::text(block, "/cidr")));
        let except = joined(block, "/except", ", ");
        sheet.line(4, format!("Except: {except}").trim_end());
    }
}

/// Formats a label selector in query syntax; `<error>` if it is invalid.
fn selector(value: &Value) -> String {
    LabelSelector::from_json(value)
        .map_or_else(|_| "<error>".to_owned(), |selector| selector.to_string())
}
