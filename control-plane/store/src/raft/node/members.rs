//! Membership changes, one at a time, and leadership transfers.

use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};
use raft::{RawNode, StateRole};

use super::Node;
use crate::error::{ChangeError, TransferError};
use crate::log::LogView;
use crate::raft::MemberChange;

impl Node {
    /// Proposes a membership change. [`Node::is_in_force`] tells when it has taken effect.
    ///
    /// # Errors
    /// [`ChangeError`]; nothing was proposed.
    pub(in super::super) fn propose_change(
        &mut self,
        change: MemberChange,
    ) -> Result<(), ChangeError> {
        if self.leads().is_none() {
            let leader = self.known_leader();
            return Err(ChangeError::NotLeader { leader });
        }
        let raft = &self.raw.raft;
        let joint = raft.prs().conf().to_conf_state();
        check(&self.raw, change)?;
        if raft.has_pending_conf() || !joint.voters_outgoing.is_empty() {
            return Err(ChangeError::UnderWay);
        }
        let (kind, members) = match change {
            MemberChange::AddLearner(member) | MemberChange::Demote(member) => {
                (ConfChangeType::AddLearnerNode, vec![member])
            }
            MemberChange::Promote(member) => (ConfChangeType::AddNode, vec![member]),
            MemberChange::PromoteBoth(second, third) => {
                (ConfChangeType::AddNode, vec![second, third])
            }
            MemberChange::Remove(member) => (ConfChangeType::RemoveNode, vec![member]),
        };
        let mut joint = ConfChangeV2::default();
        joint.set_transition(ConfChangeTransition::Implicit);
        for member in members {
            let mut single = ConfChangeSingle::default();
            single.set_change_type(kind);
            single.node_id = member;
            joint.mut_changes().push(single);
        }
        let proposed = self.raw.propose_conf_change(Vec::new(), joint);
        proposed.map_err(|err| {
            tracing::debug!(%err, "raft dropped a membership change");
            ChangeError::UnderWay
        })
    }

    /// Whether a proposed change has been applied and has left joint consensus.
    pub(in super::super) fn is_in_force(&self, change: MemberChange) -> bool {
        let raft = &self.raw.raft;
        let conf = raft.prs().conf().to_conf_state();
        let voter = |id: u64| conf.voters.contains(&id);
        let applied = match change {
            MemberChange::AddLearner(id) => voter(id) || conf.learners.contains(&id),
            MemberChange::Promote(id) => voter(id),
            MemberChange::PromoteBoth(second, third) => voter(second) && voter(third),
            MemberChange::Demote(id) => !voter(id),
            MemberChange::Remove(id) => !voter(id) && !conf.learners.contains(&id),
        };
        applied && conf.voters_outgoing.is_empty() && !raft.has_pending_conf()
    }

    /// Starts a leadership transfer to `to`, or by default to the most up-to-date voter.
    ///
    /// # Errors
    /// [`TransferError`]; no transfer was started.
    pub(in super::super) fn transfer(&mut self, to: Option<u64>) -> Result<u64, TransferError> {
        if self.leads().is_none() {
            let leader = self.known_leader();
            return Err(TransferError::NotLeader { leader });
        }
        let wanted = self.others().filter(|(id, _)| to.is_none_or(|to| to == *id));
        // Break ties by the lowest id, so that the choice is deterministic.
        let next = wanted.max_by_key(|(id, matched)| (*matched, u64::MAX - *id));
        let next = next.map(|(id, _)| id).ok_or(TransferError::NoSuchVoter)?;
        self.raw.transfer_leader(next);
        Ok(next)
    }

    /// The next active voter after this member in id order, wrapping around.
    pub(in super::super) fn next_voter(&self) -> Option<u64> {
        let own = self.raw.raft.id;
        self.others().map(|(id, _)| id).min_by_key(|id| (*id < own, *id))
    }

    /// The other active voters, each with its last replicated index.
    fn others(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let raft = &self.raw.raft;
        let voters = raft.prs().conf().to_conf_state().voters;
        let others = raft.prs().iter().filter(move |(id, progress)| {
            **id != raft.id && voters.contains(id) && self.is_active(**id, progress)
        });
        others.map(|(id, progress)| (*id, progress.matched))
    }

    pub(super) fn known_leader(&self) -> Option<u64> {
        let raft = &self.raw.raft;
        Some(raft.leader_id).filter(|leader| *leader != 0 && *leader != raft.id)
    }
}

/// Checks that `change` is valid for the current membership.
fn check(raw: &RawNode<LogView>, change: MemberChange) -> Result<(), ChangeError> {
    let conf = raw.raft.prs().conf().to_conf_state();
    let voter = |id: u64| conf.voters.contains(&id);
    let learner = |id: u64| conf.learners.contains(&id);
    let refused = |why: String| Err(ChangeError::Refused(why));
    match change {
        MemberChange::AddLearner(0) => refused("0 is not a valid member id".into()),
        MemberChange::AddLearner(id) if voter(id) || learner(id) => {
            refused(format!("server {id} is a member already"))
        }
        MemberChange::Promote(id) if voter(id) => {
            refused(format!("server {id} is a voter already"))
        }
        MemberChange::Promote(id) if !learner(id) => {
            refused(format!("server {id} is not a member; it has to join first"))
        }
        MemberChange::PromoteBoth(second, third) => [second, third]
            .into_iter()
            .try_for_each(|member| check(raw, MemberChange::Promote(member))),
        MemberChange::Demote(id) if !voter(id) || id == raw.raft.id => {
            refused(format!("server {id} is the leader, or has no vote"))
        }
        MemberChange::Remove(id) if !voter(id) && !learner(id) => {
            refused(format!("server {id} is not a member"))
        }
        MemberChange::Remove(id) if conf.voters == [id] => {
            refused(format!("server {id} is the only voter and cannot be removed"))
        }
        MemberChange::Remove(id) if raw.raft.state == StateRole::Leader && id == raw.raft.id => {
            refused(format!(
                "server {id} is the leader; first transfer leadership with `skiff cluster transfer`"
            ))
        }
        MemberChange::AddLearner(_)
        | MemberChange::Promote(_)
        | MemberChange::Demote(_)
        | MemberChange::Remove(_) => Ok(()),
    }
}
