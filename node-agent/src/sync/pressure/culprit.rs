//! Decides which pod, if any, has caused a shortage. Pure. Size alone proves nothing: a large pod is innocent if a claim
//! or a file of the host has grown. So the decision compares with a measurement from before the shortage.

use std::collections::BTreeMap;
use std::sync::Arc;

/// A reading of one resource, in bytes or inodes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gauge {
    pub(super) total: u64,
    pub(super) free: u64,
    /// With less free than this, the resource is short.
    pub(super) floor: u64,
}

impl Gauge {
    pub(super) const fn is_low(self) -> bool {
        self.free < self.floor
    }

    /// The smallest change that is more than noise.
    const fn step(self) -> u64 {
        self.floor / 2
    }
}

/// What a pod uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Consumer {
    pub(super) used: u64,
    /// False if it is within its request, is critical, or is being evicted.
    pub(super) is_evictable: bool,
}

/// The pods by uid.
pub(super) type Consumers = BTreeMap<Arc<str>, Consumer>;

/// An earlier measurement.
pub(super) struct Baseline {
    free: u64,
    pods: Consumers,
}

impl Baseline {
    pub(super) fn new(gauge: Gauge, pods: &Consumers) -> Self {
        Self { free: gauge.free, pods: pods.clone() }
    }

    /// Whether a new one should be taken. Close to a shortage, it would hide who causes that.
    pub(super) const fn is_outdated(&self, now: Gauge) -> bool {
        now.free >= now.floor + now.step() && now.free.abs_diff(self.free) > now.step()
    }
}

/// The pod that has grown most, if growing pods explain half of the loss and hold enough to end the shortage.
pub(super) fn find<'a>(
    now: Gauge,
    baseline: Option<&Baseline>,
    pods: &'a Consumers,
) -> Option<&'a Arc<str>> {
    let before =
        |uid: &str| baseline.and_then(|baseline| baseline.pods.get(uid)).map_or(0, |pod| pod.used);
    let grown: Vec<_> =
        pods.iter().filter(|(uid, pod)| pod.is_evictable && pod.used > before(uid)).collect();
    let held: u64 = grown.iter().map(|(_, pod)| pod.used).sum();
    let growth: u64 = grown.iter().map(|(uid, pod)| pod.used - before(uid)).sum();
    // A pod that replaces another has not grown by its whole size.
    let earlier = baseline.into_iter().flat_map(|baseline| &baseline.pods);
    let freed =
        earlier.map(|(uid, old)| old.used.saturating_sub(pods.get(uid).map_or(0, |pod| pod.used)));
    let growth = growth.saturating_sub(freed.sum());
    let loss = baseline.map_or(now.total, |baseline| baseline.free).saturating_sub(now.free);
    let (largest, _) = grown.into_iter().max_by_key(|(uid, pod)| pod.used - before(uid))?;
    (growth >= loss.max(now.step()) / 2 && now.free + held >= now.floor).then_some(largest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gauge(free: u64) -> Gauge {
        Gauge { total: 1000, free, floor: 50 }
    }

    fn pods(used: [u64; 3]) -> Consumers {
        let named = ["a", "b", "critical"].into_iter().zip(used);
        named
            .map(|(name, used)| (name.into(), Consumer { used, is_evictable: name != "critical" }))
            .collect()
    }

    #[test]
    fn only_a_pod_that_has_caused_the_shortage_is_evicted() {
        #[rustfmt::skip]
        let cases = [
            // name, free and used before, free and used now, culprit
            ("a pod fills the disk", Some((300, [400, 0, 0])), (0, [400, 300, 0]), Some("b")),
            ("two pods fill it", Some((300, [0, 0, 0])), (20, [130, 120, 0]), Some("a")),
            ("a claim grows beside a large pod", Some((80, [400, 0, 0])), (49, [401, 0, 0]), None),
            ("a claim grows during a rollout", Some((80, [20, 0, 0])), (49, [0, 20, 0]), None),
            ("a critical pod grows", Some((300, [400, 0, 0])), (0, [401, 0, 299]), None),
            ("evicting would not end it", Some((75, [0, 0, 0])), (0, [40, 0, 0]), None),
            ("noise during a shortage", Some((40, [400, 0, 0])), (39, [401, 0, 0]), None),
            ("a new agent finds a huge pod", None, (0, [700, 0, 0]), Some("a")),
            ("a new agent finds a large pod", None, (0, [300, 0, 0]), None),
        ];
        for (name, before, (free, used), expected) in cases {
            let baseline = before.map(|(free, used)| Baseline::new(gauge(free), &pods(used)));
            let pods = pods(used);
            assert_eq!(
                find(gauge(free), baseline.as_ref(), &pods).map(|uid| &**uid),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn a_baseline_is_renewed_after_a_change_but_not_close_to_a_shortage() {
        let baseline = Baseline::new(gauge(300), &pods([0; 3]));
        let renewed = [400, 290, 200, 60].map(|free| baseline.is_outdated(gauge(free)));
        assert_eq!(renewed, [true, false, true, false]);
    }
}
