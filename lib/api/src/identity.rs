//! Constants and types that identify nodes, pods, users and the cluster itself. Shared by servers, agents and the CLI.

/// The ConfigMap in each namespace that holds the cluster's CA certificates under `ca.crt`.
pub const ROOT_CA: &str = "kube-root-ca.crt";

/// Where containers find their ServiceAccount's token.
pub const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The name of the token volume in a stored pod. Add-ons recognise it by Kubernetes' prefix, `kube-api-access-`.
pub const TOKEN_VOLUME: &str = "kube-api-access-skiff";
/// Lifetime of the default token. Long, as in Kubernetes, because some programs read the token only once. The token
/// always expires with its pod.
const TOKEN_SECONDS: i64 = 365 * 24 * 3600;

/// The projected volume with `token`, `ca.crt` and `namespace`, including its defaults.
#[must_use]
pub fn token_volume(name: &str) -> serde_json::Value {
    serde_json::json!({"name": name, "projected": {"defaultMode": 0o644, "sources": [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_SECONDS}},
        {"configMap": {"name": ROOT_CA, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}]}},
    ]}})
}

/// Whether a container's own mount conflicts with the token's. One at `/run/secrets` does: it may be read-only, so the
/// token's mount point could not be created inside it. In most images, `/var/run` links to `/run`.
#[must_use]
pub fn blocks_token_mount(path: &str) -> bool {
    matches!(path.trim_end_matches('/'), TOKEN_PATH | "/run/secrets")
}

/// The label that marks a ConfigMap in `kube-system` as the record of a user. A user's certificate is valid only while
/// that record exists.
pub const USER_RECORD: &str = "skiff.io/user";

/// The Node annotation that binds the node's name to its key: the hex SHA-256 of the public key. During key rotation it
/// holds two comma-separated hashes.
pub const PUBLIC_KEY: &str = "skiff.io/public-key";

/// The cluster's instance name, such as `skiff-a1b2c3`, which marks its containers, networks and nftables rules on a
/// node. It is derived from the hex SHA-256 of the cluster's first CA certificate, and does not change on CA rotation.
#[must_use]
pub fn instance_of_ca(ca_hash: &str) -> String {
    format!("{INSTANCE}{}", ca_hash.get(..INSTANCE_DIGITS).unwrap_or(""))
}

/// Whether `text` has the format that [`instance_of_ca`] produces.
#[must_use]
pub fn is_instance(text: &str) -> bool {
    let digits = text.strip_prefix(INSTANCE).unwrap_or_default();
    digits.len() == INSTANCE_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

const INSTANCE: &str = "skiff-";

/// The number of hex digits taken from the CA's hash. Six are enough to distinguish the clusters on one Docker daemon,
/// and fit a 24-bit VXLAN id exactly.
const INSTANCE_DIGITS: usize = 6;

/// The Node annotation that identifies the CA that signed the node's newest certificate: the hex SHA-256 of the CA
/// certificate. Written by the servers.
pub const CERTIFIED_BY: &str = "skiff.io/certified-by";

/// Why a server rejects a node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// There is no Node of that name: it was deleted, or never joined this cluster.
    Removed,
    /// The node name is bound to a different key.
    OtherKey,
    /// The certificate has expired.
    Expired,
    /// Another process is currently connected as this node, with the same key.
    Taken,
    /// The certificate was signed by a CA that the peer does not trust, because the cluster's CA was replaced.
    OtherCa,
}

impl Refusal {
    /// All variants.
    pub const ALL: [Self; 5] =
        [Self::Removed, Self::OtherKey, Self::Expired, Self::Taken, Self::OtherCa];

    /// The wire representation.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Removed => "removed",
            Self::OtherKey => "other-key",
            Self::Expired => "expired",
            Self::Taken => "taken",
            Self::OtherCa => "other-ca",
        }
    }

    /// Parses the result of [`Refusal::word`].
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|refusal| refusal.word() == word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_named_after_its_first_ca() {
        let name = instance_of_ca(&"a1b2c3d4".repeat(8));
        assert_eq!(name, "skiff-a1b2c3");
        assert!(is_instance(&name));
        for wrong in ["", "skiff-", "skiff-a1b2c", "skiff-a1b2cx", "skiff-a1b2c3-n1"] {
            assert!(!is_instance(wrong), "{wrong}");
        }
    }

    #[test]
    fn refusals_round_trip() {
        for refusal in Refusal::ALL {
            assert_eq!(Refusal::parse(refusal.word()), Some(refusal));
        }
        assert_eq!(Refusal::parse("tired"), None);
    }
}
