//! What a PersistentVolume of the class `replicated` records about its copies, and an administrator's requests for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::replication::{ImageId, Placement};
use super::scrub::ScrubStatus;
use crate::BadTime;
use crate::json::{annotation, text};

/// The provisioner and CSI driver name of replicated volumes.
pub const DRIVER: &str = "replicated.skiff.io";
/// Volume annotation: the [`Record`], as JSON. Only the leader changes it.
pub const RECORD: &str = "skiff.io/replication";
/// Node annotation: the replication port. Only nodes that can hold copies have it.
pub const PORT_ANNOTATION: &str = "skiff.io/replication-port";
/// The number of copies of a volume, unless its claim or class asks for another.
pub const DEFAULT_COPIES: usize = 2;

/// The name of a replicated volume's image on its nodes; `None` for other volumes.
#[must_use]
pub fn image(volume: &Value) -> Option<&str> {
    let name = text(volume, "/spec/csi/volumeHandle");
    (text(volume, "/spec/csi/driver") == DRIVER && super::is_directory_name(name)).then_some(name)
}

/// A volume's placement, with what the leader has observed and was asked to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Record {
    /// Where the copies are.
    pub placement: Placement,
    /// The record was restored, so the nodes may know a newer placement. Nothing changes until they have reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
    /// The node that an administrator has declared off in a recovery. An unconfirmed record does not wait for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_node: Option<String>,
    /// A summary of `copies`.
    pub health: Health,
    /// The state of each node's copy.
    pub copies: BTreeMap<String, CopyStatus>,
    /// What the volume waits for, and what to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The node that a copy is being moved to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving_to: Option<String>,
    /// The node that gives up its copy after the move, if an administrator chose one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving_from: Option<String>,
    /// The node whose copy an administrator has asked to promote. The leader's next pass does that or drops the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promoting: Option<String>,
    /// The nodes whose newer writes an administrator has given up by a promotion, until they have lost them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub given_up: BTreeSet<String>,
    /// The number of working copies that the volume should have.
    #[serde(default = "default_copies")]
    pub wanted_copies: usize,
    /// The checks of its data.
    #[serde(default)]
    pub scrub: ScrubStatus,
    /// When the leader last wrote the record, in milliseconds since the Unix epoch.
    pub updated_millis: i64,
}

const fn default_copies() -> usize {
    DEFAULT_COPIES
}

/// How well a volume is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Health {
    /// The wanted number of copies hold every acknowledged write.
    InSync,
    /// A missing copy is being created or brought up to date.
    Rebuilding,
    /// Fewer copies are usable than the volume should have.
    Degraded,
    /// The primary cannot serve the volume.
    Unavailable,
}

/// The leader's latest observation of one copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct CopyStatus {
    /// What the copy is doing.
    pub state: CopyState,
    /// When `state` last changed, in milliseconds since the Unix epoch.
    pub since_millis: i64,
    /// How long it has been away, which a short return does not reset.
    pub away: BadTime,
    /// The progress of a rebuild.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<u64>,
    /// The image that was last in sync, unless the node has lost it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageId>,
    /// When the copy became stale, in RFC 3339. `None` if it is in sync, or never was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_since: Option<String>,
    /// A resync has begun to overwrite the stale copy, so it may mix old and new blocks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// Its volume process keeps no checksums, so damage is not noticed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
    /// Its disk has gone back to an earlier state, and no resync has begun since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_rolled_back: bool,
    /// It has writes that the primary lacks. It has left the placement, and stays as it is until a promotion.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_kept: bool,
    /// The cause of `state`, as a node reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The state of one copy, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CopyState {
    /// It holds every acknowledged write.
    InSync,
    /// The primary is bringing it up to date.
    Rebuilding,
    /// It was assigned moments ago.
    #[default]
    Creating,
    /// It lacks writes, and the primary is not connected to it.
    Stale,
    /// Its volume process does not answer.
    Unresponsive,
    /// Its node is unreachable.
    Unreachable,
    /// Its image cannot be created, has failed or is lost.
    Failed,
}

/// An administrator's request for a claim. The body of `POST` [`crate::protocol::VOLUME_REPLICATION`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operation {
    /// Reserves a replicated volume for the data of a `local` claim. [`super::Step::Switch`] completes the conversion.
    Convert {
        /// The node of the first copy; if `None`, the server chooses one.
        node: Option<String>,
    },
    /// Builds a copy on another node, and then removes one.
    Move {
        /// The node that gets a copy.
        to: String,
        /// The node that gives up its copy; if `None`, the secondary.
        from: Option<String>,
    },
    /// Makes a copy the primary although it may lack writes.
    Promote {
        /// The copy's node.
        node: String,
        /// The version of the placement for which the administrator has accepted the loss.
        version: u64,
    },
    /// Reads all copies, and repairs damage.
    Scrub {
        /// The node whose data is accepted wherever no copy is proven right.
        keep: Option<String>,
    },
}

impl Record {
    /// The record of a placement whose nodes have not reported yet.
    #[must_use]
    pub const fn new(placement: Placement) -> Self {
        Self {
            placement,
            is_unconfirmed: false,
            lost_node: None,
            health: Health::Rebuilding,
            copies: BTreeMap::new(),
            problem: None,
            moving_to: None,
            moving_from: None,
            promoting: None,
            given_up: BTreeSet::new(),
            wanted_copies: DEFAULT_COPIES,
            scrub: ScrubStatus::new(),
            updated_millis: 0,
        }
    }

    /// The record of a PersistentVolume; `None` if it is not replicated.
    #[must_use]
    pub fn of(volume: &Value) -> Option<Self> {
        serde_json::from_str(annotation(volume, RECORD)).ok()
    }

    /// The state of the copy on `node`.
    #[must_use]
    pub fn state(&self, node: &str) -> CopyState {
        let status = self.copies.get(node);
        status.map(|status| status.state).unwrap_or_default()
    }

    /// The nodes that hold a copy, the primary first.
    pub fn nodes(&self) -> impl Iterator<Item = &str> {
        let primary = self.placement.primary.as_str();
        let all = self.placement.copies.keys().map(String::as_str);
        std::iter::once(primary).chain(all.filter(move |node| *node != primary))
    }

    /// The nodes whose copies are in sync and working, the primary first.
    pub fn healthy(&self) -> impl Iterator<Item = &str> {
        self.nodes().filter(|node| self.state(node) == CopyState::InSync)
    }

    /// The nodes whose copies keep no checksums.
    pub fn unchecked(&self) -> impl Iterator<Item = &str> {
        self.copies.iter().filter(|(_, copy)| copy.is_unchecked).map(|(node, _)| node.as_str())
    }

    /// The nodes whose copies are kept, because they have writes that the primary lacks.
    pub fn kept(&self) -> impl Iterator<Item = &str> {
        self.copies.iter().filter(|(_, copy)| copy.is_kept).map(|(node, _)| node.as_str())
    }

    /// Whether promoting the copy on `node` only confirms the primary against the kept copies.
    #[must_use]
    pub fn is_confirmation(&self, node: &str) -> bool {
        let is_working = node == self.placement.primary && self.state(node) == CopyState::InSync;
        is_working && !self.is_unconfirmed && self.kept().next().is_some()
    }

    /// The nodes whose data is given up if the copy on `node` is promoted.
    #[must_use]
    pub fn given_up_for(&self, node: &str) -> Vec<&str> {
        if self.is_confirmation(node) {
            return self.kept().collect();
        }
        self.copies.keys().map(String::as_str).filter(|other| *other != node).collect()
    }

    /// The progress of the most advanced rebuild.
    #[must_use]
    pub fn percent(&self) -> Option<u64> {
        self.copies.values().filter_map(|copy| copy.percent).max()
    }

    /// The health in a few words, such as `rebuilding 40%`.
    #[must_use]
    pub fn summary(&self) -> String {
        let percent = self.percent().unwrap_or(0);
        let redundancy = match (self.health, &self.moving_to) {
            (Health::InSync, None) => "in sync".into(),
            (Health::InSync, Some(node)) => format!("in sync, moving to {node} {percent}%"),
            (Health::Rebuilding, _) => format!("rebuilding {percent}%"),
            (Health::Degraded, _) => "degraded".into(),
            (Health::Unavailable, _) => "unavailable".into(),
        };
        match (self.scrub.damaged_bytes, self.health) {
            (0, _) => redundancy,
            (_, Health::InSync) => "damaged".into(),
            _ => format!("damaged, {redundancy}"),
        }
    }

    /// What promoting the copy on `node` by force would lose.
    ///
    /// # Errors
    /// Why that copy cannot or need not be promoted.
    pub fn promotion_loss(&self, node: &str) -> Result<String, String> {
        let nodes = self.nodes().collect::<Vec<_>>().join(", ");
        let missing =
            || format!("node {node} has no copy of the volume; its copies are on {nodes}");
        let copy = self.copies.get(node).ok_or_else(missing)?;
        if copy.is_kept {
            let primary = &self.placement.primary;
            return Ok(format!(
                "Everything written on {primary} since the copies diverged will be lost."
            ));
        }
        if self.is_confirmation(node) {
            return Ok("The writes that this copy lacks will be lost.".into());
        }
        if let Some(good) = self.healthy().next()
            && !self.is_unconfirmed
        {
            return Err(format!(
                "the copy on {good} is in sync, so no promotion is needed; the volume follows its pod"
            ));
        }
        if !matches!(copy.state, CopyState::InSync | CopyState::Stale) {
            return Err(format!("the copy on {node} {copy}"));
        }
        let loss = match &copy.stale_since {
            _ if copy.is_rolled_back => {
                "Everything written after the snapshot of its disk will be lost.".into()
            }
            Some(time) => format!("Everything written after {time} will be lost."),
            None if self.is_unconfirmed => {
                "If the volume was written while this copy was disconnected, those writes will be lost.".into()
            }
            None => {
                return Err(format!("the copy on {node} was never complete"));
            }
        };
        let is_partial = copy.is_partial || (copy.state == CopyState::Stale && self.is_unconfirmed);
        Ok(if is_partial {
            format!(
                "{loss} An interrupted resync may have left this copy CORRUPT; prefer a backup."
            )
        } else {
            loss
        })
    }
}

/// Completes the phrase "the copy on NODE".
impl fmt::Display for CopyStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.state {
            _ if self.is_kept => "has writes that the primary lacks, and is kept",
            _ if self.is_rolled_back => "has gone back to an earlier state of its disk",
            CopyState::InSync => "is in sync",
            CopyState::Rebuilding => "is being rebuilt",
            CopyState::Creating => "is being created",
            CopyState::Stale => "is stale",
            CopyState::Unresponsive => "does not respond",
            CopyState::Unreachable => "is unreachable",
            CopyState::Failed => "has failed",
        })?;
        let problem = self.problem.as_ref();
        problem.map_or(Ok(()), |problem| write!(f, " ({problem})"))
    }
}
