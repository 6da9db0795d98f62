//! Exponential back-off for pod actions that the reconciler computes again right after executing them. This happens
//! when the actions had no effect, or failed without recording a failure.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::sync::actions::Action;

/// Delay before the first repeat. Doubles with each further repeat.
const WAIT_MIN: Duration = Duration::from_millis(250);
/// Maximum delay. Short, so that a retry follows soon after the cause is fixed.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The most recently executed actions, by pod uid.
#[derive(Default)]
pub(super) struct RepeatBackoff(BTreeMap<Arc<str>, LastRun>);

struct LastRun {
    actions: Vec<Action>,
    ended: Instant,
    /// The delay before the same actions may run again.
    wait: Duration,
    is_stuck: bool,
}

impl LastRun {
    /// After a failure, the same steps with other containers are a repeat too.
    fn is_repeated_by(&self, actions: &[Action]) -> bool {
        let has_same_steps =
            self.actions.iter().map(discriminant).eq(actions.iter().map(discriminant));
        self.actions == actions || (self.is_stuck && has_same_steps)
    }
}

impl RepeatBackoff {
    /// When these actions may run again; `None` if they may run now.
    pub(super) fn due(&self, uid: &str, actions: &[Action], now: Instant) -> Option<Instant> {
        let last = self.0.get(uid).filter(|last| last.is_repeated_by(actions))?;
        Some(last.ended + last.wait).filter(|due| *due > now)
    }

    /// Records that actions have started. The start time stands in for the end time until they finish.
    pub(super) fn begun(&mut self, uid: &Arc<str>, actions: &[Action], now: Instant) {
        let last = self.0.get(uid).filter(|last| last.is_repeated_by(actions));
        let wait = last.map_or(WAIT_MIN, |last| (last.wait * 2).min(WAIT_MAX));
        let last = LastRun { actions: actions.to_vec(), ended: now, wait, is_stuck: false };
        self.0.insert(Arc::clone(uid), last);
    }

    /// Records that a pod's actions have finished.
    pub(super) fn ended(&mut self, uid: &str, now: Instant) {
        if let Some(last) = self.0.get_mut(uid) {
            last.ended = now;
        }
    }

    /// Records that one of a pod's actions has failed.
    pub(super) fn stuck(&mut self, uid: &str) {
        if let Some(last) = self.0.get_mut(uid) {
            last.is_stuck = true;
        }
    }

    /// Keeps only the pods for which `keep` returns true.
    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|uid, _| keep(uid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_actions_back_off_and_others_do_not() {
        let (uid, mut repeats): (Arc<str>, _) = ("u".into(), RepeatBackoff::default());
        let (remove, confirm) = ([Action::RemoveVolumes], [Action::ConfirmDeletion]);
        let mut now = Instant::now();
        for wait in [250, 500, 1000, 2000, 4000, 5000, 5000] {
            assert_eq!(repeats.due(&uid, &remove, now), None);
            repeats.begun(&uid, &remove, now);
            now += Duration::from_secs(3);
            repeats.ended(&uid, now);
            let due = now + Duration::from_millis(wait);
            assert_eq!(repeats.due(&uid, &remove, now), Some(due));
            assert_eq!(repeats.due(&uid, &confirm, now), None);
            assert_eq!(repeats.due("another", &remove, now), None);
            now = due;
        }
        repeats.begun(&uid, &confirm, now);
        repeats.begun(&uid, &remove, now);
        let due = repeats.due(&uid, &remove, now);
        assert_eq!(due, Some(now + WAIT_MIN), "it begins anew");
        repeats.retain(|_| false);
        assert_eq!(repeats.due(&uid, &remove, now), None);
    }
}
