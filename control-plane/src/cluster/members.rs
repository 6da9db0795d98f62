//! Pure membership decisions: [`admission`] of a new server, [`removal`] of a server, and [`agreement`] between the
//! member list and the Raft group. The `cluster` module carries them out.

use serde::{Deserialize, Serialize};
use skiff_store::raft::RaftStatus;

use crate::identity::join;

pub mod admission;
pub mod agreement;
pub mod record;
pub mod removal;
pub mod roster;

pub use skiff_store::members::*;

/// A member's role in the Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Accepts the writes.
    Leader,
    /// Votes in elections and counts toward the quorum.
    Voter,
    /// Replicates the log but does not vote: it is joining, or is the standby of the only voter.
    Learner,
}

/// The URLs at which clients reach the servers.
#[must_use]
pub fn urls(members: &Members) -> Vec<String> {
    let addresses = members.values().map(|member| &member.address);
    addresses.map(|address| format!("https://{address}")).collect()
}

/// A member's role in the Raft group; `None` if it is not in the group.
#[must_use]
pub fn role(status: &RaftStatus, id: u64) -> Option<Role> {
    if status.voters.contains(&id) {
        let leads = status.leader == Some(id);
        return Some(if leads { Role::Leader } else { Role::Voter });
    }
    status.learners.contains(&id).then_some(Role::Learner)
}

/// Whether the leader has recently received a message from the member. Always true for the leader itself.
#[must_use]
pub fn is_active(status: &RaftStatus, id: u64) -> bool {
    let mut followers = status.followers.iter();
    id == status.member || followers.any(|follower| follower.member == id && follower.active)
}

#[cfg(test)]
pub(crate) mod tests;

/// This machine's host name in lower case, or the fallback if that is not a valid server name.
pub(crate) fn host_name() -> String {
    let uname = rustix::system::uname();
    let name = uname.nodename().to_str().unwrap_or_default().to_lowercase();
    let good = join::check_name("server", &name).is_ok();
    if good { name } else { FALLBACK_NAME.to_owned() }
}

/// Fallback server name, used if the host name is not a valid server name.
const FALLBACK_NAME: &str = "server";
