//! What an agent does when the servers deal no more with its certificate. Pure.

use skiff_api::identity::Refusal;

/// A refusal as a reverse connection brought it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Why.
    pub why: Refusal,
    /// Whether the servers had dealt with this process before.
    pub worked: bool,
}

/// What the agent has to judge a refusal by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Means {
    /// Whether there is a token that may help.
    pub has_token: bool,
    /// Whether the certificate has expired by this machine's clock.
    pub has_expired: bool,
}

/// What helps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Joining again, with the token at hand.
    Join,
    /// Going on as before, until there is a token that helps.
    Wait,
    /// Nothing that an agent can do by itself.
    End,
}

/// What helps against a refusal.
///
/// Whoever removes a node while its agent runs wants it to go, whatever token it was once given; whoever
/// starts an agent with a token wants it to come. That the CA was replaced can be anybody's claim who stands
/// between the agent and the servers: it ends no agent. Nor does one server whose clock is wrong: that a
/// certificate has expired is true if this machine's clock says so as well.
#[must_use]
pub const fn remedy(refused: Refused, means: Means) -> Remedy {
    let has_token = means.has_token;
    match refused.why {
        Refusal::Removed if refused.worked => Remedy::End,
        Refusal::Expired if !means.has_expired => Remedy::Wait,
        Refusal::Removed | Refusal::Expired | Refusal::OtherCa if has_token => Remedy::Join,
        Refusal::OtherCa => Remedy::Wait,
        Refusal::Removed | Refusal::Expired | Refusal::OtherKey | Refusal::Taken => Remedy::End,
    }
}

/// What happened and what to do, for whoever reads the agent's last line.
#[must_use]
pub fn words(node: &str, why: Refusal) -> String {
    match why {
        Refusal::Removed => format!(
            "node {node} was removed from the cluster; to bring it back, start its agent with a new \
             token (see `skiff token create`)"
        ),
        Refusal::OtherKey => format!(
            "the name {node} belongs to another machine's key by now; start this agent with another \
             --name, an empty --data-dir and a token, or free the name: skiff node remove {node}"
        ),
        Refusal::Expired => format!(
            "the certificate of node {node} has expired, since it was not renewed for too long; start \
             its agent with a new token (see `skiff token create`)"
        ),
        Refusal::OtherCa => format!(
            "a server has a different CA than node {node}: it belongs to another cluster. If that server was \
             rebuilt, start it with an empty --data-dir, --join and a token. Only if the cluster's CA was \
             replaced, or an older backup restored, give the agent a new token (see `skiff token create`)"
        ),
        Refusal::Taken => format!(
            "another agent speaks for node {node}, with the same key: was the data directory copied? \
             Stop the other, or start this one with another --name, an empty --data-dir and a token"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_helps_who_may_come_back() {
        use Refusal::{Expired, OtherCa, OtherKey, Removed, Taken};
        use Remedy::{End, Join, Wait};
        // name, why, worked before, has a token
        let means = |has_token| Means {
            has_token,
            has_expired: true,
        };
        let cases = [
            ("removed while it ran", Removed, true, true, End),
            ("removed, started again", Removed, false, true, Join),
            ("removed, without a token", Removed, false, false, End),
            ("off for too long", Expired, false, true, Join),
            ("suspended for too long", Expired, true, true, Join),
            (
                "off for too long, without a token",
                Expired,
                false,
                false,
                End,
            ),
            ("its name is another's", OtherKey, false, true, End),
            ("copied", Taken, false, true, End),
            ("of a CA that was replaced", OtherCa, true, true, Join),
            ("or so somebody says", OtherCa, true, false, Wait),
        ];
        for (name, why, worked, has_token, expected) in cases {
            let refused = Refused { why, worked };
            assert_eq!(remedy(refused, means(has_token)), expected, "{name}");
            assert!(words("n1", why).contains("n1"), "{name}");
        }
        let mistaken = Refused {
            why: Expired,
            worked: true,
        };
        for has_token in [true, false] {
            let means = Means {
                has_token,
                has_expired: false,
            };
            assert_eq!(remedy(mistaken, means), Wait, "the server's clock is wrong");
        }
    }
}
