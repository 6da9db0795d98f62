//! In-memory state that the runtime's container list does not provide: failed starts, probe results and termination
//! messages. Losing it in a restart is harmless, because it only affects timing and status messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use skiff_api::Millis;
use skiff_api::fault::ProbeKind;
use tokio::time::Instant;

use crate::pod::ContainerSummary;
use crate::pod::observed::ObservedPods;
use crate::runtime::ContainerId;

/// Initial back-off after a failed start or an early container exit, as in Kubernetes.
pub const BACKOFF_FIRST: Duration = Duration::from_secs(10);

/// Maximum back-off, as in Kubernetes.
pub const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// Retry delay after a configuration or volume error. Short, because a retry costs only an object read and users wait
/// for their fix to take effect.
const RETRY_CONFIG: Duration = Duration::from_secs(5);

/// Retry delay while a pod waits for the pod network, or for a deleted pod to stop using its volumes. Short, because
/// the check costs nothing.
const RETRY_NETWORK: Duration = Duration::from_secs(1);

/// How long a container's status shows the failure's own reason, such as `ErrImagePull`, before it switches to the
/// back-off reason, such as `ImagePullBackOff`.
const FRESH: Duration = Duration::from_secs(2);

/// The key, used in place of a container name, under which failures of the whole pod are stored.
pub const WHOLE_POD: &str = "";

/// Failed starts, by pod uid and container name. Sandbox and volume failures use [`WHOLE_POD`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failures(BTreeMap<Arc<str>, BTreeMap<Arc<str>, StartFailure>>);

/// A failed start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartFailure {
    /// The step that failed.
    pub kind: FailureKind,
    /// The underlying error message.
    pub message: Arc<str>,
    /// The time of the latest failure.
    pub at: Millis,
    /// The number of consecutive failures; at least 1.
    pub count: u32,
}

/// The step of a start that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The pod uses a feature that this agent does not support.
    Unsupported(skiff_objects::Rejection),
    /// A volume could not be prepared.
    Volume,
    /// The pod network is not ready.
    Network,
    /// A deleted pod may still be writing to this pod's volumes.
    Predecessor,
    /// A fenced pod has no lease.
    Lease,
    /// The sandbox could not be created.
    Sandbox,
    /// The image could not be pulled.
    Image,
    /// The image name is invalid.
    ImageName,
    /// The image is missing and the pull policy is `Never`.
    ImageNever,
    /// The container's configuration cannot be built, for example because a referenced ConfigMap is missing.
    Config,
    /// Docker could not create the container.
    Create,
    /// Docker could not start the container.
    Run,
    /// The container's `postStart` hook failed.
    PostStart,
}

impl StartFailure {
    /// The delay before the next attempt.
    #[must_use]
    pub fn pause(&self) -> Duration {
        match self.kind {
            FailureKind::Volume | FailureKind::Config => RETRY_CONFIG,
            FailureKind::Network | FailureKind::Lease | FailureKind::Predecessor => RETRY_NETWORK,
            FailureKind::Unsupported(_) => BACKOFF_MAX,
            FailureKind::Sandbox
            | FailureKind::Image
            | FailureKind::ImageName
            | FailureKind::ImageNever
            | FailureKind::Create
            | FailureKind::Run
            | FailureKind::PostStart => doubled(BACKOFF_FIRST, self.count.saturating_sub(1)),
        }
    }

    /// When the next attempt is due; `now` if the clock was set back to before the failure.
    #[must_use]
    pub fn due(&self, now: Millis) -> Millis {
        due(self.at, self.pause(), now)
    }

    /// The Kubernetes reason to show for the waiting container.
    #[must_use]
    pub fn reason(&self, now: Millis) -> &'static str {
        let fresh = now.since(self.at) < FRESH;
        match self.kind {
            FailureKind::Network
            | FailureKind::Lease
            | FailureKind::Predecessor
            | FailureKind::Sandbox
            | FailureKind::Volume => "ContainerCreating",
            FailureKind::Unsupported(_) | FailureKind::Config => "CreateContainerConfigError",
            FailureKind::Image if fresh => "ErrImagePull",
            FailureKind::Image => "ImagePullBackOff",
            FailureKind::ImageName => "InvalidImageName",
            FailureKind::ImageNever => "ErrImageNeverPull",
            FailureKind::Create => "CreateContainerError",
            FailureKind::Run if fresh => "RunContainerError",
            FailureKind::PostStart if fresh => "PostStartHookError",
            FailureKind::Run | FailureKind::PostStart => "CrashLoopBackOff",
        }
    }
}

impl Failures {
    /// The latest start failure of a container, or of the pod for [`WHOLE_POD`].
    #[must_use]
    pub fn get(&self, uid: &str, container: &str) -> Option<&StartFailure> {
        self.0.get(uid)?.get(container)
    }

    /// Whether a pod or one of its containers cannot start.
    pub(crate) fn has(&self, uid: &str) -> bool {
        self.0.get(uid).is_some_and(|pod| !pod.is_empty())
    }

    /// Records a failure, and increments the count if the previous one was of the same kind.
    pub fn record(&mut self, uid: &Arc<str>, container: &Arc<str>, failure: StartFailure) {
        let pod = self.0.entry(Arc::clone(uid)).or_default();
        let before = pod.get(container).filter(|before| before.kind == failure.kind);
        let count = before.map_or(1, |before| before.count.saturating_add(1));
        pod.insert(Arc::clone(container), StartFailure { count, ..failure });
    }

    /// Clears a container's failure after a successful start.
    pub fn clear(&mut self, uid: &str, container: &str) {
        if let Some(pod) = self.0.get_mut(uid) {
            pod.remove(container);
        }
    }

    /// Clears all failures caused by a missing image. Called after new images are loaded.
    pub fn clear_image_failures(&mut self) {
        for pod in self.0.values_mut() {
            pod.retain(|_, failure| {
                !matches!(failure.kind, FailureKind::Image | FailureKind::ImageNever)
            });
        }
    }

    /// Keeps only the pods for which `keep` returns true.
    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|uid, _| keep(uid));
    }
}

/// Probe results and other readiness inputs, by container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The probe results.
    pub verdicts: BTreeMap<ContainerId, ProbeResults>,
    /// Containers that have exited according to a runtime event, but that the runtime still lists as running. The value
    /// is the time of the event.
    pub ended: BTreeMap<ContainerId, Instant>,
    /// Containers whose `postStart` hook has not finished yet.
    pub hooked: BTreeSet<ContainerId>,
}

/// The current results of a container's probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeResults {
    /// The startup probe has succeeded.
    pub started: bool,
    /// The readiness probe is passing.
    pub ready: bool,
    /// Set if the liveness or startup probe has failed.
    pub failure: Option<ProbeFailure>,
    /// The latest result of the check of its first answer.
    pub answer: Option<skiff_node_contract::answer::Answer>,
}

/// A probe failure that requires killing the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeFailure {
    /// The probe that has failed.
    pub kind: ProbeKind,
    /// The message for the Event.
    pub message: Arc<str>,
    /// The probe's own `terminationGracePeriodSeconds`, if set.
    pub grace: Option<Duration>,
}

impl Health {
    /// The probe results of a running container. A container without probes counts as started and ready.
    #[must_use]
    pub fn of(&self, part: &ContainerSummary, id: &ContainerId) -> ProbeResults {
        let unknown = || ProbeResults {
            started: !part.has_startup,
            ready: !part.has_startup && !part.has_readiness,
            failure: None,
            answer: None,
        };
        let mut verdict = self.verdicts.get(id).cloned().unwrap_or_else(unknown);
        let hooked = self.hooked.contains(id);
        verdict.started &= !hooked;
        verdict.ready &= !hooked && !self.ended.contains_key(id);
        verdict
    }
}

/// Containers that the agent stops in order to restart them. Their exit code does not affect the pod's outcome. Cheap
/// to clone.
#[derive(Clone, Debug, Default)]
pub struct PendingRestarts(Arc<Mutex<BTreeSet<ContainerId>>>);

impl PendingRestarts {
    /// Records that a container is about to be stopped for a restart.
    pub fn record(&self, id: ContainerId) {
        let mut ids = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ids.insert(id);
    }

    /// Marks the containers with a pending restart in `observed_pods`, and forgets those that no longer exist.
    pub fn mark(&self, observed_pods: &mut ObservedPods) {
        let mut ids = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if ids.is_empty() {
            return;
        }
        let mut left = BTreeSet::new();
        for observed in observed_pods.values_mut() {
            let here = observed.all().map(|container| &container.id);
            observed.pending_restarts = here.filter(|id| ids.contains(*id)).cloned().collect();
            left.extend(observed.pending_restarts.iter().cloned());
        }
        *ids = left;
    }
}

/// The final output of each exited container.
pub type TerminationMessages = BTreeMap<ContainerId, TerminationMessage>;

/// The final output of an exited container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TerminationMessage {
    /// The content of its termination message file.
    pub message: Arc<str>,
    /// The end of its log, if it failed without writing a termination message.
    pub log: Arc<str>,
}

/// `first` doubled `times` times, capped at [`BACKOFF_MAX`].
#[must_use]
pub fn doubled(first: Duration, times: u32) -> Duration {
    let factor = 1_u32.checked_shl(times.min(31)).unwrap_or(u32::MAX);
    first.saturating_mul(factor).min(BACKOFF_MAX)
}

/// `since + pause`. Returns `now` if `since` is in the future: the clock was set back, and waiting for it could take
/// very long.
#[must_use]
pub fn due(since: Millis, pause: Duration, now: Millis) -> Millis {
    if since > now { now } else { since.after(pause) }
}
