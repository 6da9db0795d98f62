//! Claims and persistent volumes as servers, agents and the command line read them.

pub mod trailer;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::{self, at, items, text, texts};
use crate::{Key, Kind, LabelSelector, Labels, quantity};

/// The provisioner and CSI driver name that stands for Docker's volume drivers.
pub const DOCKER: &str = "docker.skiff.io";
/// The folder of an agent's data directory that holds managed volumes.
pub const FOLDER: &str = "volumes";
/// Annotation of a volume: the bytes that it takes. With it the directory is known to have existed.
pub const USED: &str = "skiff.io/used-bytes";
/// Annotation of a volume that is a copy: `NAMESPACE/CLAIM`. The binder leaves copies alone.
pub const COPY_OF: &str = "skiff.io/copy-of";
/// Annotation of a complete copy: the time of its content.
pub const TAKEN: &str = "skiff.io/taken";
/// Annotation of a volume: where scheduled backups go, `node/NAME` or `s3://BUCKET/KEY`.
pub const BACKUP_TO: &str = "skiff.io/backup-to";
/// Annotation of a volume: the time between scheduled backups.
pub const BACKUP_EVERY: &str = "skiff.io/backup-every";
/// Annotation of a volume: where its last backup is, `pv/NAME` or `s3://BUCKET/KEY`.
pub const LAST_BACKUP: &str = "skiff.io/last-backup";
/// Annotation of a volume: when its last backup began.
pub const LAST_BACKUP_AT: &str = "skiff.io/last-backup-at";
/// Annotation of a copy: the warning of the archive that filled it, such as that a file shrank.
pub const BACKUP_WARNING: &str = "skiff.io/backup-warning";
/// Annotation of an incomplete copy: when it was last known to be written. It expires a day later.
pub const COPYING_AT: &str = "skiff.io/copying-at";
/// How often the writer of a copy renews [`COPYING_AT`].
pub const RENEW_COPY_EVERY: Duration = Duration::from_secs(3600);

/// A change of objects before or after a claim's data is copied.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Creates the object of a copy.
    Reserve {
        /// Where the copy is made; the server chooses if there is none.
        node: Option<String>,
        /// What the copy is for.
        purpose: Purpose,
    },
    /// Records a complete backup.
    Record {
        /// `pv/NAME` or `s3://BUCKET/KEY`.
        place: String,
        /// When the backup began.
        taken: String,
    },
    /// Gives the claim the directory of this copy, and the copy the former directory of the claim.
    Switch(String),
    /// Deletes this copy after a move, unless a pod may have begun to use its directory.
    Discard(String),
}

/// What a copy is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the verbs of `skiff volume`")]
pub enum Purpose {
    Backup,
    Restore,
    Move,
}

/// The name of the claim behind one of a pod's volumes.
#[must_use]
pub fn claim_name(pod: &Value, volume: &Value) -> Option<String> {
    if volume.get("ephemeral").is_some() {
        return Some(format!("{}-{}", json::name(pod), text(volume, "/name")));
    }
    at(volume, "/persistentVolumeClaim/claimName")
        .as_str()
        .map(str::to_owned)
}

/// The claim that a volume is bound to or reserved for.
#[must_use]
pub fn claim_ref(volume: &Value) -> Option<Key> {
    let name = at(volume, "/spec/claimRef/name").as_str()?;
    Some(Key::new(
        Kind::PersistentVolumeClaim,
        text(volume, "/spec/claimRef/namespace"),
        name,
    ))
}

/// The volume that a claim names.
#[must_use]
pub fn volume_ref(claim: &Value) -> Option<Key> {
    let name = text(claim, "/spec/volumeName");
    (!name.is_empty()).then(|| Key::cluster(Kind::PersistentVolume, name))
}

/// Whether a claim and a volume name each other. The claim's word alone proves nothing: its user writes it.
#[must_use]
pub fn are_bound(claim: &Value, volume: &Value) -> bool {
    text(claim, "/spec/volumeName") == json::name(volume)
        && at(volume, "/spec/claimRef/uid") == text(claim, "/metadata/uid")
}

/// The bytes that a claim asks for.
#[must_use]
pub fn request(claim: &Value) -> i64 {
    quantity::units(text(claim, "/spec/resources/requests/storage")).unwrap_or(i64::MAX)
}

/// The bytes that a volume offers.
#[must_use]
pub fn capacity(volume: &Value) -> i64 {
    quantity::units(text(volume, "/spec/capacity/storage")).unwrap_or(0)
}

/// The bytes that a volume took when it was last measured.
#[must_use]
pub fn used(volume: &Value) -> Option<i64> {
    json::annotation(volume, USED).parse().ok()
}

/// Whether a volume is a copy that is still being written, or whose backup, restore or move was interrupted.
#[must_use]
pub fn is_incomplete(volume: &Value) -> bool {
    !json::annotation(volume, COPY_OF).is_empty() && json::annotation(volume, TAKEN).is_empty()
}

/// The warning about a volume, if it is an incomplete copy of this claim that nobody has deleted.
#[must_use]
pub fn leftover_warning(volume: &Value, claim: &Key) -> Option<String> {
    let is_leftover = is_incomplete(volume)
        && json::annotation(volume, COPY_OF) == format!("{}/{}", claim.namespace, claim.name)
        && at(volume, "/metadata/deletionTimestamp").is_null();
    let name = json::name(volume);
    is_leftover.then(|| {
        format!(
            "the copy pv/{name} is marked incomplete: it was interrupted, or is still being written; \
             `skiff delete pv {name}` removes it"
        )
    })
}

/// Whether a managed volume's directory may have this name.
#[must_use]
pub fn is_directory_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The name of a managed volume's directory. Its `local.path` is relative to the agent's data directory.
#[must_use]
pub fn directory(volume: &Value) -> Option<&str> {
    let name = text(volume, "/spec/local/path")
        .strip_prefix(FOLDER)?
        .strip_prefix('/')?;
    is_directory_name(name).then_some(name)
}

/// The one node that a volume names, by its name or by its host name.
#[must_use]
pub fn node(volume: &Value) -> Option<&str> {
    let [term] = items(volume, "/spec/nodeAffinity/required/nodeSelectorTerms") else {
        return None;
    };
    let mut rules = items(term, "/matchFields")
        .iter()
        .chain(items(term, "/matchExpressions"));
    rules.find_map(|rule| {
        match (
            text(rule, "/key"),
            text(rule, "/operator"),
            items(rule, "/values"),
        ) {
            ("metadata.name" | "kubernetes.io/hostname", "In", [name]) => name.as_str(),
            _ => None,
        }
    })
}

/// Whether a node can reach a volume.
#[must_use]
pub fn is_reachable(volume: &Value, node: &str, labels: &Labels) -> bool {
    let by_name = |rule: &Value| {
        texts(rule, "/values").any(|name| name == node) == (text(rule, "/operator") == "In")
    };
    let matches = |term: &Value| {
        let fields = items(term, "/matchFields");
        LabelSelector::from_json(term).is_ok_and(|selector| {
            !(selector.is_empty() && fields.is_empty())
                && selector.matches(labels)
                && fields.iter().all(by_name)
        })
    };
    let required = at(volume, "/spec/nodeAffinity/required");
    required.is_null() || items(required, "/nodeSelectorTerms").iter().any(matches)
}
