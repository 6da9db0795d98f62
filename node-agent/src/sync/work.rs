//! Executes one pod's actions in order, and makes no decisions. A failed action is recorded and the actions that depend
//! on it are skipped; the next pass recomputes what to do.

pub(crate) mod anonymous;
mod claims;
mod config_cache;
mod drain;
mod ephemeral;
mod fault;
mod image;
mod image_volume;
mod isolate;
mod name_resolution;
mod node_resources;
mod resize;
mod start;
mod stop;
mod tokens;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use skiff_api::fault::Fault;
use skiff_network::Catalog;
use skiff_util::Chain;
use tokio::sync::{Semaphore, watch};

pub use config_cache::ConfigCache;
pub use name_resolution::NameResolution;
pub use tokens::Tokens;

use crate::images::{Pulls, SpaceReclaimer};
use crate::network::{Isolation, NetworkState};
use crate::pod::downward_api::NodeContext;
use crate::pod::node_policy::NodePolicy;
use crate::pod::observed::ObservedPod;
use crate::pod::refs::{RefSet, Refs};
use crate::pod::transient::{FailureKind, Failures, PendingRestarts, StartFailure, WHOLE_POD};
use crate::pod::{DesiredPod, Role};
use crate::runtime::{PodRef, Runtime, RuntimeError};
use crate::servers::events::{EventType, Events};
use crate::servers::{Clock, Servers};
use crate::sync::actions::Action;
use crate::sync::probe::Hooks;
use crate::sync::storage::Evicted;
use crate::volumes::{VolumeError, VolumeInputs, Volumes};

/// The shared dependencies for executing any pod's actions.
pub struct PodServices {
    /// The container runtime.
    pub runtime: Arc<dyn Runtime>,
    /// The API, for reading configuration and confirming deletions.
    pub servers: Arc<dyn Servers>,
    /// The cache of ConfigMaps and Secrets.
    pub config_cache: ConfigCache,
    /// The tokens of the pods' ServiceAccounts.
    pub tokens: Tokens,
    /// The last lines of removed containers.
    pub kept_logs: crate::sync::logs::KeptLogs,
    /// The pods' volumes on disk.
    pub volumes: Volumes,
    /// The queue of pod Events.
    pub events: Events,
    /// Limits concurrent starts, which would otherwise slow each other down.
    pub starts: Semaphore,
    /// Limits concurrent image pulls.
    pub pulls: Pulls,
    /// Frees disk space before a pull.
    pub reclaimer: SpaceReclaimer,
    /// Provides the images that were loaded into the cluster.
    pub copies: Option<Arc<crate::images::Copies>>,
    /// The node properties that the downward API exposes to pods.
    pub node: NodeContext,
    /// The host features that pods may use.
    pub policy: NodePolicy,
    /// Recent failed starts.
    pub failures: Arc<Mutex<Failures>>,
    /// The pods that this node is evicting.
    pub evicted: Evicted,
    /// Which containers have run.
    pub runs: crate::sync::runs::Runs,
    /// The state of the host's disks and memory.
    pub pressure: watch::Receiver<crate::sync::pressure::Pressure>,
    /// Makes the network task check that Docker still has the pod network.
    pub network_recheck: Arc<tokio::sync::Notify>,
    /// The containers that are running their `postStart` hook.
    pub hooks: Hooks,
    /// The containers that are being stopped for a restart.
    pub pending_restarts: PendingRestarts,
    /// This node's current view of Services and their endpoints.
    pub catalog: watch::Receiver<Arc<Catalog>>,
    /// The inputs for pods' `resolv.conf` and `hosts` files.
    pub names: NameResolution,
    /// The wall clock, which the runtime also uses for its timestamps.
    pub clock: Clock,
    /// The status of the pod network.
    pub network: watch::Receiver<NetworkState>,
    /// Applies network policies to pods before they start.
    pub isolation: Isolation,
    /// The leases of fenced pods.
    pub fence: Arc<crate::sync::fence::Fence>,
}

/// Why an action failed.
#[derive(Debug)]
enum ActionError {
    /// A failure to record, so that it shows in the pod's status and causes a back-off.
    Failed(FailureKind, Option<Fault>, String),
    /// A runtime error whose effect the next container list will show.
    Runtime(RuntimeError),
    /// A transient failure that only needs a retry.
    Retry(String),
}

impl From<RuntimeError> for ActionError {
    fn from(error: RuntimeError) -> Self {
        Self::Runtime(error)
    }
}

impl ActionError {
    /// A failure that has only the general code of its step.
    const fn failed(kind: FailureKind, message: String) -> Self {
        Self::Failed(kind, None, message)
    }

    /// Changes the kind of a recorded failure. Other errors stay as they are.
    fn with_kind(self, kind: FailureKind) -> Self {
        match self {
            Self::Failed(_, fault, why) => Self::Failed(kind, fault, why),
            Self::Runtime(_) | Self::Retry(_) => self,
        }
    }
}

impl PodServices {
    /// Locks the record of failed starts.
    pub(crate) fn failures(&self) -> MutexGuard<'_, Failures> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fetches the ConfigMaps and Secrets that a pod references.
    async fn fetch(&self, namespace: &str, wanted: RefSet) -> Result<Refs, ActionError> {
        let mut refs = Refs::default();
        for name in wanted {
            let key = config_cache::key(namespace, &name);
            let read = self.servers.read(&key).await;
            let object = self.config_cache.update(key, read).map_err(|error| {
                let word = name.kind.label();
                let message = format!("cannot read {word} {:?}: {}", name.name, Chain(&error));
                ActionError::failed(FailureKind::Config, message)
            })?;
            refs.insert(name, object.as_deref());
        }
        Ok(refs)
    }

    /// Refreshes the files in a pod's volumes.
    pub(crate) async fn refresh_volumes(&self, pod: Arc<DesiredPod>) {
        if let Err(ActionError::Failed(_, _, why)) =
            self.write_volumes(&pod, Volumes::refresh).await
        {
            tracing::debug!(pod = %pod.pod, why, "cannot refresh a pod's volumes");
        }
    }

    async fn write_volumes(
        &self,
        pod: &Arc<DesiredPod>,
        write: fn(&Volumes, &DesiredPod, &VolumeInputs<'_>) -> Result<(), VolumeError>,
    ) -> Result<(), ActionError> {
        let wanted = crate::volumes::wanted(pod);
        let refs = self.fetch(&pod.pod.namespace, wanted).await;
        let mut refs = refs.map_err(|error| error.with_kind(FailureKind::Volume))?;
        self.add_tokens(pod, &mut refs).await?;
        let space = self.runtime.mount_space().await?;
        let (volumes, pod, node) = (self.volumes.clone(), Arc::clone(pod), self.node.clone());
        on_disk(move || {
            let (refs, node, space) = (&refs, &node, &space);
            write(&volumes, &pod, &VolumeInputs { refs, node, space })
        })
        .await
    }

    async fn remove_volumes(&self, uid: Arc<str>) -> Result<(), ActionError> {
        let (volumes, space) = (self.volumes.clone(), self.runtime.mount_space().await?);
        on_disk(move || volumes.remove(&uid, &space)).await
    }

    /// Deletes the `emptyDir` volumes of a pod that has finished.
    pub(crate) async fn free_scratch(&self, pod: Arc<DesiredPod>) {
        let space = self.runtime.mount_space().await.unwrap_or_default();
        let volumes = self.volumes.clone();
        if let Err(error) = on_disk(move || volumes.remove_empty_dirs(&pod, &space)).await {
            tracing::warn!(?error, "cannot free the emptyDir volumes of a finished pod");
        }
    }

    /// Removes the volumes that a deleted pod has left.
    pub(crate) async fn remove_old_volumes(&self, uid: Arc<str>) {
        if let Err(error) = self.remove_volumes(uid).await {
            tracing::warn!(?error, "cannot remove the volumes of a deleted pod");
        }
    }
}

/// Runs blocking disk I/O off the async threads.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, ActionError> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| ActionError::Retry(error.to_string()))?;
    done.map_err(|error| {
        ActionError::Failed(
            FailureKind::Volume,
            fault::of_volume(&error),
            Chain(&error).to_string(),
        )
    })
}

/// The result of executing a pod's actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All actions were attempted.
    Done,
    /// An action failed, and the remaining ones depended on it.
    Stuck,
    /// The pod's deletion was confirmed to the servers.
    Confirmed,
}

/// The execution of one pod's actions.
pub struct PodWorker {
    /// The shared dependencies.
    pub tools: Arc<PodServices>,
    /// The pod's namespace, name and uid.
    pub pod: PodRef,
    /// The desired pod; `None` if it no longer exists in the API.
    pub desired: Option<Arc<DesiredPod>>,
    /// The observed state from which the actions were computed.
    pub observed: ObservedPod,
    /// Whether the wait for the pod's network policies has already happened.
    pub isolated: bool,
    /// When the first container began stopping.
    pub stop_started: Option<Instant>,
}

impl PodWorker {
    /// Executes the actions in order. After a failure, only independent actions continue: for example, one main
    /// container can start although another cannot.
    pub async fn execute(mut self, actions: Vec<Action>) -> Outcome {
        for action in actions {
            match self.step(&action).await {
                Ok(()) if action == Action::ConfirmDeletion => return Outcome::Confirmed,
                Ok(()) => {}
                Err(error) => {
                    let can_continue =
                        self.handle_error(&action, error) || self.is_only_cleanup(&action);
                    if !can_continue {
                        return Outcome::Stuck;
                    }
                }
            }
        }
        Outcome::Done
    }

    async fn step(&mut self, action: &Action) -> Result<(), ActionError> {
        match action {
            Action::AwaitPredecessor(why) => {
                Err(ActionError::failed(FailureKind::Predecessor, why.clone()))
            }
            Action::StartSandbox { attempt } => self.start_sandbox(*attempt).await,
            Action::StartContainer { name, attempt } => self.start_container(name, *attempt).await,
            Action::Resize { id, resources } => {
                self.resize(id, resources).await;
                Ok(())
            }
            Action::Stop(stops) => self.stop(stops).await,
            Action::KeepVolumes => self.keep_volumes().await,
            Action::RemoveContainer(id) => self.remove_container(id).await,
            Action::RemoveSandbox(id) => self.remove_sandbox(id).await,
            Action::RemoveVolumes => self.tools.remove_volumes(Arc::clone(&self.pod.uid)).await,
            Action::ConfirmDeletion => {
                let confirmed = self.tools.servers.confirm(&self.pod).await;
                confirmed.map_err(|error| ActionError::Retry(Chain(&error).to_string()))
            }
        }
    }

    /// Records a failed action in the failure list and as an Event, or logs it. Returns whether the remaining actions
    /// should run.
    fn handle_error(&self, action: &Action, error: ActionError) -> bool {
        let (kind, fault, message) = match error {
            ActionError::Failed(kind, fault, message) => (kind, fault, message),
            ActionError::Runtime(error) => {
                tracing::warn!(pod = %self.pod, error = %Chain(&error), "a pod action failed; will retry");
                return self.should_keep_running() && matches!(action, Action::RemoveSandbox(_));
            }
            ActionError::Retry(why) => {
                tracing::warn!(pod = %self.pod, error = why, "a pod action failed; will retry");
                return false;
            }
        };
        let Some(desired) = &self.desired else {
            return false;
        };
        let events = self.tools.events.coded(fault::of_step(desired, kind, fault));
        let Action::StartContainer { name, .. } = action else {
            self.record_failure(&Arc::from(WHOLE_POD), kind, &message);
            events.warn(&self.pod, event_reason(kind), message);
            return false;
        };
        self.record_failure(name, kind, &message);
        let message = match kind {
            FailureKind::Image => {
                let image =
                    desired.container(name).and_then(|container| container.image.as_deref());
                format!("Failed to pull image {:?}: {message}", image.unwrap_or(""))
            }
            FailureKind::ImageName | FailureKind::PostStart | FailureKind::Volume => message,
            FailureKind::Unsupported(_)
            | FailureKind::Network
            | FailureKind::Predecessor
            | FailureKind::Sandbox
            | FailureKind::ImageNever
            | FailureKind::Config
            | FailureKind::Create
            | FailureKind::Lease
            | FailureKind::Run => format!("Error: {message}"),
        };
        let subject = (&**desired, &**name);
        events.container(subject, EventType::Warning, event_reason(kind), message);
        desired.part(name).is_some_and(|part| matches!(part.role, Role::Main | Role::Ephemeral))
    }

    /// Whether an action removes something of a deleted pod that can no longer run. A disk that refuses this must not
    /// hold up the deletion; the removal is repeated afterwards.
    fn is_only_cleanup(&self, action: &Action) -> bool {
        let has_ended = self
            .observed
            .all()
            .all(|container| crate::sync::actions::exit_code(container).is_some());
        !self.should_keep_running()
            && has_ended
            && !matches!(action, Action::KeepVolumes | Action::ConfirmDeletion)
    }

    /// Whether the pod should keep running. If so, a failure to remove an old sandbox must not block the pod's
    /// remaining actions.
    fn should_keep_running(&self) -> bool {
        let pod = self.desired.as_ref();
        pod.is_some_and(|pod| pod.deletion.is_none())
    }

    fn record_failure(&self, name: &Arc<str>, kind: FailureKind, message: &str) {
        let failure =
            StartFailure { kind, message: message.into(), at: (self.tools.clock)(), count: 1 };
        self.tools.failures().record(&self.pod.uid, name, failure);
    }
}

/// The Event reason for a failure, using Kubernetes' reason where one exists.
const fn event_reason(kind: FailureKind) -> &'static str {
    match kind {
        FailureKind::Unsupported(_) => "Unsupported",
        FailureKind::Volume => "FailedMount",
        FailureKind::Network => "NetworkNotReady",
        FailureKind::Predecessor => "WaitingForPredecessor",
        FailureKind::ImageName => "InspectFailed",
        FailureKind::PostStart => "FailedPostStartHook",
        FailureKind::Sandbox => "FailedCreatePodSandBox",
        FailureKind::Image
        | FailureKind::ImageNever
        | FailureKind::Config
        | FailureKind::Create
        | FailureKind::Lease
        | FailureKind::Run => "Failed",
    }
}
