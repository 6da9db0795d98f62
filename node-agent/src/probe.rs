//! Probes: when they run, and what their results come to. The counting is pure; one task per
//! container runs its probes and writes its verdict on the board that deciding reads.

mod board;
mod tally;

use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::k8s_openapi::api::core::v1::{Container, Probe};
use tokio::sync::Notify;
use tokio::time::Instant;

pub use board::{Endings, Hooked, Hooks, Probes};
pub use tally::{Tally, Thresholds};

use crate::events::{Events, Tone};
use crate::handler::{Answer, Handler, HandlerError, Target};
use crate::memory::{Condemned, Verdict};
use crate::pod::{DesiredPod, seconds};
use board::Board;

/// The pauses after the first failures of a new container's readiness probe. Most programs listen a moment after their
/// start, and shall not wait a whole period for it. Kubernetes, too, probes what is not ready out of turn.
const FIRST_PAUSES: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(400),
];

/// What a probe is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Startup,
    Liveness,
    Readiness,
}

impl Purpose {
    const fn word(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }
}

/// A probe with its defaults filled in.
#[derive(Clone, Debug)]
struct Plan {
    handler: Handler,
    initial_delay: Duration,
    period: Duration,
    timeout: Duration,
    thresholds: Thresholds,
}

impl Plan {
    fn read(probe: &Probe, container: &Container) -> Self {
        let seconds = |value: Option<i32>, default: u64| {
            let value = value.and_then(|value| u64::try_from(value).ok());
            Duration::from_secs(value.filter(|value| *value > 0).unwrap_or(default))
        };
        let count = |value: Option<i32>, default: u32| {
            let value = value.and_then(|value| u32::try_from(value).ok());
            value.filter(|value| *value > 0).unwrap_or(default)
        };
        Self {
            handler: Handler::of_probe(probe, container),
            initial_delay: seconds(probe.initial_delay_seconds, 0),
            period: seconds(probe.period_seconds, 10),
            timeout: seconds(probe.timeout_seconds, 1),
            thresholds: Thresholds {
                success: count(probe.success_threshold, 1),
                failure: count(probe.failure_threshold, 3),
            },
        }
    }
}

/// The probes of one running container.
struct Prober {
    pod: Arc<DesiredPod>,
    container: Container,
    target: Target,
    /// How long the container had been running when the prober was made.
    age: Duration,
    /// When that was.
    made: Instant,
    events: Events,
    board: Arc<Board>,
    /// Notified when a container that was ready has to prove it again, at once.
    recheck: Arc<Notify>,
}

impl Prober {
    /// Runs all probes of the container until it is dropped or condemned.
    async fn run(self, known: Verdict) {
        if let (Some(probe), false) = (&self.container.startup_probe, known.started) {
            self.watch(Purpose::Startup, probe, &[], Tally::default())
                .await;
        }
        let liveness = async {
            if let Some(probe) = &self.container.liveness_probe {
                self.watch(Purpose::Liveness, probe, &[], Tally::default())
                    .await;
            }
        };
        let readiness = async {
            match &self.container.readiness_probe {
                Some(probe) => self.watch_readiness(probe, known.ready).await,
                None => self
                    .board
                    .change(&self.target.id, |verdict| verdict.ready = true),
            }
        };
        tokio::join!(liveness, readiness);
    }

    /// Runs the readiness probe without end, and starts it over for each recheck.
    async fn watch_readiness(&self, probe: &Probe, is_ready: bool) {
        let mut pauses: &[Duration] = if is_ready { &[] } else { &FIRST_PAUSES };
        let mut tally = Tally::default();
        loop {
            tokio::select! {
                biased;
                () = self.recheck.notified() => (pauses, tally) = (&FIRST_PAUSES, Tally::passing()),
                () = self.watch(Purpose::Readiness, probe, pauses, tally) => return,
            }
        }
    }

    /// Runs one probe; a startup probe until it has succeeded, the others without end. Until the first success,
    /// `pauses` take the place of the period.
    async fn watch(
        &self,
        purpose: Purpose,
        probe: &Probe,
        mut pauses: &[Duration],
        mut tally: Tally,
    ) {
        let plan = Plan::read(probe, &self.container);
        let age = self.age + self.made.elapsed();
        tokio::time::sleep(plan.initial_delay.saturating_sub(age)).await;
        let mut pace = tokio::time::interval(plan.period);
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            let result = plan.handler.run(&self.target, plan.timeout).await;
            let news = match &result {
                // Nothing was learnt: the runtime failed, not the container.
                Err(HandlerError::Unknown(why)) => {
                    tracing::debug!(pod = %self.pod.pod, why, "a probe could not be run");
                    continue;
                }
                Ok(Answer::Good) => None,
                Ok(Answer::Doubtful(why)) => Some(("ProbeWarning", format!("warning: {why}"))),
                Err(HandlerError::Failed(why)) => Some(("Unhealthy", format!("failed: {why}"))),
            };
            if result.is_ok() {
                pauses = &[];
            } else if let Some(pause) = pauses.split_off_first() {
                pace.reset_after(*pause);
            }
            if let Some((reason, what)) = news {
                let message = format!("{} probe {what}", purpose.word());
                let whose = (&*self.pod, self.container.name.as_str());
                self.events.container(whose, Tone::Warning, reason, message);
            }
            let Some(healthy) = tally.count(result.is_ok(), plan.thresholds) else {
                continue;
            };
            self.conclude(purpose, probe, healthy);
            if purpose == Purpose::Startup && healthy {
                return;
            }
        }
    }

    fn conclude(&self, purpose: Purpose, probe: &Probe, healthy: bool) {
        let condemned = || Condemned {
            words: format!(
                "Container {} failed {} probe, will be restarted",
                self.container.name,
                purpose.word().to_lowercase()
            )
            .into(),
            grace: probe.termination_grace_period_seconds.map(seconds),
        };
        self.board
            .change(&self.target.id, |verdict| match (purpose, healthy) {
                (Purpose::Startup, true) => verdict.started = true,
                (Purpose::Liveness, true) => {}
                (Purpose::Startup | Purpose::Liveness, false) => {
                    verdict.condemned = Some(condemned());
                }
                (Purpose::Readiness, healthy) => verdict.ready = healthy,
            });
    }
}

/// How long a container has been running, by the machine's clock; nothing if the clock went back.
fn age(started_at: Millis, now: Millis) -> Duration {
    now.since(started_at)
}
