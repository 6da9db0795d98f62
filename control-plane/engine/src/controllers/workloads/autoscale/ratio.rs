//! Kubernetes' autoscaling algorithm: derives a replica count from the ratio of a metric to its target.

use std::iter::Sum;

/// A pod's measured usage, or why there is none.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reading {
    Used(f64),
    /// The pod is starting, so its usage does not reflect the load.
    Unready,
    /// The pod's node has not reported metrics for it.
    Missing,
}

/// One pod's reading for one metric.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) reading: Reading,
    /// The pod's target usage.
    pub(super) target: f64,
    /// The usage assumed on scale-down if the pod's metrics are missing.
    pub(super) assumed: f64,
}

/// Total usage and total target of a set of pods.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) used: f64,
    pub(super) target: f64,
    pub(super) pods: f64,
}

/// The current replica count, and the tolerances within which it does not change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Baseline {
    pub(super) replicas: i64,
    pub(super) tolerance_down: f64,
    pub(super) tolerance_up: f64,
}

/// Sums the usage and the target of each pod.
impl Sum<(f64, f64)> for Load {
    fn sum<I: Iterator<Item = (f64, f64)>>(pods: I) -> Self {
        pods.fold(Self::default(), |sum, (used, target)| Self {
            used: sum.used + used,
            target: sum.target + target,
            pods: sum.pods + 1.0,
        })
    }
}

impl Baseline {
    /// The replica count at which the load meets its target. A load above target never lowers the count, and one below
    /// never raises it.
    pub(super) fn for_load(&self, load: Load) -> i64 {
        let needed = whole((load.used * load.pods / load.target).ceil());
        match load.used / load.target {
            ratio if ratio > 1.0 + self.tolerance_up => needed.max(self.replicas),
            ratio if ratio < 1.0 - self.tolerance_down => needed.min(self.replicas),
            _ => self.replicas,
        }
    }

    /// The recommended replica count, and the total load of the pods that have metrics. Pods without metrics get a
    /// conservative estimate, which reduces the change in replicas.
    pub(super) fn for_pods(&self, samples: &[Sample]) -> Option<(i64, Load)> {
        let load = |guess: fn(&Sample) -> Option<f64>| -> Load {
            let used = |sample: &Sample| match sample.reading {
                Reading::Used(used) => Some(used),
                Reading::Unready | Reading::Missing => guess(sample),
            };
            samples.iter().filter_map(|sample| Some((used(sample)?, sample.target))).sum()
        };
        let measured = Some(load(|_| None)).filter(|load| load.target > 0.0)?;
        let replicas = if measured.used > measured.target {
            self.for_load(load(|_| Some(0.0))).max(self.replicas)
        } else {
            let cautious =
                load(|sample| (sample.reading == Reading::Missing).then_some(sample.assumed));
            self.for_load(cautious).min(self.replicas)
        };
        Some((replicas, measured))
    }
}

/// Rounds towards zero.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub(super) fn whole(number: f64) -> i64 {
    number as i64
}
