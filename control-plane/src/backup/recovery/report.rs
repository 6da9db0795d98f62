//! The state of a stopped member's log, read from its data directory or from a report created on another machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_store::log::{self, Log};
use skiff_store::open::{self, Stopped};
use skiff_store::snapshot::StateAt;
use skiff_store::{OpenError, StoreConfig, replay};

use super::RecoveryError;
use crate::cluster::members;

/// Format version of reports.
pub(super) const FORMAT: u16 = 1;

/// A report on a member's log and Raft configuration. It is copied between machines as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Survivor {
    /// Format version of the report.
    pub format: u16,
    /// The SHA-256 of the certificate of the cluster's CA, in hex; empty if there is none.
    pub cluster: String,
    /// The member's id in the Raft group.
    pub id: u64,
    /// The member's name; empty if unknown.
    pub name: String,
    /// The member's current Raft term.
    pub term: u64,
    /// Index of the last log entry.
    pub last_index: u64,
    /// Term of the last log entry.
    pub last_term: u64,
    /// Index of the last entry known to be committed.
    pub commit: u64,
    /// Index of the last entry in the newest checkpoint.
    pub checkpoint: u64,
    /// Revision of the state after the last log entry.
    pub revision: u64,
    /// The voters as of the last log entry.
    pub voters: Vec<u64>,
    /// The previous voters, if a membership change was in progress.
    pub outgoing: Vec<u64>,
    /// The learners as of the last log entry.
    pub learners: Vec<u64>,
    /// The known member names, by id.
    pub names: BTreeMap<u64, String>,
}

/// The loaded store of a stopped member. Its directory stays locked until this is dropped.
pub struct ExaminedStore {
    /// The report on this member.
    pub survivor: Survivor,
    pub(super) log: Log,
    /// The state after the last log entry.
    pub(super) at: StateAt,
    pub(super) lock: Box<dyn Send + Sync>,
}

/// Reads the store of a stopped member. Makes no changes beyond those of a normal server start.
///
/// # Errors
/// [`RecoveryError`] if the store is missing, in use or damaged.
pub fn examine(config: &mut StoreConfig, cluster: &str) -> Result<ExaminedStore, RecoveryError> {
    if !holds_a_store(config) {
        let dir = config.dir.clone();
        return Err(RecoveryError::NoStore { dir });
    }
    let read = open::read(config).map_err(|err| {
        if let OpenError::InUse { dir } = err {
            RecoveryError::Running { dir }
        } else {
            RecoveryError::Store(err)
        }
    });
    let Stopped { log, at: checkpoint, lock, .. } = read?;
    let checkpoint_index = checkpoint.mark.index;
    let at = replay::replay(config.member, checkpoint, &log.view())?;
    let survivor = describe(config.member, cluster, checkpoint_index, &log, &at);
    Ok(ExaminedStore { survivor, log, at, lock })
}

/// Whether a Raft log exists. Does not open the log, because opening would create it.
fn holds_a_store(config: &StoreConfig) -> bool {
    let names = config.disk.list(&log::dir_below(&config.dir));
    names.is_ok_and(|names| !names.is_empty())
}

fn describe(id: u64, cluster: &str, checkpoint: u64, log: &Log, at: &StateAt) -> Survivor {
    let hard_state = log.view().hard_state();
    let conf = at.mark.conf_state.clone();
    let listed = members::of(&at.state).into_values();
    let names: BTreeMap<u64, String> = listed.map(|member| (member.id, member.name)).collect();
    Survivor {
        format: FORMAT,
        cluster: cluster.to_owned(),
        id,
        name: names.get(&id).cloned().unwrap_or_default(),
        term: hard_state.term,
        last_index: at.mark.index,
        last_term: at.mark.term,
        commit: hard_state.commit.max(checkpoint),
        checkpoint,
        revision: at.mark.revision,
        voters: conf.voters,
        outgoing: conf.voters_outgoing,
        learners: conf.learners,
        names,
    }
}
