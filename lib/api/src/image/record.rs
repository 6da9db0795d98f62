//! What the cluster records about a loaded image, and the messages that carry it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::ImageName;

/// Size limit of an image: about twice the size of the largest in common use.
pub const BYTES_MAX: u64 = 64 << 30;
/// Twice the number of layers that Docker can mount.
pub const LAYERS_MAX: usize = 256;
/// Docker's limits for a repository and a tag, together.
const NAME_MAX: usize = 384;
/// The start of the names with which agents mark images.
pub const MARK_PREFIX: &str = "skiff.io/";
/// The start of a [`lack_mark`].
pub const LACK_PREFIX: &str = "skiff.io/lacks:";

const ALGORITHM: &str = "sha256:";

/// A SHA-256 digest, written as `sha256:HEX`. Its text is safe in a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

impl Digest {
    /// The 64 hexadecimal digits.
    #[must_use]
    pub fn hex(&self) -> &str {
        self.0.trim_start_matches(ALGORITHM)
    }

    /// The first 16 of them.
    #[must_use]
    pub fn short(&self) -> &str {
        self.hex().get(..16).unwrap_or_default()
    }
}

impl From<[u8; 32]> for Digest {
    fn from(hash: [u8; 32]) -> Self {
        let digits = hash.map(|byte| format!("{byte:02x}")).concat();
        Self(format!("{ALGORITHM}{digits}"))
    }
}

impl TryFrom<String> for Digest {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        let digits = text.strip_prefix(ALGORITHM).unwrap_or_default();
        let is_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        let is_valid = is_hex && digits.len() == 64;
        is_valid.then_some(Self(text)).ok_or(Invalid::Digest)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a record is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Invalid {
    #[error("a digest must be sha256: and 64 hexadecimal digits")]
    Digest,
    #[error("an image's name must be REPOSITORY:TAG, and its platform OS/ARCHITECTURE")]
    Name,
    #[error("an image has at most {LAYERS_MAX} layers and {} GiB", BYTES_MAX >> 30)]
    Size,
}

/// A layer or a configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Blob {
    /// The digest of the uncompressed bytes, which is the same in both of Docker's image stores.
    pub digest: Digest,
    /// Their number.
    pub size: u64,
}

/// The image that a name means on one platform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// `REPOSITORY:TAG`.
    pub name: String,
    /// Such as `linux/amd64`.
    pub platform: String,
    /// The configuration, which identifies the image.
    pub config: Blob,
    /// The layers, lowest first.
    pub layers: Vec<Blob>,
}

impl Record {
    /// The configuration, then the layers.
    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        std::iter::once(&self.config).chain(&self.layers)
    }

    /// The uncompressed size.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.blobs().map(|blob| blob.size).fold(0, u64::saturating_add)
    }

    /// Its normalized name.
    #[must_use]
    pub fn canonical(&self) -> String {
        ImageName::parse(&self.name).canonical()
    }

    /// The name in a Node's `status.images` which says that the node keeps a copy outside Docker.
    #[must_use]
    pub fn copy_mark(&self) -> String {
        format!("{MARK_PREFIX}copy:{}", self.config.digest.short())
    }

    /// # Errors
    /// If a name is malformed, or a limit is exceeded.
    pub fn validate(&self) -> Result<(), Invalid> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:".contains(c);
        let is_name =
            |text: &str| (1..=NAME_MAX).contains(&text.len()) && text.chars().all(is_allowed);
        let has_tag = ImageName::parse(&self.name).tag.is_some();
        if !(is_name(&self.name) && has_tag && is_name(&self.platform)) {
            return Err(Invalid::Name);
        }
        if self.layers.len() > LAYERS_MAX || self.size_bytes() > BYTES_MAX {
            return Err(Invalid::Size);
        }
        Ok(())
    }
}

/// The name in a Node's `status.images` which says that the node cannot get an image, if that is named by its digest.
#[must_use]
pub fn lack_mark(image: &str) -> Option<String> {
    let digest = Digest::try_from(ImageName::parse(image).digest?.to_owned()).ok()?;
    Some(format!("{LACK_PREFIX}{}", digest.short()))
}

/// The images of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Catalog {
    /// The number of nodes of each platform.
    pub platforms: BTreeMap<String, usize>,
    /// The images, by name.
    pub items: Vec<Entry>,
}

/// An image in a [`Catalog`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The image.
    #[serde(flatten)]
    pub record: Record,
    /// When it was recorded, in RFC 3339.
    pub loaded: String,
    /// The ready nodes that keep a copy.
    pub nodes: Vec<String>,
    /// Whether a pod or a workload uses it, or can be rolled back to it.
    pub in_use: bool,
}

/// The images of which a node keeps a copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    /// Those that it has, and those that it must fetch.
    pub records: Vec<Record>,
    /// Whether all records could be read. Otherwise the node must delete nothing.
    pub is_complete: bool,
}

/// The nodes that have each blob.
pub type Sources = BTreeMap<Digest, BTreeSet<String>>;

/// The result of sending something to nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Deliveries {
    /// The result on each node.
    pub nodes: Vec<Delivery>,
    /// The nodes that are not ready, if the request names no node.
    pub skipped: Vec<String>,
}

/// The result on one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The node's name.
    pub node: String,
    /// Its response.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// A node's response to a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// Success, with the names that its Docker now has.
    Images(Vec<String>),
    /// Failure, with the cause.
    Error(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sha256_in_lower_case_is_a_digest() {
        let good = Digest::from([0xab; 32]);
        assert_eq!(Digest::try_from(good.to_string()).as_ref(), Ok(&good));
        let path = format!("sha256:../{}", "a".repeat(61));
        for bad in ["", "sha256:ab", good.hex(), &good.to_string().replace('b', "B"), &path] {
            assert_eq!(Digest::try_from(bad.to_owned()), Err(Invalid::Digest), "{bad}");
        }
    }
}
