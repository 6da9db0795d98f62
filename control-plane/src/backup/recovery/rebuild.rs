//! Makes a survivor the only member of its Raft group, keeping its whole log.
//!
//! This is crash-safe because a checkpoint is written atomically and alone determines the membership. The old group
//! applies until the checkpoint is complete, and the new one afterwards. Truncating the log is only cleanup.

use raft::eraftpb::{ConfState, HardState};
use skiff_store::StoreConfig;
use skiff_store::checkpoint::Mark;
use skiff_store::log::{Base, Log, LogError};

use super::{ExaminedStore, RecoveryError, list};

/// How far the term advances. A lost server that was a quorum by itself may have gone on electing itself, and must not
/// be able to depose its successor.
pub(super) const TERM_MARGIN: u64 = 1_000_000;

/// The rebuilt single-member group.
#[derive(Clone, Debug, PartialEq)]
pub struct Rebuilt {
    /// The index, term and revision from which the group continues, and its only member.
    pub mark: Mark,
    /// Number of objects in the state.
    pub objects: usize,
}

/// Makes the examined member the only member, keeping all its entries. Advances the revision by `margin`.
///
/// # Errors
/// [`RecoveryError`]. Either the old group is then untouched, or the new one is already in effect and only needs to be
/// started.
pub fn rebuild(
    config: &mut StoreConfig,
    found: ExaminedStore,
    margin: u64,
) -> Result<Rebuilt, RecoveryError> {
    let lost_node = found.lost_node();
    let ExaminedStore { mut log, at, lock, .. } = found;
    let next = list::fresh_id(&at);
    let term = log.view().hard_state().term + TERM_MARGIN;
    let mut at = list::advance_revision(at, config.member, next, margin, lost_node.as_deref())?;
    // The checkpoint carries the term, in case the log is not reset before a crash.
    at.mark.term = term;
    at.mark.conf_state = only(config.member);
    // Write the checkpoint twice: at startup a server may fall back to the second newest checkpoint, which must not
    // contain the old membership.
    for _ in 0..2 {
        config.checkpoints.write(&at.mark, at.bytes(), &mut at.records())?;
    }
    match begin(&mut log, &at.mark, term) {
        // A full disk is not an error here: the checkpoint is already in effect, and the server truncates the log at
        // its first start with free space.
        Ok(()) | Err(LogError::NoSpace) => {}
        Err(err) => return Err(err.into()),
    }
    drop((log, lock));
    Ok(Rebuilt { objects: at.state.len(), mark: at.mark })
}

/// The Raft configuration with `member` as the only voter.
pub(super) fn only(member: u64) -> ConfState {
    ConfState { voters: vec![member], ..ConfState::default() }
}

/// Resets the log to start after a checkpoint, with everything up to it committed.
pub(super) fn begin(log: &mut Log, mark: &Mark, term: u64) -> Result<(), LogError> {
    let hard_state = HardState { term, commit: mark.index, ..HardState::default() };
    log.replace(Base::at(mark), Some(&hard_state))
}
