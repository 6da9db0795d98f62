//! Judges the services of a release from what is seen of them over time. Pure: times count from the release's start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_node_contract::answer::{Answer, Grade};

use crate::Fault;
use crate::objects::rollout::State;

/// How long a new version may answer with an error. Without an answer, or with 502 to 504, it may still be starting.
const BAD_ANSWER_MAX: Duration = Duration::from_secs(15);
/// How long after the start of another program, such as a database, a ready service may restart because of that.
const SETTLING_TIME: Duration = Duration::from_secs(60);
/// How long a new version must run after a restart to be ready. One without a health check is ready between its crashes.
const STEADY_TIME: Duration = Duration::from_secs(3);
/// A new version counts as broken at this exit, which it reaches in about ten seconds.
const EXITS_MAX: i64 = 3;
/// The same for a version that keeps a site down.
const SITE_EXITS_MAX: i64 = 2;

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
    /// How often a container has exited that was restarted, and is down now.
    pub(super) exits: i64,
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
    /// Those that are sites, and stop before their successor starts.
    pub(super) stopped_sites: BTreeSet<String>,
    /// Whether a service that is new may exit until another one has started, as in a Compose file.
    is_patient: bool,
    histories: BTreeMap<String, History>,
}

#[derive(Debug, Default)]
struct History {
    /// When it was first ready, and its restarts until then.
    ready: Option<(Duration, i64)>,
    bad_since: Option<Duration>,
    /// When its restarts were last seen to rise, and to what.
    last_restart: Option<(Duration, i64)>,
    /// Its exits while another program was starting.
    excused_exits: i64,
    keeps_exiting: bool,
    has_served: bool,
}

impl Judge {
    pub(super) fn new(is_patient: bool) -> Self {
        Self { is_patient, ..Self::default() }
    }

    /// Whether a pod of the service's new version has been ready.
    pub(super) fn has_served(&self, service: &str) -> bool {
        let history = self.histories.get(service);
        history.is_some_and(|history| history.has_served)
    }

    /// Notes what is seen of a service that has been written, and judges it.
    pub(super) fn judge(&mut self, service: &str, seen: &Seen, now: Duration) -> Verdict {
        let is_excused = self.others(service).any(History::is_starting);
        let may_restart = is_excused || self.others(service).any(|other| other.is_settling(now));
        let exits_max =
            if self.stopped_sites.contains(service) { SITE_EXITS_MAX } else { EXITS_MAX };
        let history = self.histories.entry(service.to_owned()).or_default();
        history.note(seen, now);
        if is_excused {
            history.excuse_failures(seen, now);
        }
        if may_restart && let Some((_, restarts)) = &mut history.ready {
            *restarts = seen.restarts;
        }
        let keeps_exiting = seen.exits - history.excused_exits >= exits_max;
        let is_replaced = self.replaced.contains(service);
        let is_strict = self.changed.contains_key(service) && !is_excused;
        let is_stable = is_replaced && !self.unstable.contains(service);
        let failing = seen.answer.as_ref().filter(|answer| !answer.has_passed);
        let is_overdue = |since| now.saturating_sub(since) >= BAD_ANSWER_MAX;
        match (&seen.state, failing) {
            (State::Failed(why), _) => Verdict::Failed(Fault::Reported(why.clone())),
            _ if is_strict && keeps_exiting && (is_replaced || !self.is_patient) => {
                Verdict::Failed(Fault::KeepsExiting)
            }
            _ if is_strict && is_stable && history.has_restarted(seen) => {
                Verdict::Failed(Fault::Restarted)
            }
            (State::Done(_), _)
                if self.changed.contains_key(service) && !history.is_steady(now) =>
            {
                Verdict::Waiting(format!(
                    "Waiting for {service} to keep running after its restart..."
                ))
            }
            (State::Done(_), _) => Verdict::Ready,
            (_, Some(answer)) if is_strict && history.bad_since.is_some_and(is_overdue) => {
                let message = answer.message.clone();
                Verdict::Failed(if answer.grade == Grade::NoPage {
                    Fault::PageGone(message)
                } else {
                    Fault::BadAnswer(message)
                })
            }
            (_, Some(answer)) => Verdict::Waiting(format!(
                "Waiting for the new version of {service} to answer: {}",
                answer.message
            )),
            (State::Waiting(why), None) => Verdict::Waiting(why.clone()),
        }
    }

    /// What has been seen of the changed services with another image.
    fn others(&self, service: &str) -> impl Iterator<Item = &History> {
        let own = self.changed.get(service);
        self.changed
            .iter()
            .filter(move |(_, program)| Some(*program) != own)
            .filter_map(|(name, _)| self.histories.get(name))
    }
}

impl History {
    fn note(&mut self, seen: &Seen, now: Duration) {
        self.has_served |= seen.is_serving;
        self.keeps_exiting |= seen.exits >= EXITS_MAX;
        if seen.restarts > self.last_restart.map_or(0, |(_, restarts)| restarts) {
            self.last_restart = Some((now, seen.restarts));
        }
        if matches!(seen.state, State::Done(_)) {
            self.ready.get_or_insert((now, seen.restarts));
        }
        let is_bad = seen.answer.as_ref().is_some_and(|answer| {
            !answer.has_passed
                && matches!(answer.grade, Grade::ServerError | Grade::Rejected | Grade::NoPage)
        });
        self.bad_since = is_bad.then(|| self.bad_since.unwrap_or(now));
    }

    /// Counts only the exits and the bad answers from now on.
    fn excuse_failures(&mut self, seen: &Seen, now: Duration) {
        self.excused_exits = self.excused_exits.max(seen.exits);
        self.bad_since = self.bad_since.and(Some(now));
    }

    fn is_steady(&self, now: Duration) -> bool {
        self.last_restart.is_none_or(|(at, _)| now.saturating_sub(at) >= STEADY_TIME)
    }

    fn is_starting(&self) -> bool {
        self.ready.is_none() && !self.keeps_exiting && self.bad_since.is_none()
    }

    fn is_settling(&self, now: Duration) -> bool {
        self.ready.is_some_and(|(at, _)| now.saturating_sub(at) < SETTLING_TIME)
    }

    fn has_restarted(&self, seen: &Seen) -> bool {
        self.ready.is_some_and(|(_, restarts)| seen.restarts > restarts)
    }
}
