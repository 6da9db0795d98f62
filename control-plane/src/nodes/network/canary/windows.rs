//! Accumulates request counts for each canary's current step. Gateways report cumulative counters; the increase between
//! two reports within the same step is added up. Reads no clock; the caller supplies the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use skiff_api::Key;
use skiff_api::canary::{BUCKETS, Counts, Observed, Step};
use skiff_engine::controllers::CanaryStepStats;

/// A gateway's data is dropped after this long without a report. A canary that no gateway reports on is not evaluated.
const REPORT_EXPIRY: Duration = Duration::from_secs(30);

/// The request counts of each canary's current step, keyed by the uid of the canary's Ingress.
#[derive(Debug, Default)]
pub(super) struct Windows(BTreeMap<String, Window>);

/// The accumulated counts of one canary's current step.
#[derive(Debug)]
pub(super) struct Window {
    key: Key,
    step: Step,
    since: Instant,
    stable: Counts,
    canary: Counts,
    wait_reported: bool,
    /// The last report of each gateway.
    last: BTreeMap<String, Last>,
}

/// A gateway's most recent report.
#[derive(Debug)]
struct Last {
    instance: String,
    at: Instant,
    step: Step,
    stable: Counts,
    canary: Counts,
}

impl Windows {
    /// Records the observations of one gateway instance.
    pub(super) fn take(
        &mut self,
        (gateway, instance): (&str, &str),
        key: &Key,
        observed: Observed,
        now: Instant,
    ) {
        let window = self.0.entry(observed.uid).or_insert_with(|| Window {
            key: key.clone(),
            step: observed.step.clone(),
            since: now,
            stable: Counts::default(),
            canary: Counts::default(),
            wait_reported: false,
            last: BTreeMap::new(),
        });
        let last = Last {
            instance: instance.to_owned(),
            at: now,
            step: observed.step,
            stable: known(observed.stable),
            canary: known(observed.canary),
        };
        window.take(gateway, last);
    }

    /// Drops gateways whose last report has expired, and canaries left without a gateway.
    pub(super) fn drop_expired(&mut self, now: Instant) {
        self.0.retain(|_, window| {
            let is_recent = |last: &Last| now.saturating_duration_since(last.at) < REPORT_EXPIRY;
            window.last.retain(|_, last| is_recent(last));
            !window.last.is_empty()
        });
    }

    /// Keeps the windows for which `keep` returns true. `keep` may modify them.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&str, &mut Window) -> bool) {
        self.0.retain(|uid, window| keep(uid, window));
    }

    pub(super) fn wait_reported(&mut self, uid: &str) {
        if let Some(window) = self.0.get_mut(uid) {
            window.wait_reported = true;
        }
    }
}

impl Window {
    pub(super) fn key(&self) -> &Key {
        &self.key
    }

    /// Sets the step that the Ingress is at now. A different step resets the counts.
    pub(super) fn enter(&mut self, step: &Step, now: Instant) {
        if self.step == *step {
            return;
        }
        self.step = step.clone();
        self.since = now;
        self.stable = Counts::default();
        self.canary = Counts::default();
        self.wait_reported = false;
    }

    pub(super) fn memory(&self, now: Instant) -> CanaryStepStats {
        CanaryStepStats {
            step: self.step.clone(),
            age: now.saturating_duration_since(self.since),
            stable: self.stable.clone(),
            canary: self.canary.clone(),
            wait_reported: self.wait_reported,
        }
    }

    fn take(&mut self, gateway: &str, next: Last) {
        let known = self.last.get(gateway);
        // Count the increase between two reports only if both are from the same gateway process and the current step.
        // Across a gateway restart or a step change, the requests cannot be attributed to a step.
        let same = |last: &&Last| {
            last.instance == next.instance && last.step == self.step && next.step == self.step
        };
        let grown = known.filter(same).and_then(|last| {
            let stable = next.stable.since(&last.stable)?;
            Some((stable, next.canary.since(&last.canary)?))
        });
        if let Some((stable, canary)) = grown {
            self.stable.add(&stable);
            self.canary.add(&canary);
        }
        self.last.insert(gateway.to_owned(), next);
    }
}

/// Drops latency buckets whose index is out of range.
fn known(mut counts: Counts) -> Counts {
    counts.latency.retain(|bucket, _| *bucket < BUCKETS);
    counts
}

#[cfg(test)]
mod tests;
