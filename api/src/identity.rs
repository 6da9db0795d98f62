//! Who nodes, pods and users are, and what a cluster is called on a machine: the words that servers, agents and
//! the command line share about that.

/// The ConfigMap of each namespace that has the cluster's CAs under `ca.crt`.
pub const ROOT_CA: &str = "kube-root-ca.crt";

/// The label of the ConfigMaps in `kube-system` that each keep one user's certificate valid.
pub const USER_RECORD: &str = "skiff.io/user";

/// The annotation of a Node with the key that its name belongs to: the SHA-256 of the public key, in
/// hex. There are two of them, with a comma between, while a new key takes the place of an old one.
pub const PUBLIC_KEY: &str = "skiff.io/public-key";

/// The name that a cluster has on the machines of its nodes, `skiff-a1b2c3`: its containers, networks and
/// packet rules carry it. It comes from the SHA-256 (hex) of the certificate of the cluster's first CA, and
/// stays when another CA takes the place of that one.
#[must_use]
pub fn instance_of_ca(ca_hash: &str) -> String {
    format!("{INSTANCE}{}", ca_hash.get(..INSTANCE_DIGITS).unwrap_or(""))
}

/// Whether a text can be the name of a cluster, as [`instance_of_ca`] makes it.
#[must_use]
pub fn is_instance(text: &str) -> bool {
    let digits = text.strip_prefix(INSTANCE).unwrap_or_default();
    digits.len() == INSTANCE_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

const INSTANCE: &str = "skiff-";

/// Hex digits of the CA's hash: enough for the clusters that ever meet on one Engine, and just what the
/// number of a VXLAN network can hold.
const INSTANCE_DIGITS: usize = 6;

/// The annotation of a Node with the CA that has signed its newest certificate: the SHA-256 of the CA's
/// certificate, in hex. The servers write it.
pub const CERTIFIED_BY: &str = "skiff.io/certified-by";

/// Why a server deals no more with whoever shows a node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// There is no Node of that name: it was deleted, or never joined this cluster.
    Removed,
    /// The name belongs to another key.
    OtherKey,
    /// The certificate's time is over.
    Expired,
    /// Another process speaks for the node at the moment, with the same key.
    Taken,
    /// The certificate is of a CA that the other side does not trust: the cluster's CA was replaced.
    OtherCa,
}

impl Refusal {
    /// All of them.
    pub const ALL: [Self; 5] = [
        Self::Removed,
        Self::OtherKey,
        Self::Expired,
        Self::Taken,
        Self::OtherCa,
    ];

    /// The word on the wire.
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

    /// Reads [`Refusal::word`].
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
        for wrong in [
            "",
            "skiff-",
            "skiff-a1b2c",
            "skiff-a1b2cx",
            "skiff-a1b2c3-n1",
        ] {
            assert!(!is_instance(wrong), "{wrong}");
        }
    }

    #[test]
    fn the_words_read_back() {
        for refusal in Refusal::ALL {
            assert_eq!(Refusal::parse(refusal.word()), Some(refusal));
        }
        assert_eq!(Refusal::parse("tired"), None);
    }
}
