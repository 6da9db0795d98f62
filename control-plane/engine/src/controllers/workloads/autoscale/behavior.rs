//! `spec.behavior`: stabilization windows and scaling rate limits, and the history that both need.

use std::collections::VecDeque;
use std::time::Duration;

use skiff_api::Uid;
use skiff_objects::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscaler};

use super::metric::milli;
use super::ratio::Baseline;
use crate::kinds::autoscaler::complete_behavior;
use crate::object::edit::{entry, fill};

/// An autoscaler does not scale down until this leader has tracked it for this long, so that every gateway has had time
/// to report its traffic.
pub(super) const WARM_UP: Duration = Duration::from_secs(8);

/// The recent history of one autoscaler. Times are on the leader's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) target: Uid,
    pub(super) began: Duration,
    /// How long before `began` the workload was last scaled, according to `status.lastScaleTime`.
    pub(super) scaled_before: Option<Duration>,
    /// The last time the target was busy. The idle time for scale-to-zero is measured from here.
    pub(super) needed: Duration,
    /// When `status.currentMetrics` is next refreshed.
    pub(super) metrics_due: Duration,
    /// Recent passes, oldest first.
    pub(super) passes: VecDeque<Pass>,
}

#[derive(Debug)]
pub(super) struct Pass {
    at: Duration,
    /// The target's replica count at this pass.
    replicas: i64,
    recommended: i64,
}

impl History {
    /// The recorded autoscaler passes of the last `time`, oldest first. Always includes the current pass.
    fn within(&self, time: Duration, now: Duration) -> impl Iterator<Item = &Pass> {
        self.passes.iter().filter(move |pass| pass.at == now || now.saturating_sub(pass.at) < time)
    }
}

/// The default stabilization window for scaling down. As in Kubernetes, it is not stored in the object.
const SCALE_DOWN_WINDOW_SECONDS: i64 = 300;

/// `spec.behavior` with defaults applied.
pub(super) struct Behavior {
    up: HPAScalingRules,
    down: HPAScalingRules,
}

impl Behavior {
    pub(super) fn of(autoscaler: &HorizontalPodAutoscaler) -> Self {
        let mut behavior = autoscaler.spec().behavior().clone();
        complete_behavior(&mut behavior);
        fill(
            entry(&mut behavior, "scaleDown"),
            "stabilizationWindowSeconds",
            SCALE_DOWN_WINDOW_SECONDS,
        );
        Self { up: behavior.scale_up().clone(), down: behavior.scale_down().clone() }
    }

    pub(super) fn baseline(&self, replicas: i64) -> Baseline {
        let tolerance =
            |rules: &HPAScalingRules| milli(rules.tolerance_json()).unwrap_or(100.0) / 1000.0;
        Baseline {
            replicas,
            tolerance_down: tolerance(&self.down),
            tolerance_up: tolerance(&self.up),
        }
    }

    pub(super) fn may_scale_down(&self) -> bool {
        self.down.select_policy() != "Disabled"
    }

    /// Records a recommended replica count and returns the stabilized count: the smallest change that all
    /// recommendations in the stabilization window support. If the window reaches back before the history began, that
    /// part counts as "no change".
    pub(super) fn stabilize(
        &self,
        history: &mut History,
        now: Duration,
        replicas: i64,
        recommended: i64,
    ) -> i64 {
        let (up, down) = (window(&self.up), window(&self.down));
        let policies = self.up.policies().iter().chain(self.down.policies());
        let kept = policies.map(period).fold(up.max(down), Duration::max);
        history.passes.retain(|pass| now.saturating_sub(pass.at) < kept);
        history.passes.push_back(Pass { at: now, replicas, recommended });
        let age = now.saturating_sub(history.began);
        let all = |time| history.within(time, now).map(|pass| pass.recommended);
        let least = if age >= up { all(up).min() } else { None };
        let most = all(down).max().filter(|_| age >= down.max(WARM_UP));
        if recommended > replicas {
            least.unwrap_or(replicas).max(replicas)
        } else {
            most.unwrap_or(replicas).min(replicas)
        }
    }

    /// The replica count closest to `wanted` that the scaling rate policies allow.
    pub(super) fn limit(
        &self,
        history: &History,
        now: Duration,
        replicas: i64,
        wanted: i64,
    ) -> i64 {
        let (rules, sign) = if wanted > replicas { (&self.up, 1) } else { (&self.down, -1) };
        let steps = rules.policies().iter().map(|policy| {
            let age = now.saturating_sub(history.began);
            // A previous leader scaled the target within this policy's period, and may have used up the change that
            // the policy allows.
            if history
                .scaled_before
                .is_some_and(|before| before.saturating_add(age) < period(policy))
                && sign < 0
            {
                return 0;
            }
            let start =
                history.within(period(policy), now).next().map_or(replicas, |pass| pass.replicas);
            let allowed = match policy.type_() {
                "Percent" => (start * policy.value() + 99) / 100,
                _ => policy.value(),
            };
            allowed - sign * (replicas - start)
        });
        let step = match rules.select_policy() {
            "Max" => steps.max(),
            "Min" => steps.min(),
            _ => None,
        };
        replicas + sign * step.unwrap_or(0).clamp(0, (wanted - replicas).abs())
    }
}

fn window(rules: &HPAScalingRules) -> Duration {
    Duration::from_secs(rules.stabilization_window_seconds().unsigned_abs())
}

fn period(policy: &HPAScalingPolicy) -> Duration {
    Duration::from_secs(policy.period_seconds().unsigned_abs())
}
