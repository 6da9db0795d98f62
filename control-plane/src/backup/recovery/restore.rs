//! Writes a state into an empty store, as a new single-member Raft group.

use skiff_store::StoreConfig;
use skiff_store::log::{self, Base, Log};
use skiff_store::snapshot::StateAt;

use super::rebuild::{begin, only};
use super::{RecoveryError, list};

/// Summary of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Id of the restored cluster's only member. The old cluster never used this id, so its surviving servers cannot
    /// mistake the member for a peer.
    pub member: u64,
    /// The revision from which the cluster continues.
    pub revision: u64,
    /// Number of restored objects.
    pub objects: usize,
}

/// The id for the only member of a restored cluster.
#[must_use]
pub(super) fn member_for(at: &StateAt) -> u64 {
    list::fresh_id(at)
}

/// Writes a state into the empty store of `config`, whose member becomes the only voter. Advances the revision by
/// `margin`.
///
/// # Errors
/// [`RecoveryError`]; the store must then be discarded.
pub fn restore(
    config: &mut StoreConfig,
    at: StateAt,
    margin: u64,
) -> Result<Restored, RecoveryError> {
    let member = config.member;
    let next = list::fresh_id(&at).max(member + 1);
    let mut at = list::advance_revision(at, member, next, margin, None)?;
    // A log that starts at index 0 would be treated as a new cluster's.
    at.mark.index = at.mark.index.max(1);
    at.mark.term = at.mark.term.max(1);
    at.mark.conf_state = only(member);
    config.checkpoints.write(&at.mark, at.bytes(), &mut at.records())?;
    let dir = log::dir_below(&config.dir);
    let base = Base::at(&at.mark);
    let mut log = Log::open(config.disk.clone(), &dir, &base, config.key.clone())?;
    begin(&mut log, &at.mark, at.mark.term + 1)?;
    Ok(Restored { member, revision: at.mark.revision, objects: at.state.len() })
}
