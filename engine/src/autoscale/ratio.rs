//! From the ratio of a metric and its target to a number of replicas, by Kubernetes' algorithm.

use std::iter::Sum;

/// What is known of the usage of a pod.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reading {
    Used(f64),
    /// The pod is starting: its usage says nothing about the load.
    Unready,
    /// The pod's node has sent no figures.
    Missing,
}

/// One pod under one metric.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) reading: Reading,
    /// What the pod should use.
    pub(super) target: f64,
    /// What the pod is assumed to use if its figures are missing and the others are below their target.
    pub(super) assumed: f64,
}

/// Usage and target of some pods together.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) used: f64,
    pub(super) target: f64,
    pub(super) pods: f64,
}

/// The current count, and the deviations from the target that leave it as it is.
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
    /// The count at which a load meets its target. A high load never lowers the count, and a low one never raises it.
    pub(super) fn for_load(&self, load: Load) -> i64 {
        let needed = whole((load.used * load.pods / load.target).ceil());
        match load.used / load.target {
            ratio if ratio > 1.0 + self.tolerance_up => needed.max(self.replicas),
            ratio if ratio < 1.0 - self.tolerance_down => needed.min(self.replicas),
            _ => self.replicas,
        }
    }

    /// The count for some pods, and the load of the measured ones. The other pods count against any change.
    pub(super) fn for_pods(&self, samples: &[Sample]) -> Option<(i64, Load)> {
        let load = |guess: fn(&Sample) -> Option<f64>| -> Load {
            let used = |sample: &Sample| match sample.reading {
                Reading::Used(used) => Some(used),
                Reading::Unready | Reading::Missing => guess(sample),
            };
            samples
                .iter()
                .filter_map(|sample| Some((used(sample)?, sample.target)))
                .sum()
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
