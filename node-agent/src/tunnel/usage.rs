//! Measures the CPU and memory usage of the node and its containers, on request from a server.
//!
//! The kernel reports cumulative CPU time, so a rate needs two samples. The samples of recent requests are kept for
//! that.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::usage::{NodeUsage, Usage};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::stats::OomKills;
use crate::host::counters::{self, Counters};
use crate::identity::wall_clock;
use crate::pod::observed::{ObservedPod, ObservedPods, is_running};
use crate::runtime::{ContainerId, ContainerState, Runtime};

/// Minimum interval between samples, however frequent the requests. The first request waits this long for its second
/// sample.
const GAP: Duration = Duration::from_millis(500);
/// The period over which CPU usage is averaged, if requests are frequent enough to provide the samples.
const WINDOW: Duration = Duration::from_secs(10);
/// Samples older than this are discarded.
const AGE_MAX: Duration = Duration::from_secs(70);

/// What is kept between the servers' requests for metrics.
#[derive(Debug, Default)]
pub struct Meter {
    /// The recent samples, oldest first.
    samples: Mutex<VecDeque<Sample>>,
    pub(super) oom_kills: Arc<Mutex<OomKills>>,
    pub(super) consumers: super::consumers::Survey,
    pub(super) health: Arc<super::health::Samples>,
}

#[derive(Debug)]
struct Sample {
    at: Instant,
    node: Option<Counters>,
    containers: BTreeMap<ContainerId, Counters>,
}

impl Meter {
    /// Measures the current usage. Returns `None` only while the process is shutting down.
    pub(crate) async fn measure(
        &self,
        runtime: &Arc<dyn Runtime>,
        observed_pods: &Arc<ObservedPods>,
    ) -> Option<NodeUsage> {
        let mut samples = self.samples.lock().await;
        samples.retain(|sample| sample.at.elapsed() < AGE_MAX);
        let mut is_fresh = samples.back().is_some_and(|last| last.at.elapsed() < GAP);
        while samples.len() < 2 || !is_fresh {
            if let Some(last) = samples.back() {
                tokio::time::sleep_until(last.at + GAP).await;
            }
            let (runtime, observed_pods) = (Arc::clone(runtime), Arc::clone(observed_pods));
            let taken = tokio::task::spawn_blocking(move || sample(&*runtime, &observed_pods));
            samples.push_back(taken.await.ok()?);
            is_fresh = true;
        }
        while samples.len() > 2 && samples.get(1)?.at.elapsed() >= WINDOW {
            samples.pop_front();
        }
        let (first, last) = (samples.front()?, samples.back()?);
        Some(between(first, last, observed_pods, wall_clock()))
    }
}

fn sample(runtime: &dyn Runtime, observed_pods: &ObservedPods) -> Sample {
    let running =
        observed_pods.values().flat_map(ObservedPod::all).filter(|container| is_running(container));
    Sample {
        at: Instant::now(),
        node: counters::machine(),
        containers: running
            .filter_map(|container| Some((container.id.clone(), runtime.counters(&container.id)?)))
            .collect(),
    }
}

/// The usage between two samples. A container that is only in the second sample is measured from its start.
fn between(first: &Sample, last: &Sample, observed_pods: &ObservedPods, now: Millis) -> NodeUsage {
    let window = last.at.duration_since(first.at);
    let mut found = NodeUsage {
        window_millis: window.as_millis().try_into().unwrap_or(u32::MAX),
        node: first.node.zip(last.node).map(|(first, last)| last.since(first.cpu_nanos, window)),
        pods: BTreeMap::new(),
    };
    for container in observed_pods.values().flat_map(ObservedPod::all) {
        if let (Some(counters), ContainerState::Running { started_at }) =
            (last.containers.get(&container.id), &container.state)
        {
            let usage = match first.containers.get(&container.id) {
                Some(first) => counters.since(first.cpu_nanos, window),
                None => counters.since(0, now.since(*started_at)),
            };
            let uid = container.container.pod.uid.to_string();
            let pod = found.pods.entry(uid).or_default();
            pod.insert(container.container.name.to_string(), usage);
        }
    }
    found
}

impl Counters {
    fn since(self, cpu_nanos: u64, time: Duration) -> Usage {
        let spent = u128::from(self.cpu_nanos.saturating_sub(cpu_nanos));
        Usage {
            cpu_nanocores: (spent * 1_000_000_000 / time.max(GAP).as_nanos())
                .try_into()
                .unwrap_or(u64::MAX),
            cpu_total_nanos: self.cpu_nanos,
            memory_bytes: self.memory_bytes,
        }
    }
}
