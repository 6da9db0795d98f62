//! Decides how to keep the member list and the Raft group consistent, and which servers vote. Pure: the leader calls it
//! periodically and passes the time.
//!
//! Two voters stop when either fails, so a group never stays at two: the second server is a standby until there is a third.
//!
//! A list entry without a Raft member is left over from an interrupted join or removal, and is dropped. An unreachable
//! learner without a list entry is removed for the same reason. A voter without a list entry is never removed, because
//! it will ask the leader to add the entry again.

use std::time::Duration;

use skiff_store::MemberChange;
use skiff_store::raft::{FollowerStatus, RaftStatus};

use super::{Members, Role, role};

/// A learner at most this many entries behind counts as caught up. That is roughly the number in flight under load.
const LAG_MAX: u64 = 1000;
/// How long a learner must stay caught up before it is promoted.
const STEADY: Duration = Duration::from_secs(1);
/// How long the member list and the Raft group must disagree about a server before its list entry or learner is
/// removed.
const STALE: Duration = Duration::from_secs(10);
/// How long a group has two voters before one loses its vote. An administrator's handover passes through two in less.
const TWO_VOTERS_MAX: Duration = Duration::from_secs(3);

/// A membership change to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Change the Raft group.
    Group(MemberChange),
    /// Hand the leadership to the older of two voters, which keeps its vote: its machine has most of the data.
    Transfer(u64),
    /// Drop a list entry whose server is not in the Raft group.
    DropEntry(u64),
}

/// Since when each change has been called for. Reset when leadership is lost.
#[derive(Clone, Debug, Default)]
pub struct ConditionTimers(Vec<(MembershipChange, Duration)>);

/// How many log entries a follower is behind the leader.
#[must_use]
pub fn lag(status: &RaftStatus, follower: &FollowerStatus) -> u64 {
    status.last_index.saturating_sub(follower.matched)
}

/// Whether a follower is reachable and at most `LAG_MAX` entries behind.
#[must_use]
pub fn is_caught_up(status: &RaftStatus, follower: &FollowerStatus) -> bool {
    follower.active
        && !follower.in_snapshot
        && follower.matched > 0
        && lag(status, follower) <= LAG_MAX
}

/// The learners that have caught up.
pub fn ready_learners(status: &RaftStatus) -> impl Iterator<Item = u64> {
    let ready = status.followers.iter().filter(|follower| is_caught_up(status, follower));
    ready.map(|follower| follower.member).filter(|id| status.learners.contains(id))
}

/// The learner that has caught up, and gets no vote because it would be the second voter.
#[must_use]
pub fn standby(status: &RaftStatus) -> Option<u64> {
    let mut ready = ready_learners(status);
    ready.next().filter(|_| status.voters.len() == 1 && ready.next().is_none())
}

/// Returns the next change to perform at `now`, which is a time on any monotonic clock. Returns only one, because each
/// change affects the next decision. While `is_upgrading`, two voters stay as the previous version expects them.
#[must_use]
pub fn next_step(
    members: &Members,
    status: &RaftStatus,
    is_upgrading: bool,
    timers: &mut ConditionTimers,
    now: Duration,
) -> Option<MembershipChange> {
    let known = std::mem::take(&mut timers.0);
    let mut due = None;
    let wanted = votes(members, status, is_upgrading).into_iter().chain(leftovers(members, status));
    for (step, wait) in wanted {
        let since = known.iter().find(|(other, _)| *other == step).map_or(now, |(_, since)| *since);
        if due.is_none() && now.saturating_sub(since) >= wait {
            // Its timer starts over, so that a step that fails is not repeated at once.
            due = Some(step);
        } else {
            timers.0.push((step, since));
        }
    }
    due
}

/// The change of voters that the group needs, and for how long it must have needed it.
fn votes(
    members: &Members,
    status: &RaftStatus,
    is_upgrading: bool,
) -> Option<(MembershipChange, Duration)> {
    let mut ready = ready_learners(status).filter(|id| members.contains_key(id));
    let promotion = match (status.voters.len(), ready.next()) {
        (1, Some(second)) => MemberChange::PromoteBoth(second, ready.next()?),
        (_, Some(id)) => MemberChange::Promote(id),
        (2, None) if !is_upgrading => {
            let other = status.followers.iter().find(|follower| {
                status.voters.contains(&follower.member) && is_caught_up(status, follower)
            })?;
            let step = if other.member < status.member {
                MembershipChange::Transfer(other.member)
            } else {
                MembershipChange::Group(MemberChange::Demote(other.member))
            };
            return Some((step, TWO_VOTERS_MAX));
        }
        (_, None) => return None,
    };
    Some((MembershipChange::Group(promotion), STEADY))
}

/// The cleanups after interrupted joins and removals, each with its delay.
fn leftovers(
    members: &Members,
    status: &RaftStatus,
) -> impl Iterator<Item = (MembershipChange, Duration)> {
    let learners = status.followers.iter().filter(|follower| {
        let is_learner = role(status, follower.member) == Some(Role::Learner);
        is_learner && !follower.active && !members.contains_key(&follower.member)
    });
    let entries = members.keys().filter(|id| role(status, **id).is_none());
    learners
        .map(|follower| MembershipChange::Group(MemberChange::Remove(follower.member)))
        .chain(entries.map(|id| MembershipChange::DropEntry(*id)))
        .map(|step| (step, STALE))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{group, members};
    use super::MembershipChange::{Group, Transfer};
    use super::*;

    /// The membership step that is chosen after the member list and the Raft status stay unchanged for `wait`.
    fn after(wait: Duration, members: &Members, status: &RaftStatus) -> Option<MembershipChange> {
        let mut timers = ConditionTimers::default();
        let at = Duration::from_secs(100);
        assert_eq!(next_step(members, status, false, &mut timers, at), None);
        next_step(members, status, false, &mut timers, at + wait)
    }

    #[test]
    fn a_group_never_stays_at_two_voters() {
        let mut younger = RaftStatus { member: 2, leader: Some(2), ..group(&[1, 2], &[], &[]) };
        younger.followers[0].member = 1;
        let cases = [
            ("a second server", group(&[1], &[2], &[]), None),
            ("a third", group(&[1], &[2, 3], &[]), Some(Group(MemberChange::PromoteBoth(2, 3)))),
            ("a third, while the second is down", group(&[1], &[2, 3], &[2]), None),
            ("two voters", group(&[1, 2], &[], &[]), Some(Group(MemberChange::Demote(2)))),
            ("two, of which the younger leads", younger, Some(Transfer(1))),
            ("two, of which one is down", group(&[1, 2], &[], &[2]), None),
            ("two and a third", group(&[1, 2], &[3], &[]), Some(Group(MemberChange::Promote(3)))),
            ("three, of which one is down", group(&[1, 2, 3], &[], &[3]), None),
        ];
        for (name, status, expected) in cases {
            assert_eq!(after(TWO_VOTERS_MAX, &members(1..=3), &status), expected, "{name}");
        }
        let (two, mut timers) = (group(&[1, 2], &[], &[]), ConditionTimers::default());
        for at in [Duration::ZERO, STALE] {
            let step = next_step(&members([1, 2]), &two, true, &mut timers, at);
            assert_eq!(step, None, "during an upgrade");
        }
    }

    fn with(mut status: RaftStatus, id: u64, change: impl Fn(&mut FollowerStatus)) -> RaftStatus {
        status.followers.iter_mut().filter(|follower| follower.member == id).for_each(change);
        status
    }

    #[test]
    fn a_learner_that_keeps_up_gets_its_vote() {
        let status = || group(&[1, 3, 4], &[2], &[]);
        let cases = [
            ("it follows", status(), Some(Group(MemberChange::Promote(2)))),
            ("it is silent", group(&[1, 3, 4], &[2], &[2]), None),
            (
                "it receives a snapshot",
                with(status(), 2, |follower| follower.in_snapshot = true),
                None,
            ),
            ("it has nothing yet", with(status(), 2, |follower| follower.matched = 0), None),
            ("it lags", RaftStatus { last_index: 100 + LAG_MAX + 1, ..status() }, None),
            (
                "it is nearly there",
                RaftStatus { last_index: 100 + LAG_MAX, ..status() },
                Some(Group(MemberChange::Promote(2))),
            ),
        ];
        for (name, status, expected) in cases {
            assert_eq!(after(STEADY, &members([1, 2]), &status), expected, "{name}");
            let early = after(STEADY / 2, &members([1, 2]), &status);
            assert_eq!(early, None, "{name}, too early");
        }
    }

    #[test]
    fn a_learner_that_falls_behind_starts_over() {
        let (all, good) = (members([1, 2]), group(&[1, 3, 4], &[2], &[]));
        let bad = group(&[1, 3, 4], &[2], &[2]);
        let mut timers = ConditionTimers::default();
        let times = [(0, &good), (600, &bad), (900, &good), (1500, &good)];
        for (at, status) in times {
            let step = next_step(&all, status, false, &mut timers, Duration::from_millis(at));
            assert_eq!(step, None, "after {at} ms");
        }
        let at = Duration::from_millis(1900);
        let step = next_step(&all, &good, false, &mut timers, at);
        assert_eq!(step, Some(Group(MemberChange::Promote(2))));
    }

    #[test]
    fn crash_leftovers_are_cleaned_up() {
        let cases = [
            (
                "an entry of nobody",
                members([1, 2]),
                group(&[1], &[], &[]),
                Some(MembershipChange::DropEntry(2)),
            ),
            (
                "a silent learner of nobody",
                members([1]),
                group(&[1], &[2], &[2]),
                Some(Group(MemberChange::Remove(2))),
            ),
            ("a learner that will announce itself", members([1]), group(&[1], &[2], &[]), None),
            ("a voter without an entry", members([1]), group(&[1, 2], &[], &[2]), None),
            ("all is well", members([1, 2]), group(&[1, 2], &[], &[2]), None),
        ];
        for (name, members, status, expected) in cases {
            assert_eq!(after(STALE, &members, &status), expected, "{name}");
            let early = after(STALE / 2, &members, &status);
            assert_eq!(early, None, "{name}, too early");
        }
    }
}
