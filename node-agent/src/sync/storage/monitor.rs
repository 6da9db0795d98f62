//! Measures the disk usage of pods that have storage limits, one pod at a time. Throttled, because a volume may have
//! millions of files.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::fault::Fault;
use skiff_util::Chain;
use skiff_util::ticks::next_tick;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::{MeasureScope, StorageUsage, exceeded_limit, measured, size_limit};
use crate::host::disk_usage::DiskUsageScan;
use crate::pod::DesiredPod;
use crate::pod::observed::{ObservedPod, is_running};
use crate::sync::actions::EVICTED;
use crate::sync::reconcile::View;
use crate::sync::work::PodServices;

/// Interval between two rounds of measurements, as in the kubelet.
const PAUSE: Duration = Duration::from_secs(10);

/// Throttles the measuring: each step is followed by a sleep of the step's duration multiplied by this factor.
const SLEEP_FACTOR: u32 = 20;

/// Number of files scanned per step.
const FILES: usize = 2000;

/// The task that evicts pods which exceed their storage limits.
pub struct StorageMonitor {
    /// Provides the runtime and volumes to measure, and records evictions.
    pub tools: Arc<PodServices>,
    /// The current pods and their containers.
    pub view: watch::Receiver<View>,
    /// Wakes the reconciler when a pod must be evicted.
    pub wake: Arc<Notify>,
}

impl StorageMonitor {
    /// Runs until dropped.
    pub async fn run(self) {
        loop {
            let view = self.view.borrow().clone();
            for (uid, pod) in &view.desired.pods {
                let is_over = pod.terminal || pod.evicted.is_some() || pod.deletion.is_some();
                let (Some(observed), Some(what)) = (view.observed_pods.get(uid), measured(pod))
                else {
                    continue;
                };
                if !is_over {
                    self.check(pod, observed, what).await;
                }
            }
            next_tick(PAUSE).await;
        }
    }

    async fn check(&self, pod: &DesiredPod, observed: &ObservedPod, what: MeasureScope) {
        let used = self.measure(pod, observed, what).await;
        let Some((limit, why)) = exceeded_limit(pod, &used) else {
            return;
        };
        self.tools.evicted.record(&pod.pod.uid, &why);
        let events = self.tools.events.coded(Some(Fault::StorageLimit(limit)));
        events.warn(&pod.pod, EVICTED, why);
        self.wake.notify_one();
    }

    async fn measure(
        &self,
        pod: &DesiredPod,
        observed: &ObservedPod,
        what: MeasureScope,
    ) -> StorageUsage {
        let mut used = StorageUsage::default();
        for volume in pod.volumes() {
            let Some(source) = &volume.empty_dir else {
                continue;
            };
            let counts = what == MeasureScope::All || size_limit(volume).is_some();
            if source.medium.as_deref() == Some("Memory") || !counts {
                continue;
            }
            match directory_size(self.tools.volumes.dir(pod, volume)).await {
                Ok(bytes) => drop(used.volumes.insert(volume.name.clone(), bytes)),
                Err(error) => {
                    tracing::debug!(%error, pod = %pod.pod, "cannot measure a volume's disk usage")
                }
            }
        }
        if what == MeasureScope::All {
            let (volumes, uid) = (self.tools.volumes.clone(), Arc::clone(&pod.pod.uid));
            let size = tokio::task::spawn_blocking(move || volumes.files_size(&uid));
            used.files = size.await.unwrap_or_default();
        }
        let running = observed.all().filter(|container| is_running(container));
        for container in running.filter(|_| what == MeasureScope::All) {
            let began = Instant::now();
            match self.tools.runtime.disk_use(&container.id).await {
                Ok(usage) => {
                    let name = container.container.name.to_string();
                    used.containers.insert(name, usage.bytes);
                }
                Err(error) => {
                    tracing::debug!(error = %Chain(&error), "cannot measure a container's disk usage");
                }
            }
            sleep(began.elapsed() * SLEEP_FACTOR).await;
        }
        used
    }
}

/// The disk usage of a directory, in bytes.
pub(crate) async fn directory_size(path: PathBuf) -> io::Result<i64> {
    let mut scan = tokio::task::spawn_blocking(move || DiskUsageScan::new(&path)).await??;
    loop {
        let began = Instant::now();
        let step = move || (scan.step(FILES), scan);
        let (has_more, scanned) = tokio::task::spawn_blocking(step).await?;
        if !has_more {
            return Ok(scanned.bytes());
        }
        scan = scanned;
        sleep(began.elapsed() * SLEEP_FACTOR).await;
    }
}
