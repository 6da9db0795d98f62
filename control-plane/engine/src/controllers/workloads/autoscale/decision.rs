//! One evaluation of one autoscaler: the new replica count, and the conditions and Events that explain it.

use std::cmp::Ordering;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::Object;
use skiff_api::usage::Traffics;
use skiff_objects::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus, Parse as _};

use super::behavior::{Behavior, History, WARM_UP};
use super::metric::Inputs;
use super::target::ScaleTarget;
use super::{AutoscaleMetrics, ReasonMessage, adapter, services, zero_after};
use crate::object::condition::{self, Condition};
use crate::object::event::{self, Note, Severity};
use crate::{Draft, Stamper, State, Write};

const ABLE: &str = "AbleToScale";
const ACTIVE: &str = "ScalingActive";
const LIMITED: &str = "ScalingLimited";
/// Condition that is true if the autoscaler itself scaled to zero. A target that a user scaled to zero is not scaled up
/// again.
const SCALED_TO_ZERO: &str = "ScaledToZero";

/// Minimum interval between status writes that only update `currentMetrics`.
const METRICS_WRITE_INTERVAL: Duration = Duration::from_secs(14);

/// An evaluation in progress, collecting its writes.
pub(super) struct Decision<'a, 's> {
    state: &'a State,
    autoscaler: &'a Object,
    stamper: &'s mut Stamper,
    /// The stored autoscaler.
    value: HorizontalPodAutoscaler,
    /// The autoscaler's new status.
    status: HorizontalPodAutoscalerStatus,
    scaling: Option<Write>,
    events: Vec<Write>,
}

impl<'a, 's> Decision<'a, 's> {
    pub(super) fn new(state: &'a State, autoscaler: &'a Object, stamper: &'s mut Stamper) -> Self {
        let value = autoscaler.parse::<HorizontalPodAutoscaler>();
        let mut status = value.status().clone();
        status.set_observed_generation(autoscaler.meta().generation);
        Self { state, autoscaler, stamper, value, status, scaling: None, events: Vec::new() }
    }

    pub(super) fn target(&mut self) -> Option<ScaleTarget<'a>> {
        let target =
            ScaleTarget::find(self.state, &self.value).map_err(|why| self.fail(ABLE, &why)).ok()?;
        self.status.set_current_replicas(target.replicas);
        self.status.set_desired_replicas(target.replicas);
        self.set_condition(ABLE, true, "ReadyForNewScale", "the target can be scaled");
        Some(target)
    }

    pub(super) fn new_history(&self, target: &ScaleTarget<'_>, clock: Duration) -> History {
        let scaled = self.status.last_scale_time();
        History {
            target: target.object.meta().uid.clone(),
            began: clock,
            needed: clock,
            scaled_before: scaled.map(|at| self.stamper.at().since(at)),
            ..History::default()
        }
    }

    pub(super) fn is_scaled_to_zero(&self) -> bool {
        condition::find(&self.status, SCALED_TO_ZERO)
            .is_some_and(|asleep| asleep.status() == "True")
    }

    /// Whether this pass lacks a reading that the autoscaler needs from an adapter.
    pub(super) fn awaits_adapter(
        &self,
        target: &ScaleTarget<'_>,
        measured: &AutoscaleMetrics,
    ) -> bool {
        let readings = measured.adapters.get(&self.autoscaler.meta().uid);
        let queries = adapter::queries_of(self.state, &self.value, target);
        queries.iter().any(|query| readings.is_none_or(|all| !all.contains_key(query)))
    }

    pub(super) fn yield_to(&mut self, other: &str) {
        let message = format!("the autoscaler {other} scales the same target");
        self.fail(ACTIVE, &("AmbiguousSelector", message));
    }

    /// Evaluates a target that has zero replicas.
    pub(super) fn at_zero(&mut self, target: &ScaleTarget<'_>, traffic: &Traffics) {
        if !self.is_scaled_to_zero() {
            let message = "the target was scaled to zero manually";
            return self.set_condition(ACTIVE, false, "ScalingDisabled", message);
        }
        let is_held =
            |service: String| traffic.0.get(&service).is_some_and(|traffic| traffic.is_held);
        let why = match zero_after(&self.value) {
            None => "scaling to zero was disabled",
            Some(_) if services(&self.value).any(is_held) => "a request is waiting",
            Some(_) => return,
        };
        if self.scale(target, self.bounds().0, why) {
            condition::remove(&mut self.status, SCALED_TO_ZERO);
        }
    }

    /// Evaluates a target that has at least one replica.
    pub(super) fn running(
        &mut self,
        target: &ScaleTarget<'a>,
        measured: &AutoscaleMetrics,
        history: &mut History,
    ) {
        condition::remove(&mut self.status, SCALED_TO_ZERO);
        let ((min, max), replicas, now) = (self.bounds(), target.replicas, measured.clock);
        if !(min..=max).contains(&replicas) {
            let why = "outside of minReplicas and maxReplicas";
            self.scale(target, replicas.clamp(min, max), why);
            return;
        }
        let pods = match target.pods(self.state) {
            Ok(pods) => pods,
            Err(why) => return self.fail(ACTIVE, &why),
        };
        let behavior = Behavior::of(&self.value);
        let inputs = Inputs {
            autoscaler: &self.value.clone(),
            state: self.state,
            target,
            readings: measured.adapters.get(&self.autoscaler.meta().uid),
            pods: &pods,
            measured,
            baseline: behavior.baseline(replicas),
            now: self.stamper.at(),
        };
        let (found, current) = self.recommend(&inputs);
        let (recommended, metric) = found.unwrap_or((replicas, String::new()));
        let desired = self.damp(&behavior, history, now, replicas, recommended);
        let is_needed = recommended > min || inputs.ready_pods() == 0 || !behavior.may_scale_down();
        if self.is_idle(measured, history, is_needed) {
            if self.scale(target, 0, "no requests") {
                let message = "the next request through a gateway will start the pods";
                self.set_condition(SCALED_TO_ZERO, true, "NoRequests", message);
            }
        } else if desired > replicas {
            self.scale(target, desired, &format!("{metric} above target"));
        } else if desired < replicas {
            self.scale(target, desired, "All metrics below target");
        }
        if self.status != *self.value.status() || now >= history.metrics_due {
            self.status.set_current_metrics(current);
            history.metrics_due = now.saturating_add(METRICS_WRITE_INTERVAL);
        }
    }

    /// Returns the highest recommendation with its metric's name, and the new `currentMetrics`. If any metric is
    /// unavailable, only scaling up is allowed.
    fn recommend(&mut self, inputs: &Inputs<'_>) -> (Option<(i64, String)>, Value) {
        let (mut highest, mut failure, mut current) = (None, None, Vec::new());
        for metric in inputs.autoscaler.spec().metrics() {
            match inputs.recommend(metric) {
                Ok(found) => {
                    highest = highest.max(Some((found.replicas, found.name)));
                    current.push(found.status);
                }
                Err(why) => {
                    failure.get_or_insert(why);
                    current.push(json!({"type": ""}));
                }
            }
        }
        let highest =
            highest.filter(|(count, _)| failure.is_none() || *count > inputs.baseline.replicas);
        if let Some((_, name)) = &highest {
            let message = format!("the replica count was calculated from {name}");
            self.set_condition(ACTIVE, true, "ValidMetricFound", &message);
        } else if let Some(why) = failure {
            self.fail(ACTIVE, &why);
        }
        (highest, current.into())
    }

    /// Applies the stabilization windows, `minReplicas`/`maxReplicas` and the scaling policies to a recommendation.
    fn damp(
        &mut self,
        behavior: &Behavior,
        history: &mut History,
        now: Duration,
        replicas: i64,
        recommended: i64,
    ) -> i64 {
        let stable = behavior.stabilize(history, now, replicas, recommended);
        if stable > recommended {
            let message = "not scaling down yet: recent replica recommendations were higher";
            self.set_condition(ABLE, true, "ScaleDownStabilized", message);
        } else if stable < recommended {
            let message = "not scaling up yet: recent replica recommendations were lower";
            self.set_condition(ABLE, true, "ScaleUpStabilized", message);
        }
        let (min, max) = self.bounds();
        let bounded = stable.clamp(min, max);
        let desired = behavior.limit(history, now, replicas, bounded);
        let (reason, message) = match (desired.cmp(&bounded), bounded.cmp(&stable)) {
            (Ordering::Less, _) => {
                ("ScaleUpLimit", "scaling up is rate-limited by behavior.scaleUp")
            }
            (Ordering::Greater, _) => {
                ("ScaleDownLimit", "scaling down is rate-limited by behavior.scaleDown")
            }
            (_, Ordering::Less) => {
                ("TooManyReplicas", "the desired replica count is more than maxReplicas")
            }
            (_, Ordering::Greater) => {
                ("TooFewReplicas", "the desired replica count is less than minReplicas")
            }
            (_, Ordering::Equal) => {
                ("DesiredWithinRange", "the desired count is within the acceptable range")
            }
        };
        self.set_condition(LIMITED, desired != stable, reason, message);
        desired
    }

    /// Whether the target has been idle long enough to scale to zero. A Service that no gateway reports on counts as
    /// busy.
    fn is_idle(&self, measured: &AutoscaleMetrics, history: &mut History, is_needed: bool) -> bool {
        let traffic = &measured.traffic.0;
        let idle = |service: String| traffic.get(&service).map_or(0, |traffic| traffic.idle_millis);
        let idle = if is_needed { None } else { services(&self.value).map(idle).min() };
        let since = |time| measured.clock.saturating_sub(time);
        history.needed = history.needed.max(since(Duration::from_millis(idle.unwrap_or(0))));
        zero_after(&self.value)
            .is_some_and(|after| since(history.needed) >= after && since(history.began) >= WARM_UP)
    }

    fn bounds(&self) -> (i64, i64) {
        let min = self.value.spec().min_replicas();
        (min, self.value.spec().max_replicas().max(min))
    }

    /// Scales the target to `replicas`. Returns false if admission rejects the new count.
    fn scale(&mut self, target: &ScaleTarget<'_>, replicas: i64, why: &str) -> bool {
        self.status.set_desired_replicas(replicas);
        match target.scale(self.state, replicas, self.stamper) {
            Ok(write) => {
                self.status.set_last_scale_time(self.stamper.at());
                let message = format!("New size: {replicas}; reason: {why}");
                self.set_condition(ABLE, true, "SucceededRescale", &message);
                self.record_event(Severity::Normal, "SuccessfulRescale", &message);
                self.scaling = Some(write);
            }
            Err(why) => self.fail(ABLE, &why),
        }
        self.scaling.is_some()
    }

    /// Sets a condition. If called repeatedly for one type, only the last call takes effect.
    fn set_condition(&mut self, kind: &str, holds: bool, reason: &str, message: &str) {
        let stored = condition::find(self.value.status(), kind);
        if let Some((entry, stored)) = condition::find_mut(&mut self.status, kind).zip(stored) {
            entry.clone_from(stored);
        }
        let status = if holds { "True" } else { "False" };
        let wanted = Condition { kind, status, reason, message };
        condition::set(&mut self.status, &wanted, self.stamper.at());
    }

    /// Sets a condition to false, and records a warning Event if its reason changed.
    fn fail(&mut self, kind: &str, (reason, message): &ReasonMessage) {
        if condition::find(self.value.status(), kind)
            .is_none_or(|stored| stored.reason() != *reason)
        {
            self.record_event(Severity::Warning, reason, message);
        }
        self.set_condition(kind, false, reason, message);
    }

    fn record_event(&mut self, severity: Severity, reason: &str, message: &str) {
        let note = Note {
            about: self.autoscaler,
            severity,
            reason,
            message,
            source: "horizontal-pod-autoscaler",
        };
        self.events.push(event::record(self.state, &note, self.stamper));
    }

    /// Groups the scale, status and Event writes atomically, so that the autoscaler never scales to zero without
    /// setting [`SCALED_TO_ZERO`].
    pub(super) fn writes(self) -> Option<Write> {
        let status = Draft::of(self.autoscaler).with("status", self.status.into()).write();
        self.scaling.into_iter().chain(status).chain(self.events).reduce(Write::and)
    }
}
