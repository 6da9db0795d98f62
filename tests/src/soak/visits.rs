//! Counts the requests of a round, from outside and between pods, and adds up the time for which they have failed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use skiff_api::{BadTime, Millis};

use super::checks::Check;
use super::lab::Lab;
use crate::postgres::Load;

/// A [`BadTime`] on this process's clock.
pub(super) struct Stopwatch {
    began: Instant,
    time: BadTime,
}

impl Stopwatch {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), time: BadTime::default() }
    }

    fn now(&self) -> Millis {
        Millis(0).after(self.began.elapsed())
    }

    pub(super) fn record(&mut self, is_bad: bool) {
        self.time.record(is_bad, Duration::MAX, self.now());
    }

    pub(super) fn sum(&self) -> Duration {
        self.time.sum(self.now())
    }
}

/// The requests that have failed, and all.
#[derive(Default)]
struct Count(usize, usize);

pub(super) struct Visits {
    pub failing: Stopwatch,
    outside: Count,
    between_pods: Count,
    /// For each machine without a fault, how many of its calls were read.
    read: BTreeMap<usize, usize>,
    was_served: bool,
}

impl Visits {
    pub(super) fn new(lab: &Lab, spared: impl Iterator<Item = usize>) -> Self {
        Self {
            failing: Stopwatch::new(),
            outside: Count::default(),
            between_pods: Count::default(),
            read: spared.map(|machine| (machine, lab.calls(machine).len())).collect(),
            was_served: true,
        }
    }

    /// Visits the site, and reads the pods' latest calls. Returns what has failed.
    pub(super) fn sample(&mut self, lab: &Lab, load: &Load) -> Check {
        let outside = lab.serves(load, lab.operator);
        self.outside.0 += usize::from(outside.is_err());
        self.outside.1 += 1;
        let served = outside.and(self.read_calls(lab));
        self.failing.record(served.is_err());
        match (&served, self.was_served) {
            (Err(why), true) => lab.note(&format!("  the client fails: {why}")),
            (Ok(()), false) => lab.note("  it is served again"),
            (Err(_), false) | (Ok(()), true) => {}
        }
        self.was_served = served.is_ok();
        served
    }

    fn read_calls(&mut self, lab: &Lab) -> Check {
        let mut outcome = Ok(());
        for (machine, read) in &mut self.read {
            for call in lab.calls(*machine).iter().skip(*read) {
                *read += 1;
                self.between_pods.1 += 1;
                if call != "ok" {
                    self.between_pods.0 += 1;
                    outcome = Err(format!("a pod on m{machine} does not reach {call}"));
                }
            }
        }
        outcome
    }

    pub(super) fn summary(&self) -> String {
        let (Count(failed, all), Count(failed_calls, calls)) = (&self.outside, &self.between_pods);
        format!("{failed} of {all} visits failed, and {failed_calls} of {calls} calls between pods")
    }
}
