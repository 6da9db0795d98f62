//! Constants and accessors for claims and persistent volumes, shared by servers, agents and the CLI.

pub mod flush;
pub mod health;
pub mod history;
pub mod inventory;
pub mod replicated;
pub mod replication;
pub mod scrub;
pub mod trailer;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::{self, at, items, text, texts};
use crate::{Key, Kind, LabelSelector, Labels, quantity};

/// The provisioner and CSI driver name that selects Docker's volume drivers.
pub const DOCKER: &str = "docker.skiff.io";
/// The subdirectory of an agent's data directory that holds managed volumes.
pub const FOLDER: &str = "volumes";
/// Volume annotation: the measured size in bytes. If the annotation is set, the volume's directory once existed.
pub const USED: &str = "skiff.io/used-bytes";
/// Volume annotation that marks a copy of a claim: `NAMESPACE/CLAIM`. The volume binder ignores copies.
pub const COPY_OF: &str = "skiff.io/copy-of";
/// Annotation of a PersistentVolume that holds a copy of a claim: when the data was copied. Set only once the copy is
/// complete.
pub const TAKEN: &str = "skiff.io/taken";
/// Volume annotation: the destination of scheduled backups, `node/NAME` or `s3://BUCKET/KEY`.
pub const BACKUP_TO: &str = "skiff.io/backup-to";
/// Volume annotation: the interval between scheduled backups.
pub const BACKUP_EVERY: &str = "skiff.io/backup-every";
/// Claim annotation: for how long `skiff volume backup` may pause the containers that write to it; `0` for no pause.
pub const MAX_PAUSE: &str = "skiff.io/backup-max-pause";
/// Volume annotation: the location of the last backup, `pv/NAME` or `s3://BUCKET/KEY`.
pub const LAST_BACKUP: &str = "skiff.io/last-backup";
/// Volume annotation: when the last backup began.
pub const LAST_BACKUP_AT: &str = "skiff.io/last-backup-at";
/// Annotation of a PersistentVolume that holds a copy of a claim: a warning raised while the data was archived, such as
/// that a file shrank while it was read.
pub const BACKUP_WARNING: &str = "skiff.io/backup-warning";
/// Annotation of a PersistentVolume that holds an incomplete copy of a claim: when copying was last known to be in
/// progress. The copy expires a day after that time.
pub const COPYING_AT: &str = "skiff.io/copying-at";
/// How often the [`COPYING_AT`] annotation is renewed while a volume's data is being copied.
pub const RENEW_COPY_EVERY: Duration = Duration::from_secs(3600);

/// A change to API objects that precedes or follows copying a claim's data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Creates the PersistentVolume for a copy.
    Reserve {
        /// The node that will hold the copy; if `None`, the server chooses one.
        node: Option<String>,
        /// The operation that needs the copy.
        purpose: Purpose,
    },
    /// Records a complete backup.
    Record {
        /// The location of the backup: `pv/NAME` or `s3://BUCKET/KEY`.
        place: String,
        /// When the backup began.
        taken: String,
    },
    /// Swaps directories between the claim's PersistentVolume and the named PersistentVolume, which holds a copy of the
    /// data.
    Switch(String),
    /// Deletes the named copy after a move, unless a pod may have started to use its directory.
    Discard(String),
}

/// The operation for which a copy is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants are the subcommands of `skiff volume`")]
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
    at(volume, "/persistentVolumeClaim/claimName").as_str().map(str::to_owned)
}

/// The claim that a volume is bound to or reserved for.
#[must_use]
pub fn claim_ref(volume: &Value) -> Option<Key> {
    let name = at(volume, "/spec/claimRef/name").as_str()?;
    let namespace = text(volume, "/spec/claimRef/namespace");
    Some(Key::new(Kind::PersistentVolumeClaim, namespace, name))
}

/// The volume named in a claim's `spec.volumeName`.
#[must_use]
pub fn volume_ref(claim: &Value) -> Option<Key> {
    let name = text(claim, "/spec/volumeName");
    (!name.is_empty()).then(|| Key::cluster(Kind::PersistentVolume, name))
}

/// Whether a claim and a volume refer to each other. The claim's `spec.volumeName` alone is not trusted, because users
/// can set it.
#[must_use]
pub fn are_bound(claim: &Value, volume: &Value) -> bool {
    text(claim, "/spec/volumeName") == json::name(volume)
        && at(volume, "/spec/claimRef/uid") == text(claim, "/metadata/uid")
}

/// The claim's storage request, in bytes.
#[must_use]
pub fn request(claim: &Value) -> i64 {
    quantity::units(text(claim, "/spec/resources/requests/storage")).unwrap_or(i64::MAX)
}

/// The volume's capacity, in bytes.
#[must_use]
pub fn capacity(volume: &Value) -> i64 {
    quantity::units(text(volume, "/spec/capacity/storage")).unwrap_or(0)
}

/// The volume's last measured size, in bytes.
#[must_use]
pub fn used(volume: &Value) -> Option<i64> {
    json::annotation(volume, USED).parse().ok()
}

/// Whether a volume is a copy that is still being written, or whose backup, restore or move was interrupted.
#[must_use]
pub fn is_incomplete(volume: &Value) -> bool {
    !json::annotation(volume, COPY_OF).is_empty() && json::annotation(volume, TAKEN).is_empty()
}

/// A warning if the volume is an incomplete copy of `claim` that is not being deleted.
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

/// Whether `name` is valid for a managed volume's directory.
#[must_use]
pub fn is_directory_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The name of a managed volume's directory, from its `local.path`, which is relative to the agent's data directory.
#[must_use]
pub fn directory(volume: &Value) -> Option<&str> {
    let name = text(volume, "/spec/local/path").strip_prefix(FOLDER)?.strip_prefix('/')?;
    is_directory_name(name).then_some(name)
}

/// The single node that the volume's node affinity selects, by node name or host name label.
#[must_use]
pub fn node(volume: &Value) -> Option<&str> {
    let [term] = items(volume, "/spec/nodeAffinity/required/nodeSelectorTerms") else {
        return None;
    };
    let mut rules = items(term, "/matchFields").iter().chain(items(term, "/matchExpressions"));
    rules.find_map(|rule| {
        let (key, operator) = (text(rule, "/key"), text(rule, "/operator"));
        match (key, operator, items(rule, "/values")) {
            ("metadata.name" | "kubernetes.io/hostname", "In", [name]) => name.as_str(),
            _ => None,
        }
    })
}

/// Whether the volume's node affinity allows a node with this name and these labels.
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
