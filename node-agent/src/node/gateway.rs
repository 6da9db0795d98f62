//! A node's gateway that no administrator has approved: what it lacks, and which command helps. Pure.

use serde_json::Value;
use skiff_api::Millis;
use skiff_api::gateway::APPROVED;

use super::Facts;
use super::facts::GATEWAY;

/// What to tell, if the node runs a gateway and its object, as found, does not approve it.
pub(super) fn unapproved(facts: &Facts, found: &Value) -> Option<String> {
    let labels = found.pointer("/metadata/labels");
    let approved = labels.and_then(|labels| labels.get(APPROVED));
    let is_approved = approved.is_some_and(|approved| approved == "true");
    let runs = facts.network.get(GATEWAY).is_some_and(Option::is_some);
    let name = &facts.name;
    (runs && !is_approved).then(|| {
        format!(
            "the gateway of this node may read no certificates and is not asked about canaries until \
             an administrator approves it: skiff label node {name} {APPROVED}=true"
        )
    })
}

/// The same as an event about the node. Its name is always the same, so there is one of it.
pub(super) fn event(facts: &Facts, found: &Value, message: &str, now: Millis) -> Value {
    let note = ("Warning", "GatewayNotApproved", message);
    super::event::object(&facts.name, found, "gateway-not-approved", note, now)
}
