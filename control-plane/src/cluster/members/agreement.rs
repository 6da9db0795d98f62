//! Decides how to keep the member list and the Raft group consistent, and when to promote a learner. Pure: the leader
//! calls it periodically and passes the time.
//!
//! A list entry without a Raft member is left over from an interrupted join or removal, and is dropped. An unreachable
//! learner without a list entry is removed for the same reason. A voter without a list entry is never removed, because
//! it will ask the leader to add the entry again.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_store::raft::{FollowerStatus, RaftStatus};

use super::{Members, Role, role};

/// A learner at most this many entries behind counts as caught up. That is roughly the number in flight under load.
const LAG_MAX: u64 = 1000;
/// How long a learner must stay caught up before it is promoted.
const STEADY: Duration = Duration::from_secs(1);
/// How long the member list and the Raft group must disagree about a server before its list entry or learner is
/// removed.
const STALE: Duration = Duration::from_secs(10);

/// A membership change to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Promote a learner that has caught up.
    Promote(u64),
    /// Drop a list entry whose server is not in the Raft group.
    DropEntry(u64),
    /// Remove an unreachable learner that has no list entry: left over from an interrupted join.
    RemoveLearner(u64),
}

/// When each `MemberCondition` was first observed for each member. Reset when leadership is lost.
#[derive(Clone, Debug, Default)]
pub struct ConditionTimers(BTreeMap<(MemberCondition, u64), Duration>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MemberCondition {
    CaughtUp,
    EntryOnly,
    LearnerOnly,
}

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

/// Returns the next change to perform at `now`, which is a time on any monotonic clock. Returns only one, because each
/// change affects the next decision.
#[must_use]
pub fn next_step(
    members: &Members,
    status: &RaftStatus,
    timers: &mut ConditionTimers,
    now: Duration,
) -> Option<MembershipChange> {
    let seen = observe(members, status);
    timers.0.retain(|condition, _| seen.contains(condition));
    let mut due = seen.into_iter().filter_map(|condition| {
        let since = *timers.0.entry(condition).or_insert(now);
        let (wait, step) = match condition.0 {
            MemberCondition::CaughtUp => (STEADY, MembershipChange::Promote(condition.1)),
            MemberCondition::EntryOnly => (STALE, MembershipChange::DropEntry(condition.1)),
            MemberCondition::LearnerOnly => (STALE, MembershipChange::RemoveLearner(condition.1)),
        };
        (now.saturating_sub(since) >= wait).then_some(step)
    });
    let first = due.next();
    // Consume the rest of the iterator, so that the other conditions get their start time recorded.
    due.for_each(drop);
    first
}

fn observe(members: &Members, status: &RaftStatus) -> Vec<(MemberCondition, u64)> {
    let mut seen = Vec::new();
    for follower in &status.followers {
        let id = follower.member;
        if role(status, id) != Some(Role::Learner) {
            continue;
        }
        if !members.contains_key(&id) {
            if !follower.active {
                seen.push((MemberCondition::LearnerOnly, id));
            }
        } else if is_caught_up(status, follower) {
            seen.push((MemberCondition::CaughtUp, id));
        }
    }
    let strays = members.keys().filter(|id| role(status, **id).is_none());
    seen.extend(strays.map(|id| (MemberCondition::EntryOnly, *id)));
    seen
}

#[cfg(test)]
mod tests {
    use super::super::tests::{group, members};
    use super::*;

    /// The membership step that is chosen after the member list and the Raft status stay unchanged for `wait`.
    fn after(wait: Duration, members: &Members, status: &RaftStatus) -> Option<MembershipChange> {
        let mut timers = ConditionTimers::default();
        let at = Duration::from_secs(100);
        assert_eq!(next_step(members, status, &mut timers, at), None);
        next_step(members, status, &mut timers, at + wait)
    }

    fn with(mut status: RaftStatus, id: u64, change: impl Fn(&mut FollowerStatus)) -> RaftStatus {
        status.followers.iter_mut().filter(|follower| follower.member == id).for_each(change);
        status
    }

    #[test]
    fn a_learner_that_keeps_up_gets_its_vote() {
        let status = || group(&[1], &[2], &[]);
        let cases = [
            ("it follows", status(), Some(MembershipChange::Promote(2))),
            ("it is silent", group(&[1], &[2], &[2]), None),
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
                Some(MembershipChange::Promote(2)),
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
        let (all, good) = (members([1, 2]), group(&[1], &[2], &[]));
        let bad = group(&[1], &[2], &[2]);
        let mut timers = ConditionTimers::default();
        let times = [(0, &good), (600, &bad), (900, &good), (1500, &good)];
        for (at, status) in times {
            let step = next_step(&all, status, &mut timers, Duration::from_millis(at));
            assert_eq!(step, None, "after {at} ms");
        }
        let at = Duration::from_millis(1900);
        let step = next_step(&all, &good, &mut timers, at);
        assert_eq!(step, Some(MembershipChange::Promote(2)));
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
                Some(MembershipChange::RemoveLearner(2)),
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
