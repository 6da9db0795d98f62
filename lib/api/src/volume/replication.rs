//! The replicated record of a volume's copies, its safe transitions, and the messages between the leader and the nodes.
//! Every change to a [`Placement`] goes through one of its methods, and is written guarded.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::history::History;
use super::scrub::{ScrubReport, ScrubRequest};

/// The subdirectory of an agent's data directory that holds the images of replicated volumes.
pub const FOLDER: &str = "replicated";
/// The default TCP port on which nodes accept replication traffic.
pub const PORT: u16 = 6445;
/// The most copies of a volume: three, and another during a move or a rebuild.
pub const MAX_COPIES: usize = 4;

/// Identifies one image file. A node that lost its disk creates an image with another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageId(pub u64);

/// Identifies one run of a volume process. Only that run knows which of its writes the other copies lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunId(pub u64);

/// Where a volume's copies are, and which of them hold every acknowledged write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Placement {
    /// Increases with every change.
    pub version: u64,
    /// Increases when the primary changes, or restarts without having closed the volume. Copies refuse older epochs.
    pub epoch: u64,
    /// The size that the file system may use. Every in-sync copy has reserved it.
    pub size_bytes: u64,
    /// The node that may open the volume, and from which stale copies are rebuilt.
    pub primary: String,
    /// The run that has the volume open. If there is none, all in-sync copies are identical.
    pub writer: Option<RunId>,
    /// The nodes that hold a copy, each with its image if that is in sync.
    pub copies: BTreeMap<String, Option<ImageId>>,
}

/// A change that the primary asks for. It applies only to the version that the primary has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Proposal {
    /// Makes this run the writer.
    Open,
    /// Ends writing. If this run is the writer, it has synced all in-sync copies.
    Close,
    /// Marks a copy as stale, so that writes no longer wait for it.
    MarkStale(String),
    /// Marks a copy as in sync after a verified resync.
    MarkInSync(String, ImageId),
}

/// What the leader tells each node that holds a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    /// The volume's directory name; see [`super::is_directory_name`].
    pub name: String,
    /// A committed placement.
    pub placement: Placement,
    /// The space to reserve. It exceeds the placement's size during an expansion.
    pub reserve_bytes: u64,
    /// The other nodes of the placement.
    pub peers: BTreeMap<String, Peer>,
}

/// An assignment as the leader sends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Instruction {
    /// What the node stores.
    #[serde(flatten)]
    pub assignment: Assignment,
    /// The scrub that the primary should run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scrub: Option<ScrubRequest>,
}

impl From<Assignment> for Instruction {
    fn from(assignment: Assignment) -> Self {
        Self { assignment, scrub: None }
    }
}

/// How to reach and authenticate another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// The node's replication port.
    pub address: SocketAddr,
    /// The value of the Node's [`crate::identity::PUBLIC_KEY`] annotation.
    pub key_hash: String,
}

/// What a node tells the leader about its copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Report {
    /// The newest placement that the node has stored. `None` if the volume process does not answer.
    pub placement: Option<Placement>,
    /// The node's image.
    pub image: Option<ImageId>,
    /// The volume process.
    pub run: Option<RunId>,
    /// The change that the primary is waiting for.
    pub proposal: Option<Proposal>,
    /// The space reserved for the image.
    pub reserved_bytes: u64,
    /// Whether the copy is unusable: it could not be created, or its disk has failed.
    pub is_failed: bool,
    /// Why the copy is unusable or cannot grow.
    pub problem: Option<String>,
    /// From the primary: its connections to the other copies.
    pub links: BTreeMap<String, LinkReport>,
    /// Whether the copy keeps checksums of its data.
    pub has_checksums: bool,
    /// From a primary with checksums: what its checks have found.
    pub scrub: Option<ScrubReport>,
    /// How far the copy has been written. `None` from a process of version 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

impl Report {
    /// Whether this copy is proven to lack writes that the other one has.
    #[must_use]
    pub fn lacks_writes_of(&self, other: &Self) -> bool {
        let (Some(ours), Some(theirs)) = (&self.history, &other.history) else {
            return false;
        };
        // Steps of this run show only that the other report is more recent.
        let writer = theirs.writers().last().map(|(writer, _)| *writer);
        writer != self.run && theirs.is_ahead_of(ours)
    }
}

/// The primary's view of another copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct LinkReport {
    /// Whether the copy has accepted the connection.
    pub is_connected: bool,
    /// While a resync runs: how much of the volume is verified.
    pub verified_bytes: Option<u64>,
    /// The data and hashes that the latest resync has sent.
    pub resync_sent_bytes: u64,
    /// Why the last connection failed, while there is none.
    pub problem: Option<String>,
}

impl Placement {
    /// A new, empty volume. The primary's image is recorded with its first proposal.
    #[must_use]
    pub fn new(primary: &str, size_bytes: u64) -> Self {
        Self {
            version: 1,
            epoch: 0,
            size_bytes,
            primary: primary.into(),
            writer: None,
            copies: BTreeMap::from([(primary.into(), None)]),
        }
    }

    /// Whether no image has been recorded yet, so that the volume holds no data.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.epoch == 0
    }

    /// The image on `node`, if it is in sync.
    #[must_use]
    pub fn in_sync_image(&self, node: &str) -> Option<ImageId> {
        *self.copies.get(node)?
    }

    /// The nodes whose copies are in sync.
    pub fn in_sync(&self) -> impl Iterator<Item = &str> {
        self.copies.iter().filter_map(|(node, image)| image.map(|_| node.as_str()))
    }

    /// Whether `report` shows that `node` still has the in-sync image, and can serve it.
    #[must_use]
    pub fn can_serve(&self, node: &str, report: &Report) -> bool {
        let is_recorded = self.is_new() || self.in_sync_image(node) == report.image;
        report.image.is_some() && is_recorded && !report.is_failed
    }

    /// The placement after a report from `node`; `None` if it changes nothing.
    #[must_use]
    pub fn after_report(&self, node: &str, report: &Report) -> Option<Self> {
        let known = report.placement.as_ref()?;
        self.copies.get(node)?;
        // Nodes receive only committed placements, so the cluster was restored from an older backup.
        if known.version > self.version {
            let is_valid =
                known.copies.len() <= MAX_COPIES && known.copies.contains_key(&known.primary);
            return is_valid.then(|| known.clone());
        }
        if known != self || node != self.primary || !self.can_serve(node, report) {
            return None;
        }
        let run = report.run?;
        let mut next = self.next()?;
        let is_unclean = self.is_new() || self.writer.is_some_and(|writer| writer != run);
        match report.proposal.as_ref()? {
            proposal @ (Proposal::Open | Proposal::Close) => {
                if is_unclean {
                    next.restart_from(node, report.image);
                }
                next.writer = (*proposal == Proposal::Open).then_some(run);
            }
            Proposal::MarkStale(peer) | Proposal::MarkInSync(peer, _)
                if is_unclean || peer == node =>
            {
                return None;
            }
            Proposal::MarkStale(peer) => *next.copies.get_mut(peer)? = None,
            Proposal::MarkInSync(peer, image) => *next.copies.get_mut(peer)? = Some(*image),
        }
        Some(next)
    }

    /// Makes an in-sync copy the primary, given its node's recent report. If the volume is open, the other copies
    /// become stale, because they may differ in writes that were never acknowledged.
    #[must_use]
    pub fn promote(&self, node: &str, report: &Report) -> Option<Self> {
        self.copies.get(node)?;
        if node == self.primary || !self.can_serve(node, report) {
            return None;
        }
        let mut next = self.next()?;
        if self.writer.is_some() || self.is_new() {
            next.restart_from(node, report.image);
        } else {
            next.epoch = self.epoch.saturating_add(1);
            next.primary = node.into();
        }
        Some(next)
    }

    /// Makes any copy the primary, and so discards the writes that it lacks. Only for an administrator's command.
    #[must_use]
    pub fn promote_stale(&self, node: &str, report: &Report) -> Option<Self> {
        self.copies.get(node)?;
        let mut next = self.next()?;
        next.restart_from(node, Some(report.image?));
        Some(next)
    }

    /// Adds a stale copy, which the primary then rebuilds.
    #[must_use]
    pub fn add_copy(&self, node: &str) -> Option<Self> {
        let mut next = self.next()?;
        let is_added = next.copies.insert(node.into(), None).is_none();
        (is_added && next.copies.len() <= MAX_COPIES).then_some(next)
    }

    /// Removes a copy other than the primary's.
    #[must_use]
    pub fn remove_copy(&self, node: &str) -> Option<Self> {
        let mut next = self.next()?;
        next.copies.remove(node)?;
        (node != self.primary).then_some(next)
    }

    /// Raises the size, once every in-sync copy has reported that it reserved the space.
    #[must_use]
    pub fn grow(&self, size_bytes: u64, reserved_bytes: impl Fn(&str) -> u64) -> Option<Self> {
        // A new volume has no in-sync copy yet, and an older report could make a smaller image the first.
        let has_room =
            !self.is_new() && self.in_sync().all(|node| reserved_bytes(node) >= size_bytes);
        let next = self.next()?;
        (has_room && size_bytes > self.size_bytes).then_some(Self { size_bytes, ..next })
    }

    fn next(&self) -> Option<Self> {
        Some(Self { version: self.version.checked_add(1)?, ..self.clone() })
    }

    /// Starts an epoch in which only the copy on `node` is in sync.
    fn restart_from(&mut self, node: &str, image: Option<ImageId>) {
        self.epoch = self.epoch.saturating_add(1);
        self.primary = node.into();
        self.writer = None;
        for (holder, recorded) in &mut self.copies {
            *recorded = image.filter(|_| holder == node);
        }
    }
}
