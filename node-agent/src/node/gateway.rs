//! The warning for a gateway that no administrator has approved yet. Pure.

use serde_json::Value;
use skiff_api::Millis;
use skiff_api::gateway::APPROVED;

use super::NodeFacts;
use super::facts::GATEWAY;

/// The warning message, if the node runs a gateway and the Node object `found` lacks the approval label.
pub(super) fn unapproved(facts: &NodeFacts, found: &Value) -> Option<String> {
    let labels = found.pointer("/metadata/labels");
    let approved = labels.and_then(|labels| labels.get(APPROVED));
    let is_approved = approved.is_some_and(|approved| approved == "true");
    let runs = facts.network.get(GATEWAY).is_some_and(Option::is_some);
    let name = &facts.name;
    (runs && !is_approved).then(|| {
        format!(
            "this node's gateway cannot read TLS certificates and its canary statistics are ignored until \
                 an administrator approves it: skiff label node {name} {APPROVED}=true"
        )
    })
}

/// Builds the Event that warns about the node's unapproved gateway. The Event's name is fixed, so it is never
/// duplicated.
pub(super) fn event(facts: &NodeFacts, found: &Value, message: &str, now: Millis) -> Value {
    let note = ("Warning", "GatewayNotApproved", message);
    super::event::object(&facts.name, found, "gateway-not-approved", note, now)
}
