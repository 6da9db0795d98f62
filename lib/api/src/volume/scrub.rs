//! The checks of a replicated volume's data: what the leader asks for, what the primary reports, and what is recorded.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The most damaged blocks that are named.
pub const LISTED_BLOCKS_MAX: usize = 8;

/// Asks the primary to read all data on all in-sync copies, and to repair what it can.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct ScrubRequest {
    /// Increases with each request.
    pub id: u64,
    /// The node whose data an administrator accepts wherever no copy is proven right.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
}

/// What the primary has found since it became the primary, in scrubs and in ordinary reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct ScrubReport {
    /// The running or the last scrub.
    pub id: Option<u64>,
    /// How far it has come.
    pub checked_bytes: u64,
    /// Whether it has ended.
    pub is_complete: bool,
    /// The data of which no copy is proven right.
    pub damaged_bytes: u64,
    /// The numbers of its first blocks, as the file system counts them.
    pub damaged_blocks: Vec<u64>,
    /// The data that was repaired on each node.
    pub repaired_bytes: BTreeMap<String, u64>,
}

/// The part of a [`super::replicated::Record`] that is about checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct ScrubStatus {
    /// The scrub that has not ended yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<ScrubRequest>,
    /// Its progress.
    pub percent: u64,
    /// When the last scrub ended, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_millis: Option<i64>,
    /// The data of which no copy is proven right.
    pub damaged_bytes: u64,
    /// The numbers of its first blocks, as the file system counts them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_blocks: Vec<u64>,
    /// The data that was repaired on each node since the last request.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub repaired_bytes: BTreeMap<String, u64>,
    /// The part of [`ScrubReport::repaired_bytes`] that has been counted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub counted_bytes: BTreeMap<String, u64>,
    /// The id of the last request.
    pub last_id: u64,
    /// A copy is given up when that scrub has ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub precedes_removal: bool,
}

impl ScrubStatus {
    pub(super) const fn new() -> Self {
        Self {
            request: None,
            percent: 0,
            ended_millis: None,
            damaged_bytes: 0,
            damaged_blocks: Vec::new(),
            repaired_bytes: BTreeMap::new(),
            counted_bytes: BTreeMap::new(),
            last_id: 0,
            precedes_removal: false,
        }
    }

    /// Asks for a new scrub, which replaces an unfinished one.
    pub fn restart(&mut self, keep: Option<String>, now_millis: i64) {
        // With the time, an id is not used again after the cluster's state was restored.
        let id = self.last_id.saturating_add(1);
        self.last_id = id.max(now_millis.unsigned_abs());
        self.request = Some(ScrubRequest { id: self.last_id, keep });
        self.percent = 0;
        self.repaired_bytes.clear();
    }
}
