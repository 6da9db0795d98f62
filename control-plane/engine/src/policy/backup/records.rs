//! The records of backup runs and of restores. A record that cannot be parsed is never taken for a missing one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use skiff_api::Millis;
use skiff_objects::{ConfigMap, Secret};

use super::Location;
use super::catalog::{Backup, Coverage};
use super::retention::DELETED_CLAIM_LIFE;

/// How long after its last step an unfinished restore is continued, and protects its backups from retention.
const RESTORE_LIFE: Duration = Duration::from_secs(2 * 24 * 3600);

/// A record exists, but cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damaged;

/// What the leader has recorded about a schedule. Times are in RFC 3339.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// Counts the requests of `skiff backup now`.
    pub requested: u64,
    /// The value of `requested` when the last finished run began.
    pub served: u64,
    /// The repository that the other fields are about.
    pub repository: String,
    /// The last finished run.
    pub last_run: Option<Run>,
    /// When the last complete backup began.
    pub last_complete: Option<String>,
    /// The number of runs since then.
    pub failures: u32,
    /// When the repository was last pruned.
    pub last_pruned: Option<String>,
    /// When the newest backup with each claim's data began, by `NAMESPACE/NAME`.
    pub saved: BTreeMap<String, String>,
    /// The claims whose files had no content in that backup.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub saved_empty: BTreeSet<String>,
    /// Whether earlier results are unknown, because their record was damaged.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_damaged: bool,
}

/// The result of one run of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Run {
    /// When it began.
    pub began: String,
    /// When it ended.
    pub ended: String,
    /// What it stored.
    pub backup: Option<Backup>,
    /// What failed, including retention.
    pub errors: Vec<String>,
    /// What the user should know about the backup.
    pub warnings: Vec<String>,
    /// The end of the standard error of failed hooks, by pod. Findings never quote it.
    pub hook_output: BTreeMap<String, String>,
    /// The number of backups that retention removed.
    pub removed_backups: usize,
    /// The space that pruning freed, if the run pruned.
    pub pruned_bytes: Option<u64>,
    /// Whether the repository refused a deletion.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub append_only: bool,
}

impl Status {
    pub(super) fn read(secret: &Secret) -> Result<Self, Damaged> {
        let bytes = STANDARD.decode(secret.data().text("status")).map_err(|_| Damaged)?;
        let mut status: Self = serde_json::from_slice(&bytes).map_err(|_| Damaged)?;
        status.note_saved_claims();
        Ok(status)
    }

    /// Adds the claims of the last run to `saved`, and forgets deleted ones whose backups may have expired.
    fn note_saved_claims(&mut self) {
        let Some(backup) = self.last_run.as_ref().and_then(|run| run.backup.as_ref()) else {
            return;
        };
        let is_kept = |taken: Millis| backup.began().since(taken) < DELETED_CLAIM_LIFE;
        self.saved.retain(|claim, taken| {
            backup.claims.contains_key(claim) || Millis::parse(taken).is_some_and(is_kept)
        });
        for claim in backup.claims_that_are(Coverage::Saved) {
            self.saved.insert(claim.into(), backup.time.clone());
            if backup.data_of(claim).is_some_and(|data| data.bytes == 0) {
                self.saved_empty.insert(claim.into())
            } else {
                self.saved_empty.remove(claim)
            };
        }
        self.saved_empty.retain(|claim| self.saved.contains_key(claim));
    }

    /// The node that has the repository, unless it is in a bucket.
    #[must_use]
    pub fn node(&self) -> Option<String> {
        match self.repository.parse().ok()? {
            Location::Node { node, .. } => Some(node),
            Location::S3(_) => None,
        }
    }

    /// Whether the repository is known to have no complete backup of the schedule.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.last_complete.is_none() && !self.was_damaged
    }

    /// Records a run that began when the status was `before`.
    pub fn record(&mut self, before: &Self, run: &Run) {
        *self = Self {
            requested: self.requested,
            served: before.requested,
            last_run: Some(run.clone()),
            failures: before.failures.saturating_add(1),
            ..before.clone()
        };
        if run.backup.as_ref().is_some_and(|backup| backup.complete) {
            (self.last_complete, self.failures) = (Some(run.began.clone()), 0);
        }
        if run.pruned_bytes.is_some() {
            self.last_pruned = Some(run.ended.clone());
        }
    }
}

/// The choices and the progress of an unfinished restore. Without it, a repeated command would choose a newer backup,
/// which may be one of the half-restored state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreRecord {
    /// The time of the last step.
    pub updated: String,
    /// What is restored, for people.
    pub subject: String,
    /// The ID of the backup.
    pub backup: String,
    /// The IDs of earlier backups that supply claims which failed in that one.
    pub earlier: BTreeSet<String>,
    /// The node that takes the claims of each node of the backup.
    pub nodes: BTreeMap<String, String>,
    /// The UIDs of the claims that have their data.
    pub filled: BTreeSet<String>,
}

impl RestoreRecord {
    /// Parses a ConfigMap, or null; `None` if there is no record, or it has expired.
    ///
    /// # Errors
    /// The ConfigMap has no valid record.
    pub fn read(config: &ConfigMap, now: Millis) -> Result<Option<Self>, Damaged> {
        if config.is_null() {
            return Ok(None);
        }
        let record: Self =
            serde_json::from_str(config.data().text("record")).map_err(|_| Damaged)?;
        let updated = Millis::parse(&record.updated).ok_or(Damaged)?;
        Ok((now.since(updated) < RESTORE_LIFE).then_some(record))
    }
}
