//! What is decided about the servers of the cluster, all of it pure: [`admission`] of a new server, [`removal`] of
//! one, and the [`agreement`] of their list with the raft group. `cluster` does what is decided here.

use serde::{Deserialize, Serialize};
use skiff_store::raft::RaftStatus;

pub mod admission;
pub mod agreement;
pub mod record;
pub mod removal;
pub mod roster;

pub use skiff_store::members::*;

/// What a member of the raft group is to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Takes the writes.
    Leader,
    /// Has a vote.
    Voter,
    /// Receives everything and has no vote yet.
    Learner,
}

/// The URLs at which clients reach the servers.
#[must_use]
pub fn urls(members: &Members) -> Vec<String> {
    let addresses = members.values().map(|member| &member.address);
    addresses
        .map(|address| format!("https://{address}"))
        .collect()
}

/// What a member is to the raft group; `None` if it does not belong to it.
#[must_use]
pub fn role(status: &RaftStatus, id: u64) -> Option<Role> {
    if status.voters.contains(&id) {
        let leads = status.leader == Some(id);
        return Some(if leads { Role::Leader } else { Role::Voter });
    }
    status.learners.contains(&id).then_some(Role::Learner)
}

/// Whether the leader has heard a member lately; it always hears itself.
#[must_use]
pub fn is_active(status: &RaftStatus, id: u64) -> bool {
    let mut followers = status.followers.iter();
    id == status.member || followers.any(|one| one.member == id && one.active)
}

#[cfg(test)]
pub(crate) mod tests;
