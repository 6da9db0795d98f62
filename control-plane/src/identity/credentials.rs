//! Revocation of node certificates. A node's certificate is valid only while a Node of that name exists and is bound to
//! the certificate's key, so deleting a Node revokes its certificates. [`revocation`] checks this for every request and
//! every open connection.

pub(crate) mod revocation;

use std::fmt;
use std::sync::Arc;

use skiff_api::identity::Refusal;
use skiff_api::{Key, Kind, Millis, Object, Reason, Status};
use skiff_engine::State;
use skiff_objects::{Node, Parse as _};

use crate::identity::auth::Identity;
use crate::identity::join::AGENT_ID;
use crate::identity::pki::sha256_hex;
use crate::util::now;

/// Hex SHA-256 of a public key's DER encoding, including the algorithm.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHash(Arc<str>);

impl KeyHash {
    /// Hashes a DER-encoded public key.
    #[must_use]
    pub(crate) fn of(public_key: &[u8]) -> Self {
        Self(sha256_hex(public_key).into())
    }

    /// Parses a hash from hex.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_hash = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hash.then(|| Self(text.into()))
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The relevant fields of a client certificate.
#[derive(Clone, Debug)]
pub(crate) struct ClientCertificate {
    pub(crate) identity: Identity,
    pub(crate) key: KeyHash,
    /// The DER-encoded name of the issuing CA.
    pub(crate) issuer: Box<[u8]>,
    /// When the certificate expires.
    pub(crate) until: Millis,
}

impl ClientCertificate {
    /// Parses a certificate that was already verified against the cluster's CA.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let (_, x509) = x509_parser::parse_x509_certificate(der).ok()?;
        let until = x509.validity().not_after.timestamp();
        Some(Self {
            identity: Identity::of_certificate(der)?,
            key: KeyHash::of(x509.public_key().raw),
            issuer: x509.issuer().as_raw().into(),
            until: Millis(until.saturating_mul(1000)),
        })
    }

    /// Whether the certificate has expired, by this machine's clock.
    pub(crate) fn has_expired(&self) -> bool {
        self.until <= now()
    }
}

/// Whether a key is valid for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeKeyStatus {
    Valid,
    /// The Node was created by a version that did not bind node names to keys.
    Unclaimed,
    Refused(Refusal),
}

/// Checks whether `key` may act as the node. `key` is `None` if another server has already checked it.
pub(crate) fn node_key_status(node: &str, key: Option<&KeyHash>, state: &State) -> NodeKeyStatus {
    let found = state.get(&Key::cluster(Kind::Node, node));
    let Some(found) = found.filter(|found| found.meta().deletion.is_none()) else {
        return NodeKeyStatus::Refused(Refusal::Removed);
    };
    let keys = found.node().map_or(&[][..], |node| &node.public_keys);
    match key {
        _ if keys.is_empty() && has_agent(found) => NodeKeyStatus::Unclaimed,
        // The Node was created manually for a machine that has not joined yet, so no existing certificate is valid for
        // it.
        _ if keys.is_empty() => NodeKeyStatus::Refused(Refusal::Removed),
        Some(key) if !keys.iter().any(|known| **known == *key.0) => {
            NodeKeyStatus::Refused(Refusal::OtherKey)
        }
        Some(_) | None => NodeKeyStatus::Valid,
    }
}

/// Whether any agent has ever reported for this Node. If not, the Node was created manually.
pub(crate) fn has_agent(node: &Object) -> bool {
    let value = node.parse::<Node>();
    let annotations = value.pointer("/metadata/annotations");
    let has_agent_id = annotations.is_some_and(|all| all.get(AGENT_ID).is_some());
    has_agent_id || value.status().has_node_info()
}

/// The comma-separated key hashes to record on a Node after a certificate renewal: the new key (`asked`), then the old
/// key (`presented`). The old key stays valid until the next renewal, because the agent may never receive the new
/// certificate.
pub(crate) fn renewed(presented: &KeyHash, asked: &KeyHash) -> String {
    if presented == asked { asked.to_string() } else { format!("{asked},{presented}") }
}

/// The 401 for a request with a certificate that is no longer valid.
pub(crate) fn refused(user: &str, refusal: Refusal) -> Status {
    let why = match refusal {
        Refusal::Removed => "the node was removed and must join again with a token",
        Refusal::OtherKey => "the node's name is bound to a different key",
        Refusal::Expired => "the client certificate has expired",
        Refusal::Taken => "another agent is already connected as this node",
        Refusal::OtherCa => "the certificate's CA was replaced",
    };
    Status::failure(Reason::Unauthorized, format!("User {user:?} is rejected: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use skiff_api::identity::PUBLIC_KEY;
    use skiff_engine::{Command, Write};

    fn state(keys: &str, leaving: bool) -> State {
        let mut node = json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "n1", "annotations": {PUBLIC_KEY: keys}},
            "status": {"nodeInfo": {"kubeletVersion": "v1"}}});
        if leaving {
            node["metadata"]["deletionTimestamp"] = json!("2001-01-01T00:00:00Z");
        }
        let by_hand = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "by-hand"}});
        let create = |node| Write::create(Object::from_value(node).unwrap());
        let mut state = State::default();
        state.apply(&Command {
            term: 1,
            at: Millis(0),
            writes: vec![create(node), create(by_hand)],
        });
        state
    }

    #[test]
    fn a_name_is_bound_to_its_key_until_the_node_is_deleted() {
        use NodeKeyStatus::{Refused, Unclaimed, Valid};
        use Refusal::{OtherKey, Removed};
        let [first, two, three] = [b"1", b"2", b"3"].map(|key| KeyHash::of(key));
        let both = renewed(&first, &two);
        let cases = [
            ("its key", "n1", first.to_string(), Some(&first), Valid),
            ("another", "n1", first.to_string(), Some(&two), Refused(OtherKey)),
            ("renewed, the new one", "n1", both.clone(), Some(&two), Valid),
            ("renewed, the old one", "n1", both.clone(), Some(&first), Valid),
            ("renewed, a third", "n1", both.clone(), Some(&three), Refused(OtherKey)),
            ("vouched for", "n1", both, None, Valid),
            ("of nobody yet", "n1", String::new(), Some(&first), Unclaimed),
            (
                "made for somebody else",
                "by-hand",
                first.to_string(),
                Some(&first),
                Refused(Removed),
            ),
            ("no such node", "n2", first.to_string(), Some(&first), Refused(Removed)),
            ("no such node, vouched for", "n2", first.to_string(), None, Refused(Removed)),
        ];
        for (name, node, keys, key, expected) in cases {
            assert_eq!(node_key_status(node, key, &state(&keys, false)), expected, "{name}");
        }
        let leaving = state(&first.to_string(), true);
        assert_eq!(node_key_status("n1", Some(&first), &leaving), Refused(Removed));
        assert_eq!(renewed(&first, &first), first.to_string());
    }
}
