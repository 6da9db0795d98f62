//! Converts the result of the network checks into a node condition, and its changes into Events. Pure.

use serde_json::Value;
use skiff_network::check::Verdict;
use skiff_objects::AnyObject as _;

/// The node condition that is true while a network check fails. It sets no taint, because one firewall rule can fail
/// the checks of every node.
pub(super) const CONDITION: &str = "NetworkDegraded";

const PASSED: &str = "NetworkChecksPassed";

/// Maximum length of an Event message, in characters.
const EVENT_MESSAGE_MAX: usize = 1024;

/// The condition's status, reason and message; `None` leaves the condition unchanged.
pub(super) fn wanted(verdict: &Verdict) -> Option<(&'static str, &'static str, String)> {
    match verdict {
        Verdict::Pending => None,
        Verdict::Unavailable(why) => Some(("Unknown", "NetworkChecksOff", why.clone())),
        Verdict::Passed => Some(("False", PASSED, "all network checks pass".to_owned())),
        Verdict::Failed { reason, message } => Some(("True", reason, message.clone())),
    }
}

/// The type, reason and message of the Event to create, if `verdict` changes the condition on the Node `found`.
pub(super) fn event(
    verdict: &Verdict,
    found: &Value,
) -> Option<(&'static str, &'static str, String)> {
    let failed = found.condition(CONDITION).filter(|old| old.status() == "True");
    match (verdict, failed) {
        (Verdict::Failed { message, .. }, Some(old)) if old.message() == message => None,
        (Verdict::Failed { reason, message }, _) => {
            let message = message.chars().take(EVENT_MESSAGE_MAX).collect();
            Some(("Warning", reason, message))
        }
        (Verdict::Passed, Some(old)) => {
            let message = format!("The network problem {} has cleared.", old.reason());
            Some(("Normal", PASSED, message))
        }
        (Verdict::Passed, None) | (Verdict::Pending | Verdict::Unavailable(_), _) => None,
    }
}
