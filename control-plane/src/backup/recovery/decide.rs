//! After a loss of quorum, decides which surviving server is most up to date, whether recovery is needed at all, and
//! which writes may be lost. Pure: takes the survivors' reports and returns a verdict.

use std::collections::BTreeSet;

use super::Survivor;
use super::report::FORMAT;

/// The consequences of recovering from one survivor. Survivors are identified by their index in the list passed to
/// [`judge`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The survivor that would become the only member.
    pub chosen: usize,
    /// The most up-to-date survivor: highest last term, then highest last index. Ties go to the chosen one.
    pub best: usize,
    /// Whether the chosen survivor is already the only member.
    pub done: bool,
    /// Another survivor that was already recovered into a single-member group.
    pub recovered: Option<usize>,
    /// The voters for which there is no report.
    pub missing: Vec<u64>,
    /// Whether the survivors still form a quorum, so that no recovery is needed.
    pub quorum_survives: bool,
    /// Whether the missing members form a quorum. If so, they may have acknowledged writes that no survivor has.
    pub may_have_lost: bool,
    /// Whether the most up-to-date survivor still lists the chosen survivor as a member.
    pub member: bool,
    /// The highest known commit index, if the chosen survivor's log does not reach it.
    pub forfeits_committed: Option<u64>,
}

impl Verdict {
    /// Whether the recovery requires `--force`, because a safer option exists.
    #[must_use]
    pub const fn needs_force(&self) -> bool {
        self.quorum_survives
            || self.chosen != self.best
            || self.recovered.is_some()
            || !self.member
            || self.forfeits_committed.is_some()
    }
}

/// Why a set of reports cannot be compared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JudgeError {
    /// The chosen survivor is not in the list.
    #[error("no surviving server was specified to recover from")]
    NoSurvivor,
    /// A report has an unsupported format version.
    #[error("the report of member {id} was created by a different version of Skiff")]
    Format {
        /// Id of the member that the report is from.
        id: u64,
    },
    /// The survivors belong to different clusters.
    #[error("members {} and {} belong to different clusters", .ids.0, .ids.1)]
    Clusters {
        /// Ids of two members from different clusters.
        ids: (u64, u64),
    },
    /// Two reports are from the same member.
    #[error("member {id} is specified twice")]
    Twice {
        /// Id of the duplicated member.
        id: u64,
    },
}

/// Determines the consequences of making the survivor at index `chosen` the only member.
///
/// # Errors
/// [`JudgeError`] if the reports are inconsistent.
pub fn judge(survivors: &[Survivor], chosen: usize) -> Result<Verdict, JudgeError> {
    let candidate = survivors.get(chosen).ok_or(JudgeError::NoSurvivor)?;
    check(survivors, candidate)?;
    let best = survivors
        .iter()
        .enumerate()
        .max_by_key(|(at, other)| (other.last_term, other.last_index, *at == chosen));
    let (best, most) = best.ok_or(JudgeError::NoSurvivor)?;
    let present: BTreeSet<u64> = survivors.iter().map(|survivor| survivor.id).collect();
    let voters: BTreeSet<u64> = most.voters.iter().chain(&most.outgoing).copied().collect();
    let missing: BTreeSet<u64> = voters.difference(&present).copied().collect();
    let committed = survivors.iter().map(|survivor| survivor.commit).max();
    Ok(Verdict {
        chosen,
        best,
        done: is_alone(candidate),
        recovered: survivors.iter().position(|other| other.id != candidate.id && is_alone(other)),
        quorum_survives: has_quorum(most, &present),
        may_have_lost: has_quorum(most, &missing),
        member: voters.contains(&candidate.id) || most.learners.contains(&candidate.id),
        forfeits_committed: committed.filter(|committed| *committed > candidate.last_index),
        missing: missing.into_iter().collect(),
    })
}

fn check(survivors: &[Survivor], other: &Survivor) -> Result<(), JudgeError> {
    let mut seen = BTreeSet::new();
    for survivor in survivors {
        let id = survivor.id;
        if survivor.format != FORMAT {
            return Err(JudgeError::Format { id });
        }
        if survivor.cluster != other.cluster {
            let ids = (other.id, id);
            return Err(JudgeError::Clusters { ids });
        }
        if !seen.insert(id) {
            return Err(JudgeError::Twice { id });
        }
    }
    Ok(())
}

fn is_alone(survivor: &Survivor) -> bool {
    survivor.voters == [survivor.id] && survivor.outgoing.is_empty() && survivor.learners.is_empty()
}

/// Whether `members` form a quorum. During a membership change that takes a majority of both the old and the new
/// voters.
fn has_quorum(group: &Survivor, members: &BTreeSet<u64>) -> bool {
    let majority = |of: &[u64]| {
        let there = of.iter().filter(|id| members.contains(id)).count();
        there > of.len() / 2
    };
    majority(&group.voters) && (group.outgoing.is_empty() || majority(&group.outgoing))
}

#[cfg(test)]
pub(super) mod tests;
