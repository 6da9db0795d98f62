//! Protects the host: notices that memory, disk space or inodes run out, or that a disk has failed. It names the largest
//! consumers, and evicts a pod only if that pod has caused the shortage.

mod culprit;
pub(crate) mod disks;
mod measure;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::mm::{MlockAllFlags, mlockall, munlockall};
use rustix::process::Signal;
use skiff_api::fault::Fault;
use skiff_util::ticks::next_tick;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use self::culprit::{Baseline, Gauge};
use self::disks::FileSystem;
use self::measure::Resource;
use super::actions::EVICTED;
use super::reconcile::View;
use super::work::PodServices;
use crate::host::process::signal_containers;

/// Interval between readings of the free amounts, which cost a few system calls.
const INTERVAL: Duration = Duration::from_secs(1);
/// Memory is read often enough for a pod that takes this much per second.
const ALLOCATION_BYTES_PER_SECOND: u64 = 1 << 30;
/// The least time between two readings of memory.
const MEMORY_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The least time between two measurements of all pods. It also lets an eviction take effect.
const SURVEY_GAP: Duration = Duration::from_secs(5);
/// A measurement of a disk is followed by a pause of this many times its length.
const SURVEY_GAP_FACTOR: u32 = 10;
/// How long a shortage is reported after its end, so that the condition does not flap.
const HOLD: Duration = Duration::from_secs(20);
/// Interval between test writes to each disk.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// A disk that takes longer for one block has failed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// What is wrong with the host's resources, as messages for the node's conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Memory runs out.
    pub memory: Option<String>,
    /// Space or inodes run out.
    pub disk: Option<String>,
    /// So little of them is left that writes fail.
    pub is_disk_full: bool,
    /// A disk is read-only, returns errors or hangs.
    pub disk_error: Option<String>,
}

/// The task that watches the host.
pub(crate) struct HostMonitor {
    pub(crate) tools: Arc<PodServices>,
    pub(crate) view: watch::Receiver<View>,
    /// Wakes the reconciler.
    pub(crate) wake: Arc<Notify>,
    pub(crate) pressure: watch::Sender<Pressure>,
    pub(crate) data_dir: PathBuf,
    /// The free share of a disk below which it is under pressure. Zero turns this task off.
    pub(crate) free_min_percent: u64,
}

/// The recent history of one resource.
#[derive(Default)]
struct Tracker {
    baseline: Option<Baseline>,
    next_survey: Option<Instant>,
    /// When it was last short, and the message.
    shortage: Option<(Instant, String)>,
}

impl Tracker {
    /// Takes a reading, and returns the message of the shortage, if there is one.
    fn update(&mut self, resource: &Resource, gauge: Gauge) -> Option<String> {
        if gauge.is_low() {
            if self.shortage.is_none() {
                self.next_survey = None;
            }
            let known = self.shortage.take().map(|(_, message)| message);
            self.shortage = Some((Instant::now(), known.unwrap_or_else(|| resource.shortage())));
        }
        self.shortage.take_if(|(at, _)| at.elapsed() > HOLD);
        self.shortage.as_ref().map(|(_, message)| message.clone())
    }
}

/// The time until the next reading: shorter when less is left.
fn memory_interval(gauge: Gauge) -> Duration {
    let margin = gauge.free.saturating_sub(gauge.floor);
    let millis = margin / (ALLOCATION_BYTES_PER_SECOND / 1000);
    Duration::from_millis(millis).clamp(MEMORY_INTERVAL_MIN, INTERVAL)
}

/// Before the kernel kills anything, it drops the code of all programs and reads it again, which can stall them for
/// minutes. This exempts the agent. It is temporary, because locked memory cannot be returned to the kernel.
fn keep_resident(is_wanted: bool) {
    let result = if is_wanted {
        mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT)
    } else {
        munlockall()
    };
    if let Err(error) = result {
        tracing::debug!(%error, "cannot lock the agent's memory");
    }
}

impl HostMonitor {
    /// Runs until dropped.
    pub(crate) async fn run(self) {
        if self.free_min_percent == 0 {
            return std::future::pending().await;
        }
        let disks = watch::Sender::new(Vec::new());
        let ballast = skiff_util::ballast::maintain(self.data_dir.clone());
        tokio::join!(
            self.watch_memory(),
            self.watch_space(&disks),
            self.watch_writes(&disks),
            ballast
        );
    }

    fn publish(&self, change: impl FnOnce(&mut Pressure)) {
        let mut pressure = self.pressure.borrow().clone();
        change(&mut pressure);
        if pressure != *self.pressure.borrow() {
            tracing::warn!(?pressure, "the state of the host's resources has changed");
            self.pressure.send_replace(pressure);
            self.wake.notify_one();
        }
    }

    async fn watch_memory(&self) {
        let mut tracker = Tracker::default();
        let mut was_low = false;
        loop {
            let gauge = self.gauge(&Resource::Memory);
            if std::mem::replace(&mut was_low, gauge.is_low()) != gauge.is_low() {
                keep_resident(gauge.is_low());
                tracker.next_survey.take_if(|_| gauge.is_low());
            }
            self.publish(|pressure| pressure.memory = tracker.update(&Resource::Memory, gauge));
            self.survey(&Resource::Memory, &mut tracker).await;
            next_tick(memory_interval(gauge)).await;
        }
    }

    async fn watch_space(&self, disks: &watch::Sender<Vec<FileSystem>>) {
        let mut trackers = BTreeMap::<Resource, Tracker>::new();
        loop {
            let all = disks
                .borrow()
                .clone()
                .into_iter()
                .flat_map(|disk| [Resource::Space(disk.clone()), Resource::Inodes(disk)]);
            trackers = all
                .map(|resource| (resource.clone(), trackers.remove(&resource).unwrap_or_default()))
                .collect();
            let mut message = None;
            let mut is_full = false;
            for (resource, tracker) in &mut trackers {
                let gauge = self.gauge(resource);
                message = message.or(tracker.update(resource, gauge));
                is_full |= gauge.is_low() && gauge.free < resource.needed_for_writes();
            }
            self.publish(|pressure| {
                pressure.disk = message;
                pressure.is_disk_full = is_full;
            });
            for (resource, tracker) in &mut trackers {
                self.survey(resource, tracker).await;
            }
            next_tick(INTERVAL).await;
        }
    }

    async fn watch_writes(&self, disks: &watch::Sender<Vec<FileSystem>>) {
        let mut of_docker = Vec::new();
        loop {
            if let Ok(Ok(found)) = timeout(SURVEY_GAP, self.tools.runtime.directories()).await {
                of_docker = found;
            }
            let all = FileSystem::all(&self.data_dir, &of_docker);
            disks.send_replace(all.clone());
            let mut error = None;
            for disk in all {
                error = error.or(self.test_write(disk).await);
            }
            self.publish(|pressure| pressure.disk_error = error);
            next_tick(WRITE_INTERVAL).await;
        }
    }

    /// Returns what is wrong with a disk. While the write hangs, it says so and starts no other.
    async fn test_write(&self, disk: FileSystem) -> Option<String> {
        let subject = format!("the disk of {}", disk.path.display());
        let mut write = spawn_blocking(move || disk.write_error());
        let done = match timeout(WRITE_TIMEOUT, &mut write).await {
            Ok(done) => done,
            Err(_) => {
                let why = format!("{subject} has not completed a write within {WRITE_TIMEOUT:?}");
                self.publish(|pressure| pressure.disk_error = Some(why));
                write.await
            }
        };
        Some(format!("{subject} takes no writes: {}", done.ok()??))
    }

    /// Measures the pods if the resource is short or its use has changed much, and evicts the culprit of a shortage.
    async fn survey(&self, resource: &Resource, tracker: &mut Tracker) {
        let began = Instant::now();
        let gauge = self.gauge(resource);
        let is_outdated =
            tracker.baseline.as_ref().is_none_or(|baseline| baseline.is_outdated(gauge));
        if !(gauge.is_low() || is_outdated)
            || tracker.next_survey > Some(began)
            || !self.view.borrow().desired.synced
        {
            return;
        }
        let view = self.view.borrow().clone();
        let Some(pods) = self.consumers(resource, &view).await else {
            return;
        };
        let gauge = self.gauge(resource);
        if gauge.is_low() {
            if let Some(uid) = culprit::find(gauge, tracker.baseline.as_ref(), &pods) {
                self.evict(resource, &view, uid).await;
            }
            let message = self.describe(resource, gauge, &view, &pods).await;
            tracker.shortage = Some((Instant::now(), message));
        }
        if tracker.baseline.as_ref().is_none_or(|baseline| baseline.is_outdated(gauge)) {
            tracker.baseline = Some(Baseline::new(gauge, &pods));
        }
        let gap = match resource {
            Resource::Memory if gauge.is_low() => INTERVAL,
            Resource::Memory => SURVEY_GAP,
            Resource::Space(_) | Resource::Inodes(_) => {
                SURVEY_GAP.max(began.elapsed() * SURVEY_GAP_FACTOR)
            }
        };
        tracker.next_survey = Some(Instant::now() + gap);
    }

    async fn evict(&self, resource: &Resource, view: &View, uid: &Arc<str>) {
        let Some(pod) = view.desired.pods.get(uid) else {
            return;
        };
        if pod.terminal
            && let Some(observed) = view.observed_pods.get(uid)
        {
            tracing::warn!(pod = %observed.pod, "removing the containers of a finished pod that has filled the disk");
            for container in observed.all().collect::<Vec<_>>() {
                // After a failure, the next survey finds the pod again.
                self.tools.runtime.remove_container(&container.id).await.ok();
            }
            return;
        }
        let why = format!(
            "The node was low on resource: {}. This pod's use of it had grown the most.",
            resource.name()
        );
        self.tools.evicted.record(uid, &why);
        // A grace period would let it take the rest, and Docker is slow on an exhausted machine.
        let running = self.tools.runs.running(uid, &view.observed_pods);
        signal_containers(running.iter().map(|id| &**id), Signal::KILL);
        tracing::warn!(pod = %pod.pod, resource = resource.name(), "evicting a pod");
        let fault = Fault::Shortage { resource: resource.requested_as().into() };
        self.tools.events.coded(Some(fault)).warn(&pod.pod, EVICTED, why);
        self.wake.notify_one();
    }
}
