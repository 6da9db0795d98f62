//! Computes replica counts for HorizontalPodAutoscalers. Metrics, history and time are passed in as arguments.
//!
//! `target` finds the workload, `metric` reads the metrics, `ratio` turns each metric into a recommendation, `behavior`
//! stabilizes and rate-limits it, and `decision` combines these steps.
#![expect(
    clippy::indexing_slicing,
    reason = "JSON indexing: a missing field reads as null and is created on write"
)]

pub mod adapter;
mod behavior;
mod decision;
mod metric;
mod ratio;
mod target;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::usage::{Duties, Duty, Traffics};
use skiff_api::{Kind, Uid};
use skiff_objects::{HorizontalPodAutoscaler, Parse as _, settings};

use self::behavior::History;
use self::decision::Decision;
use self::target::ScaleTarget;
use crate::controllers::workloads::usage::Measured;
use crate::kinds::autoscaler::is_from_gateways;
use crate::{Stamper, State, Write};

/// The metrics for one autoscaling pass.
#[derive(Clone, Debug, Default)]
pub struct AutoscaleMetrics {
    /// Resource usage reported by agents.
    pub usage: Measured,
    /// Request metrics, summed over all gateways.
    pub traffic: Traffics,
    /// New readings from adapters, by the autoscaler's UID. An autoscaler that needs them is evaluated only in the
    /// passes that have them, so that no reading is applied twice.
    pub adapters: BTreeMap<Uid, adapter::Readings>,
    /// The leader's monotonic clock.
    pub clock: Duration,
}

/// Each autoscaler's recent recommendations and replica counts, kept in the leader's memory. A new leader starts
/// without any.
#[derive(Debug, Default)]
pub struct AutoscalerHistories(BTreeMap<Uid, History>);

/// The reason and the message of a condition.
type ReasonMessage = (&'static str, String);

/// What the autoscalers need: the nodes that must report usage, and the Services for which gateways must count or hold
/// requests.
#[must_use]
pub fn needs(state: &State) -> (BTreeSet<Arc<str>>, Duties) {
    let (mut nodes, mut duties) = (BTreeSet::new(), Duties::new());
    for autoscaler in state.list(Kind::HorizontalPodAutoscaler, None) {
        let value = autoscaler.parse::<HorizontalPodAutoscaler>();
        let duty = zero_after(&value).map_or(Duty::Count, |_| Duty::Hold);
        for service in services(&value) {
            let known = duties.entry(service).or_insert(duty);
            *known = duty.max(*known);
        }
        let mut metrics = value.spec().metrics().iter();
        if metrics
            .any(|metric| metric.type_() == "Resource" || metric.type_() == "ContainerResource")
        {
            let pods = ScaleTarget::find(state, &value).and_then(|target| target.pods(state));
            let pods = pods.iter().flatten();
            nodes.extend(pods.filter_map(|pod| pod.pod()?.node.clone()));
        }
    }
    (nodes, duties)
}

/// Evaluates every autoscaler once. If several have the same target, only the oldest scales it.
pub fn pass(
    state: &State,
    measured: &AutoscaleMetrics,
    memory: &mut AutoscalerHistories,
    stamper: &mut Stamper,
) -> Vec<Write> {
    let mut autoscalers: Vec<_> = state.list(Kind::HorizontalPodAutoscaler, None).collect();
    autoscalers.sort_by_key(|autoscaler| autoscaler.meta().created);
    let mut before = std::mem::take(&mut memory.0);
    let (mut writes, mut scaled_by) = (Vec::new(), BTreeMap::new());
    for autoscaler in autoscalers {
        let mut decision = Decision::new(state, autoscaler, stamper);
        if let Some(target) = decision.target() {
            let (name, uid) = (&autoscaler.key().name, &autoscaler.meta().uid);
            let first = *scaled_by.entry(target.object.key()).or_insert(name);
            if first != name {
                decision.yield_to(first);
            } else if target.replicas == 0 {
                decision.at_zero(&target, &measured.traffic);
            } else if decision.awaits_adapter(&target, measured) {
                memory.0.extend(before.remove_entry(uid));
                continue;
            } else {
                let known =
                    before.remove(uid).filter(|known| known.target == target.object.meta().uid);
                let mut history =
                    known.unwrap_or_else(|| decision.new_history(&target, measured.clock));
                decision.running(&target, measured, &mut history);
                memory.0.insert(uid.clone(), history);
            }
        }
        writes.extend(decision.writes());
    }
    writes
}

/// Scales up workloads at zero replicas if a gateway is holding requests for their Service. This needs no usage
/// metrics, so it can run between the regular autoscaling passes.
pub fn wake(state: &State, traffic: &Traffics, stamper: &mut Stamper) -> Vec<Write> {
    let held = traffic.0.iter().filter(|(_, traffic)| traffic.is_held);
    let namespaces: BTreeSet<_> =
        held.filter_map(|(service, _)| service.split('/').next()).collect();
    let mut writes = Vec::new();
    for namespace in namespaces {
        for autoscaler in state.list(Kind::HorizontalPodAutoscaler, Some(namespace)) {
            let mut decision = Decision::new(state, autoscaler, stamper);
            if decision.is_scaled_to_zero()
                && let Some(target) = decision.target().filter(|target| target.replicas == 0)
            {
                decision.at_zero(&target, traffic);
                writes.extend(decision.writes());
            }
        }
    }
    writes
}

/// The Services whose gateway metrics an autoscaler uses.
fn services(autoscaler: &HorizontalPodAutoscaler) -> impl Iterator<Item = String> {
    let sources = autoscaler
        .spec()
        .metrics()
        .iter()
        .map(|metric| metric.object())
        .filter(|source| is_from_gateways(source));
    sources.map(|source| metric::service(autoscaler, source))
}

fn zero_after(autoscaler: &Value) -> Option<Duration> {
    settings::SCALE_TO_ZERO_AFTER.given(autoscaler)
}
