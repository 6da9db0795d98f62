//! Measures the disk usage of pods that have storage limits, one pod at a time. Throttled, because a volume may have
//! millions of files.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::{Measured, Used, Walk, measured, size_limit, verdict};
use crate::chain::Chain;
use crate::events::Tone;
use crate::plan::EVICTED;
use crate::pod::DesiredPod;
use crate::reconcile::View;
use crate::sight::{Sight, is_running};
use crate::work::Tools;

/// Pause between two rounds of measurements, as in the kubelet.
const PAUSE: Duration = Duration::from_secs(10);

/// After each measuring step, sleep for this multiple of its duration.
const SHARE: u32 = 20;

/// Number of files scanned per step.
const FILES: usize = 2000;

/// The task that evicts pods which exceed their storage limits.
pub struct Watch {
    /// Provides the runtime and volumes to measure, and records evictions.
    pub tools: Arc<Tools>,
    /// The current pods and their containers.
    pub view: watch::Receiver<View>,
    /// Wakes the reconciler when a pod must be evicted.
    pub wake: Arc<Notify>,
}

impl Watch {
    /// Runs until dropped.
    pub async fn run(self) {
        loop {
            let view = self.view.borrow().clone();
            for (uid, pod) in &view.desired.pods {
                let is_over = pod.terminal || pod.evicted.is_some() || pod.deletion.is_some();
                let (Some(sight), Some(what)) = (view.sights.get(uid), measured(pod)) else {
                    continue;
                };
                if !is_over {
                    self.look(pod, sight, what).await;
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn look(&self, pod: &DesiredPod, sight: &Sight, what: Measured) {
        let used = self.measure(pod, sight, what).await;
        let Some(why) = verdict(pod, &used) else {
            return;
        };
        self.tools.evicted.note(&pod.pod.uid, &why);
        let events = &self.tools.events;
        events.pod(&pod.pod, Tone::Warning, EVICTED, why);
        self.wake.notify_one();
    }

    async fn measure(&self, pod: &DesiredPod, sight: &Sight, what: Measured) -> Used {
        let mut used = Used::default();
        for volume in pod.spec().volumes.iter().flatten() {
            let Some(source) = &volume.empty_dir else {
                continue;
            };
            let counts = what == Measured::All || size_limit(volume).is_some();
            if source.medium.as_deref() == Some("Memory") || !counts {
                continue;
            }
            match folder(self.tools.volumes.dir(pod, volume)).await {
                Ok(bytes) => drop(used.volumes.insert(volume.name.clone(), bytes)),
                Err(error) => {
                    tracing::debug!(%error, pod = %pod.pod, "cannot measure a volume's disk usage")
                }
            }
        }
        if what == Measured::All {
            let (volumes, uid) = (self.tools.volumes.clone(), Arc::clone(&pod.pod.uid));
            let size = tokio::task::spawn_blocking(move || volumes.files_size(&uid));
            used.files = size.await.unwrap_or_default();
        }
        let running = sight.all().filter(|container| is_running(container));
        for container in running.filter(|_| what == Measured::All) {
            let began = Instant::now();
            match self.tools.runtime.disk_use(&container.id).await {
                Ok(bytes) => {
                    let name = container.container.name.to_string();
                    used.containers.insert(name, bytes);
                }
                Err(error) => {
                    tracing::debug!(error = %Chain(&error), "cannot measure a container's disk usage");
                }
            }
            sleep(began.elapsed() * SHARE).await;
        }
        used
    }
}

/// The disk usage of a directory, in bytes.
pub(crate) async fn folder(path: PathBuf) -> io::Result<i64> {
    let mut walk = tokio::task::spawn_blocking(move || Walk::new(&path)).await??;
    loop {
        let began = Instant::now();
        let step = move || (walk.step(FILES), walk);
        let (goes_on, walked) = tokio::task::spawn_blocking(step).await?;
        if !goes_on {
            return Ok(walked.bytes());
        }
        walk = walked;
        sleep(began.elapsed() * SHARE).await;
    }
}
