//! Collects the counters of the node and its pods, on request from a server. Nothing is read between requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_api::stats::{NodeStats, PodStats};

use super::Tunnel;
use super::router::{TunnelResponse, json_response};
use crate::host::stats;
use crate::pod::observed::{ObservedPod, is_running};
use crate::runtime::{ContainerState, Runtime};
use crate::sync::reconcile::View;
use crate::volumes::Volumes;

/// The OOM kills of containers, by pod uid and container name.
pub(super) type OomKills = BTreeMap<Arc<str>, BTreeMap<Arc<str>, OomCount>>;

/// The OOM kills of one container across restarts. The kernel's counter is removed with the container that was killed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OomCount {
    attempt: u32,
    in_attempt: u64,
    earlier: u64,
}

impl OomCount {
    /// Records that an attempt has had at least `kills` kills, and returns the total.
    fn observe(&mut self, attempt: u32, kills: u64) -> u64 {
        if attempt > self.attempt {
            self.earlier = self.earlier.saturating_add(self.in_attempt);
            (self.attempt, self.in_attempt) = (attempt, 0);
        }
        if attempt == self.attempt {
            self.in_attempt = self.in_attempt.max(kills);
        }
        self.earlier.saturating_add(self.in_attempt)
    }
}

impl Tunnel {
    /// Responds with all counters.
    pub(super) async fn stats(&self) -> TunnelResponse {
        // The thread holds the lock, so a file system that hangs blocks at most one thread.
        let mut oom_kills = Arc::clone(&self.meter.oom_kills).lock_owned().await;
        let view = self.view.borrow().clone();
        let (runtime, volumes) = (Arc::clone(&self.runtime), self.volumes.clone());
        let read = move || node(&*runtime, &volumes, &view, &mut oom_kills);
        let stats = tokio::task::spawn_blocking(read).await.unwrap_or_default();
        json_response(serde_json::to_vec(&stats).unwrap_or_default())
    }
}

fn node(
    runtime: &dyn Runtime,
    volumes: &Volumes,
    view: &View,
    oom_kills: &mut OomKills,
) -> NodeStats {
    oom_kills.retain(|uid, _| view.observed_pods.contains_key(uid));
    let pods = view.observed_pods.iter().filter_map(|(uid, observed)| {
        let desired = view.desired.pods.get(uid)?;
        let mut found = pod(runtime, observed, oom_kills.entry(Arc::clone(uid)).or_default());
        if desired.host_network() {
            found.interfaces.clear();
        }
        for volume in desired.volumes().filter(|_| !desired.terminal) {
            let path = volumes.local_claim(desired, volume);
            if let Some(measured) = path.and_then(|path| stats::file_system(&path)) {
                found.volumes.insert(volume.name.clone(), measured);
            }
        }
        Some((uid.to_string(), found))
    });
    NodeStats {
        node: stats::machine(),
        file_system: volumes.data_dir().and_then(stats::file_system),
        pods: pods.collect(),
    }
}

fn pod(
    runtime: &dyn Runtime,
    observed: &ObservedPod,
    oom_kills: &mut BTreeMap<Arc<str>, OomCount>,
) -> PodStats {
    let mut found = PodStats::default();
    // The attempts of a container are in order, so the newest one determines the result.
    for container in observed.all() {
        let name = &container.container.name;
        let read = is_running(container).then(|| runtime.stats(&container.id)).flatten();
        let mut resources = read.as_ref().map(|read| read.resources).unwrap_or_default();
        let was_killed = matches!(container.state, ContainerState::Exited { oom_killed: true, .. });
        let kills = resources.oom_kills.unwrap_or(u64::from(was_killed));
        let count = oom_kills.entry(Arc::clone(name)).or_default();
        resources.oom_kills = Some(count.observe(container.container.attempt, kills));
        found.containers.insert(name.to_string(), resources);
        if let Some(read) = read {
            found.interfaces = read.interfaces;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oom_kills_add_up_across_restarts_and_count_once() {
        let mut count = OomCount::default();
        for (case, attempt, kills, total) in [
            ("running", 0, 0, 0),
            ("two child processes were killed", 0, 2, 2),
            ("exited, so its cgroup is gone", 0, 1, 2),
            ("restarted", 1, 0, 2),
            ("the old attempt is listed again", 0, 1, 2),
            ("killed", 1, 1, 3),
            ("an attempt was missed", 3, 1, 4),
        ] {
            assert_eq!(count.observe(attempt, kills), total, "{case}");
        }
    }
}
