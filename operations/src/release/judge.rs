//! Judges the services of a release from what is seen of them over time. Pure: times count from the release's start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_node_contract::answer::{Answer, Grade};

use crate::Fault;
use crate::objects::rollout::State;

/// How long a new version may answer with an error. Without an answer, or with 502 to 504, it may still be starting.
const BAD_ANSWER_MAX: Duration = Duration::from_secs(15);
/// How long after the start of another program, such as a database, a service may fail because of that.
const SETTLING_TIME: Duration = Duration::from_secs(60);

/// The newest version of a service at one time.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    /// What its workload reports. A pod that must complete is done only then.
    pub(super) state: State,
    /// Whether one of its containers has run.
    pub(super) has_started: bool,
    /// Whether one of its pods is ready.
    pub(super) is_serving: bool,
    /// The restarts of all its pods.
    pub(super) restarts: i64,
    pub(super) keeps_exiting: bool,
    /// The worst first answer of its pods.
    pub(super) answer: Option<Answer>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Ready,
    Waiting(String),
    Failed(Fault),
}

/// What was known before the release, and what has been seen since.
#[derive(Debug, Default)]
pub(super) struct Judge {
    /// The program of each lasting service that gets new pods.
    pub(super) changed: BTreeMap<String, String>,
    /// Those of them that had a running version.
    pub(super) replaced: BTreeSet<String>,
    /// Those whose running version was restarting too.
    pub(super) unstable: BTreeSet<String>,
    /// Whether a service that is new may exit until another one has started, as in a Compose file.
    pub(super) is_patient: bool,
    histories: BTreeMap<String, History>,
}

#[derive(Debug, Default)]
struct History {
    /// When it was first ready, and its restarts until then.
    ready: Option<(Duration, i64)>,
    bad_since: Option<Duration>,
    keeps_exiting: bool,
    has_served: bool,
}

impl Judge {
    /// Whether a pod of the service's new version has been ready.
    pub(super) fn has_served(&self, service: &str) -> bool {
        let history = self.histories.get(service);
        history.is_some_and(|history| history.has_served)
    }

    /// Notes what is seen of a service that has been written, and judges it.
    pub(super) fn judge(&mut self, service: &str, seen: &Seen, now: Duration) -> Verdict {
        let is_excused = self.is_disturbed(service, now);
        let history = self.histories.entry(service.to_owned()).or_default();
        history.note(seen, now, is_excused);
        let is_replaced = self.replaced.contains(service);
        let is_strict = self.changed.contains_key(service) && !is_excused;
        let is_stable = is_replaced && !self.unstable.contains(service);
        let failing = seen.answer.as_ref().filter(|answer| !answer.has_passed);
        let is_overdue = |since| now.saturating_sub(since) >= BAD_ANSWER_MAX;
        match (&seen.state, failing) {
            (State::Failed(why), _) => Verdict::Failed(Fault::Reported(why.clone())),
            _ if is_strict && seen.keeps_exiting && (is_replaced || !self.is_patient) => {
                Verdict::Failed(Fault::KeepsExiting)
            }
            _ if is_strict && is_stable && history.has_restarted(seen) => {
                Verdict::Failed(Fault::Restarted)
            }
            (State::Done(_), _) => Verdict::Ready,
            (_, Some(answer)) if is_strict && history.bad_since.is_some_and(is_overdue) => {
                Verdict::Failed(Fault::BadAnswer(answer.message.clone()))
            }
            (_, Some(answer)) => Verdict::Waiting(format!(
                "Waiting for the new version of {service} to answer: {}",
                answer.message
            )),
            (State::Waiting(why), None) => Verdict::Waiting(why.clone()),
        }
    }

    /// Whether a service with another image is starting, or has just started.
    fn is_disturbed(&self, service: &str, now: Duration) -> bool {
        let own = self.changed.get(service);
        let others = self.changed.iter().filter(|(_, program)| Some(*program) != own);
        let mut histories = others.filter_map(|(name, _)| self.histories.get(name));
        histories.any(|other| match other.ready {
            Some((at, _)) => now.saturating_sub(at) < SETTLING_TIME,
            None => !other.keeps_exiting && other.bad_since.is_none(),
        })
    }
}

impl History {
    fn note(&mut self, seen: &Seen, now: Duration, is_excused: bool) {
        self.has_served |= seen.is_serving;
        self.keeps_exiting |= seen.keeps_exiting;
        if matches!(seen.state, State::Done(_)) {
            self.ready.get_or_insert((now, seen.restarts));
        }
        if let Some((_, restarts)) = self.ready.as_mut().filter(|_| is_excused) {
            *restarts = seen.restarts;
        }
        let is_bad = seen.answer.as_ref().is_some_and(|answer| {
            !answer.has_passed && matches!(answer.grade, Grade::ServerError | Grade::Rejected)
        });
        self.bad_since = is_bad.then(|| self.bad_since.unwrap_or(now));
    }

    fn has_restarted(&self, seen: &Seen) -> bool {
        self.ready.is_some_and(|(_, restarts)| seen.restarts > restarts)
    }
}
