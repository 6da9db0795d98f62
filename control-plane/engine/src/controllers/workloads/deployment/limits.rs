//! How far a rolling update may deviate from the desired replica count: `maxSurge` and `maxUnavailable`.

use skiff_objects::WorkloadSpec;

use crate::object::share::{Round, scaled};

/// A Deployment's desired replica count, and the deviation allowed during a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RolloutLimits {
    /// `spec.replicas`.
    pub(super) replicas: i64,
    /// The number of pods allowed above `replicas`.
    pub(super) surge: i64,
    /// The number of pods that may be unavailable.
    pub(super) unavailable: i64,
}

impl RolloutLimits {
    /// Reads a Deployment's spec. The `Recreate` strategy allows no surge and no unavailable pods.
    pub(super) fn read(spec: &WorkloadSpec) -> Self {
        let replicas = spec.replicas_opt().unwrap_or(1);
        let rolling = spec.strategy().rolling_update();
        if is_recreate(spec) {
            return Self { replicas, surge: 0, unavailable: 0 };
        }
        let surge = scaled(rolling.max_surge(), replicas, Round::Up);
        let mut unavailable = scaled(rolling.max_unavailable(), replicas, Round::Down);
        // If both were zero the rollout could not progress, so allow one unavailable pod, as Kubernetes does.
        if surge == 0 && unavailable == 0 {
            unavailable = 1;
        }
        Self { replicas, surge, unavailable: unavailable.min(replicas) }
    }

    /// The maximum total number of pods.
    pub(super) const fn max_total(&self) -> i64 {
        self.replicas.saturating_add(self.surge)
    }

    /// The minimum number of available pods.
    pub(super) const fn min_available(&self) -> i64 {
        self.replicas.saturating_sub(self.unavailable)
    }
}

/// Whether the strategy is `Recreate`.
pub(super) fn is_recreate(spec: &WorkloadSpec) -> bool {
    spec.strategy().type_() == "Recreate"
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rollout_bounds_match_kubernetes() {
        let cases = [
            ("defaults round surge up and unavailable down", 10, json!(null), json!(null), (13, 8)),
            (
                "defaults on one replica replace before removing",
                1,
                json!(null),
                json!(null),
                (2, 1),
            ),
            ("counts", 10, json!(2), json!(1), (12, 9)),
            ("percentages", 3, json!("50%"), json!("50%"), (5, 2)),
            ("both zero lets one be missing", 3, json!(0), json!("0%"), (3, 2)),
            ("no more is missing than there is", 3, json!(1), json!(9), (4, 0)),
            ("nothing wanted, a count of surge", 0, json!(1), json!(1), (1, 0)),
        ];
        for (name, replicas, surge, unavailable, expected) in cases {
            let spec = json!({"replicas": replicas, "strategy": {"type": "RollingUpdate",
                "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}});
            let bounds = RolloutLimits::read(skiff_objects::WorkloadSpec::of(&spec));
            assert_eq!((bounds.max_total(), bounds.min_available()), expected, "{name}");
        }
        let recreate = json!({"replicas": 4, "strategy": {"type": "Recreate"}});
        assert_eq!(
            RolloutLimits::read(skiff_objects::WorkloadSpec::of(&recreate)),
            RolloutLimits { replicas: 4, surge: 0, unavailable: 0 }
        );
    }
}
