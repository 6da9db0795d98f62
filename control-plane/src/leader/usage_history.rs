//! Samples resource usage and gateway traffic for charts. The samples are only in the leader's memory, and bounded.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::{Extension, Router, routing::get};
use skiff_api::usage::{GROUP, Usage};
use skiff_api::{Key, Kind, protocol};
use skiff_diagnosis::applications::{TRAFFIC_WINDOW, Traffic};
use skiff_engine::controllers::workloads::usage::Measured;
use skiff_engine::{State, object::owners, rbac::Action};
use skiff_store::Store;

use super::LiveReports;
use crate::api::journal::key_in;
use crate::http::{failure::ErrorResponse, query::Query, response::ok};
use crate::identity::auth::{Identity, demand};
use crate::nodes::Caller;
use crate::util::{lock, now, ticker};

/// The time between samples.
const INTERVAL: Duration = Duration::from_secs(15);
/// Four hours of samples.
const SAMPLES_MAX: u32 = 960;
/// With 16 bytes for each sample, all series take at most 33 MB. Further objects get no chart.
const SERIES_MAX: usize = 2000;
/// Nodes that are asked together. It bounds the memory of their responses.
const NODES_AT_ONCE: usize = 100;

/// Seconds since 1970, then either millicores, KiB and 0, or requests, errors and their mean latency in microseconds.
type Sample = [u32; 4];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Cluster,
    Gateways,
    /// The usage of a node, a namespace or a workload, or the traffic of a Service.
    Object(Key),
}

/// The recent samples. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct UsageHistory(Arc<Mutex<BTreeMap<Subject, VecDeque<Sample>>>>);

pub(super) async fn run(store: Store, reports: LiveReports) {
    let mut ticks = ticker(INTERVAL);
    loop {
        ticks.tick().await;
        let (state, traffic) = (store.state(), reports.gateways.take_totals());
        let nodes: Vec<_> =
            state.list(Kind::Node, None).map(|node| node.key().name.clone()).collect();
        let mut sums = BTreeMap::new();
        for some in nodes.chunks(NODES_AT_ONCE) {
            let measured =
                reports.nodes.measure(some.iter().cloned().collect(), Caller::Server).await;
            add_usage(&mut sums, &state, some, &measured);
        }
        let mut values: BTreeMap<Subject, [u64; 3]> = sums
            .into_iter()
            .map(|(subject, (cpu, memory))| (subject, [cpu.div_ceil(1_000_000), memory >> 10, 0]))
            .collect();
        for (service, counted) in traffic {
            let latency = counted.latency_micros / counted.requests.max(1);
            let subject = service.map_or(Subject::Gateways, Subject::Object);
            values.insert(subject, [counted.requests, counted.errors, latency]);
        }
        reports.usage.add(&state, now().0.unsigned_abs() / 1000, values);
    }
}

/// Adds the nanocores and bytes of some nodes and their pods.
fn add_usage(
    all: &mut BTreeMap<Subject, (u64, u64)>,
    state: &State,
    nodes: &[Arc<str>],
    measured: &Measured,
) {
    let mut add = |subjects: [Subject; 2], usage: &Usage| {
        for subject in subjects {
            let (cpu, memory) = all.entry(subject).or_default();
            (*cpu, *memory) = (
                cpu.saturating_add(usage.cpu_nanocores),
                memory.saturating_add(usage.memory_bytes),
            );
        }
    };
    for node in nodes {
        if let Some((usage, _)) = measured.node(node) {
            add([Subject::Cluster, Subject::Object(Key::cluster(Kind::Node, node))], &usage);
        }
    }
    for pod in nodes.iter().flat_map(|node| state.pods_on(node)) {
        for usage in measured.pod(pod).into_iter().flat_map(|(containers, _)| containers.values()) {
            add(
                [
                    Key::cluster(Kind::Namespace, &pod.key().namespace),
                    owners::top(state, pod).key().clone(),
                ]
                .map(Subject::Object),
                usage,
            );
        }
    }
}

impl UsageHistory {
    fn add(&self, state: &State, second: u64, values: BTreeMap<Subject, [u64; 3]>) {
        let mut all = lock(&self.0);
        let oldest = second.saturating_sub((INTERVAL * SAMPLES_MAX).as_secs());
        all.retain(|subject, series| {
            // The samples of a deleted object must not pass for those of a new one with its name.
            let created = match subject {
                Subject::Cluster | Subject::Gateways => 0,
                Subject::Object(key) => state
                    .get(key)
                    .map_or(u64::MAX, |found| found.meta().created.0.unsigned_abs() / 1000),
            };
            series
                .retain(|[time, ..]| (created.max(oldest + 1)..second).contains(&u64::from(*time)));
            !series.is_empty()
        });
        for (subject, [first, middle, last]) in values {
            if all.len() < SERIES_MAX
                || all.contains_key(&subject)
                || !matches!(subject, Subject::Object(_))
            {
                all.entry(subject).or_default().push_back(
                    [second, first, middle, last].map(|value| value.try_into().unwrap_or(u32::MAX)),
                );
            }
        }
    }

    /// The requests to a Service at the gateways, in the last five minutes.
    pub(crate) fn traffic(&self, service: &Key) -> Option<Traffic> {
        let oldest = now().before(TRAFFIC_WINDOW).0 / 1000;
        let all = lock(&self.0);
        let newest = all.get(&Subject::Object(service.clone()))?.iter().rev();
        let mut sum = Traffic::default();
        for [_, requests, errors, _] in newest.take_while(|[time, ..]| i64::from(*time) > oldest) {
            sum.requests += u64::from(*requests);
            sum.errors += u64::from(*errors);
        }
        Some(sum)
    }

    pub(crate) fn router(&self, store: Store) -> Router {
        Router::new().route(protocol::USAGE_HISTORY, get(serve)).with_state((self.clone(), store))
    }
}

/// Usage needs the rights of `kubectl top`, and the gateways' traffic those of an administrator.
async fn serve(
    Shared((history, store)): Shared<(UsageHistory, Store)>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref())?;
    let subject = match query.get("resource") {
        Some(_) => Subject::Object(key_in(&query, &store.state())?),
        None if query.flag("gateways") => Subject::Gateways,
        None => Subject::Cluster,
    };
    let top = |resource| Action::new("list", GROUP, resource, None);
    let (namespace, action) = match &subject {
        Subject::Gateways => ("", Action::ANY),
        Subject::Object(key) if key.kind == Kind::Namespace => (&*key.name, top("pods")),
        Subject::Object(key) if key.kind != Kind::Node => (&*key.namespace, top("pods")),
        Subject::Cluster | Subject::Object(_) => ("", top("nodes")),
    };
    demand(&store, &who, namespace, action).await?;
    let samples = lock(&history.0).get(&subject).cloned().unwrap_or_default();
    Ok(ok(&serde_json::json!({"intervalSeconds": INTERVAL.as_secs(), "samples": samples})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_samples_and_those_of_deleted_objects_are_dropped() {
        let (history, gone) =
            (UsageHistory::default(), Subject::Object(Key::cluster(Kind::Node, "gone")));
        for tick in 1..1500 {
            history.add(
                &State::default(),
                tick * 15,
                [(Subject::Cluster, [tick, u64::MAX, 0]), (gone.clone(), [0; 3])].into(),
            );
        }
        let all = lock(&history.0);
        assert_eq!((all[&Subject::Cluster].len(), all[&gone].len()), (960, 1));
        assert_eq!(all[&Subject::Cluster][959], [1499 * 15, 1499, u32::MAX, 0]);
    }
}
