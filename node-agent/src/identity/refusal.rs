//! Decides what an agent does when the servers reject its certificate. Pure.

use skiff_api::identity::Refusal;

/// A server's rejection of this agent, received on the agent's tunnel (reverse connection).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The reason for the rejection.
    pub why: Refusal,
    /// Whether the server had accepted this process earlier.
    pub was_accepted: bool,
}

/// The local facts that determine how to handle a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RejectionContext {
    /// Whether the agent has a join token that could fix the rejection.
    pub has_token: bool,
    /// Whether the certificate has expired according to the local clock.
    pub has_expired: bool,
}

/// What the agent does when a server rejects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Rejoin with the configured token.
    Join,
    /// Keep running and wait, for example for a usable token.
    Wait,
    /// Exit: the agent cannot fix this itself.
    Exit,
}

/// Decides how to handle a rejection.
///
/// - A node removed while its agent runs must stay removed, even if the agent has a token. An agent started with a
///   token rejoins.
/// - A CA mismatch never stops the agent, because a man in the middle could fake one.
/// - An expiry never stops a service, because a corrected clock may undo it. The agent rejoins only if its own clock
///   agrees.
#[must_use]
pub const fn remedy(refused: Refused, context: RejectionContext) -> Remedy {
    let has_token = context.has_token;
    match refused.why {
        Refusal::Removed if refused.was_accepted => Remedy::Exit,
        Refusal::Expired if !context.has_expired => Remedy::Wait,
        Refusal::Removed | Refusal::Expired | Refusal::OtherCa if has_token => Remedy::Join,
        Refusal::Expired | Refusal::OtherCa => Remedy::Wait,
        Refusal::Removed | Refusal::OtherKey | Refusal::Taken => Remedy::Exit,
    }
}

/// The message for a rejection: what happened and how to fix it.
#[must_use]
pub fn message(node: &str, why: Refusal) -> String {
    match why {
        Refusal::Removed => format!(
            "node {node} was removed from the cluster; to bring it back, start its agent with a new \
             token (see `skiff token create`)"
        ),
        Refusal::OtherKey => format!(
            "the name {node} now belongs to another machine's key; start this agent with another --name, \
                 an empty --data-dir and a token, or free the name: skiff node remove {node} --yes"
        ),
        Refusal::Expired => format!(
            "the certificate of node {node} has expired; correct the clock if it is wrong, or start its \
                 agent with a new token (see `skiff token create`)"
        ),
        Refusal::OtherCa => format!(
            "a server has a different CA than node {node}: it belongs to another cluster. If that server was \
             rebuilt, start it with an empty --data-dir, --join and a token. Only if the cluster's CA was \
             replaced, or an older backup restored, give the agent a new token (see `skiff token create`)"
        ),
        Refusal::Taken => format!(
            "another agent is running as node {node} with the same key: was the data directory copied? \
                 Stop the other agent, or start this one with another --name, an empty --data-dir and a token"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_for_a_rejection_depends_on_the_join_token() {
        use Refusal::{Expired, OtherCa, OtherKey, Removed, Taken};
        use Remedy::{Exit, Join, Wait};
        // Columns of `cases`: case name, rejection reason, whether the agent was accepted earlier in this run, whether
        // it has a join token, expected remedy.
        let context = |has_token| RejectionContext { has_token, has_expired: true };
        let cases = [
            ("removed while it ran", Removed, true, true, Exit),
            ("removed, started again", Removed, false, true, Join),
            ("removed, without a token", Removed, false, false, Exit),
            ("off for too long", Expired, false, true, Join),
            ("suspended for too long", Expired, true, true, Join),
            ("off for too long, without a token", Expired, false, false, Wait),
            ("its name is another's", OtherKey, false, true, Exit),
            ("copied", Taken, false, true, Exit),
            ("of a CA that was replaced", OtherCa, true, true, Join),
            ("or so somebody says", OtherCa, true, false, Wait),
        ];
        for (name, why, was_accepted, has_token, expected) in cases {
            let refused = Refused { why, was_accepted };
            assert_eq!(remedy(refused, context(has_token)), expected, "{name}");
            assert!(message("n1", why).contains("n1"), "{name}");
        }
        let mistaken = Refused { why: Expired, was_accepted: true };
        for has_token in [true, false] {
            let context = RejectionContext { has_token, has_expired: false };
            assert_eq!(remedy(mistaken, context), Wait, "the server's clock is wrong");
        }
    }
}
