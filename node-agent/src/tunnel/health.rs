//! Tells the leader how full the node's file systems are, and which containers have reached their limits. The answer
//! never depends on Docker responding, or on earlier requests: containers with limits are sampled all the time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use skiff_api::finding::{DiskSpace, Disks};
use skiff_api::observation::{LIMITED_MAX, Limited, NodeHealth};
use skiff_util::ticks::next_tick;
use tokio::time::{Instant, timeout};

use super::Tunnel;
use super::router::{TunnelResponse, json_response};
use crate::host::stats::LimitCounters;
use crate::identity::wall_clock;
use crate::pod::observed::{ObservedPod, ObservedPods};
use crate::runtime::{
    CPU_PERIOD_MICROS, ContainerId, ContainerState, Disk, ObservedContainer, Resources, Runtime,
};

/// The time between two kept samples of a container. A sample reads three small files.
const INTERVAL: Duration = Duration::from_secs(10);
/// Throttling is averaged over at least this time, so that a short burst does not dominate.
const THROTTLING_WINDOW: Duration = Duration::from_secs(20);
/// How long a killed process is reported.
const OOM_WINDOW: Duration = Duration::from_secs(300);
/// If measuring Docker's disk takes longer, the previous result is used.
const DISK_TIMEOUT: Duration = Duration::from_millis(300);

/// How long Docker's settings are reused. It starts several processes to report them.
const SETTINGS_FRESH_FOR: Duration = Duration::from_secs(300);

/// The earlier measurements.
#[derive(Debug, Default)]
pub(super) struct Samples {
    containers: Mutex<BTreeMap<ContainerId, History>>,
    docker_disk: Mutex<Option<Disk>>,
    /// Whether Docker lacks live restore, and when it said so.
    live_restore: Mutex<Option<(bool, Instant)>>,
}

impl Tunnel {
    /// Samples the containers that have limits, until dropped.
    pub(crate) async fn sample_limits(self: Arc<Self>) {
        loop {
            self.limited().await;
            next_tick(INTERVAL).await;
        }
    }

    pub(super) async fn health(&self) -> TunnelResponse {
        let space =
            |disk: Disk| DiskSpace { total_bytes: disk.total_bytes, free_bytes: disk.free_bytes };
        let disks = Disks {
            data: self.volumes.managed().disk().map(space),
            docker: self.docker_disk().await.map(space),
        };
        let limited = self.limited().await;
        let health = NodeHealth {
            disks,
            limited,
            clock_millis: Some(wall_clock().0),
            is_reboot_required: skiff_util::layout::is_reboot_required(),
            is_package_unused: skiff_upgrade::build::is_package_unused(skiff_upgrade::Role::Agent),
            lacks_live_restore: self.lacks_live_restore().await,
            ..NodeHealth::default()
        };
        json_response(serde_json::to_vec(&health).unwrap_or_default())
    }

    async fn lacks_live_restore(&self) -> bool {
        let last = || {
            let last = self.meter.health.live_restore.lock();
            last.unwrap_or_else(PoisonError::into_inner)
        };
        let is_fresh = last().is_some_and(|(_, at)| at.elapsed() < SETTINGS_FRESH_FOR);
        if !is_fresh && let Ok(Ok(info)) = timeout(DISK_TIMEOUT, self.runtime.info()).await {
            *last() = Some((!info.has_live_restore, Instant::now()));
        }
        last().is_some_and(|(lacks_it, _)| lacks_it)
    }

    async fn docker_disk(&self) -> Option<Disk> {
        let measured = timeout(DISK_TIMEOUT, self.runtime.disk()).await;
        let last = self.meter.health.docker_disk.lock();
        let mut last = last.unwrap_or_else(PoisonError::into_inner);
        if let Ok(measured) = measured {
            *last = measured.ok();
        }
        *last
    }

    async fn limited(&self) -> Vec<Limited> {
        let pods = Arc::clone(&self.view.borrow().observed_pods);
        if with_limits(&pods).next().is_none() {
            return Vec::new();
        }
        let samples = Arc::clone(&self.meter.health);
        let runtime = Arc::clone(&self.runtime);
        let sample = move || samples.take(&*runtime, &pods);
        tokio::task::spawn_blocking(sample).await.unwrap_or_default()
    }
}

/// The running containers that have a CPU or memory limit, with their ages.
fn with_limits(pods: &ObservedPods) -> impl Iterator<Item = (&ObservedContainer, Duration)> {
    let now = wall_clock();
    pods.values().flat_map(ObservedPod::all).filter_map(move |container| {
        let ContainerState::Running { started_at } = container.state else {
            return None;
        };
        let has_limit = |of: &Resources| of.cpu_quota_micros.is_some() || of.memory_bytes.is_some();
        container
            .resources
            .as_ref()
            .is_none_or(has_limit)
            .then(|| (container, now.since(started_at)))
    })
}

impl Samples {
    /// Reads the counters, and returns the containers that have reached a limit, worst first.
    fn take(&self, runtime: &dyn Runtime, pods: &ObservedPods) -> Vec<Limited> {
        let mut histories = self.containers.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *histories);
        let mut limited = Vec::new();
        for (container, age) in with_limits(pods) {
            let now = Instant::now();
            let history = before.remove(&container.id).unwrap_or_else(|| History::new(now, age));
            let history = histories.entry(container.id.clone()).or_insert(history);
            let Some(counters) = runtime.limit_counters(&container.id) else {
                continue;
            };
            history.add(now, counters);
            limited.push(Limited {
                pod: container.container.pod.uid.to_string(),
                container: container.container.name.to_string(),
                throttled_percent: history.throttled_percent(now, counters),
                oom_kills: history.oom_kills(counters),
                oom_killed_millis: history.killed.map(|at| wall_clock().before(now - at).0),
            });
        }
        limited.retain(|container| {
            container.oom_killed_millis.is_some() || container.throttled_percent > 0
        });
        limited
            .sort_by_key(|container| Reverse((container.oom_kills, container.throttled_percent)));
        limited.truncate(LIMITED_MAX);
        limited
    }
}

/// One container's past.
#[derive(Debug)]
struct History {
    /// Those within [`OOM_WINDOW`], oldest first.
    samples: VecDeque<(Instant, LimitCounters)>,
    kills: u64,
    /// When the last kill was noticed.
    killed: Option<Instant>,
}

impl History {
    /// Begins with the container's start, when its counters were zero.
    fn new(now: Instant, age: Duration) -> Self {
        let start = now.checked_sub(age).map(|at| (at, LimitCounters::default()));
        Self { samples: start.into_iter().collect(), kills: 0, killed: None }
    }

    fn add(&mut self, now: Instant, counters: LimitCounters) {
        self.samples.retain(|(at, _)| now - *at <= OOM_WINDOW);
        if counters.oom_kills > self.kills && !self.samples.is_empty() {
            self.killed = Some(now);
        }
        self.kills = counters.oom_kills;
        if self.samples.back().is_none_or(|(at, _)| now - *at >= INTERVAL) {
            self.samples.push_back((now, counters));
        }
    }

    fn throttled_percent(&self, now: Instant, counters: LimitCounters) -> u8 {
        let Some((at, earlier)) =
            self.samples.iter().rfind(|(at, _)| now - *at >= THROTTLING_WINDOW)
        else {
            return 0;
        };
        // The kernel's own count of periods leaves out the idle ones.
        let periods = (now - *at).as_micros() / u128::from(CPU_PERIOD_MICROS);
        let throttled = counters.throttled_periods.saturating_sub(earlier.throttled_periods);
        let percent = u128::from(throttled) * 100 / periods;
        u8::try_from(percent.min(100)).unwrap_or(100)
    }

    fn oom_kills(&self, counters: LimitCounters) -> u64 {
        let earlier = self.samples.front().map_or(counters, |(_, earlier)| *earlier);
        counters.oom_kills.saturating_sub(earlier.oom_kills)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_throttling_and_kills_count() {
        // A sample is the container's age in seconds, its throttled periods and its kills.
        let cases: [(&str, &[[u64; 3]], u8, u64); 7] = [
            ("too young for an average", &[[5, 50, 1]], 0, 1),
            ("always throttled", &[[10, 100, 0], [20, 201, 0]], 100, 0),
            ("mostly idle", &[[10, 0, 0], [30, 10, 0]], 5, 0),
            ("only at its start", &[[10, 100, 0], [30, 100, 0]], 0, 0),
            ("an old kill", &[[10, 0, 1], [200, 0, 3], [305, 0, 3]], 0, 2),
            ("older than the agent", &[[900, 9000, 7]], 0, 0),
            ("and sampled since", &[[900, 9000, 7], [920, 9100, 8]], 50, 1),
        ];
        for (name, samples, percent, kills) in cases {
            let start = Instant::now();
            let mut history = History::new(start, Duration::ZERO);
            let mut found = None;
            for &[age, throttled_periods, oom_kills] in samples {
                let now = start + Duration::from_secs(age);
                let counters = LimitCounters { throttled_periods, oom_kills };
                history.add(now, counters);
                found =
                    Some((history.throttled_percent(now, counters), history.oom_kills(counters)));
            }
            assert_eq!(found, Some((percent, kills)), "{name}");
        }
    }
}
