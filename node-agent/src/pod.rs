//! The agent's parsed view of a Pod, with the fields needed to decide which containers to start or stop. Parsing does
//! not validate: unsupported features are rejected when the pod starts. The submodules derive container configuration
//! from the parsed pod, without I/O.

pub mod container_config;
pub mod downward_api;
pub mod env;
pub mod hosts;
pub mod limits;
pub mod node_policy;
pub mod observed;
pub mod qos;
pub mod refs;
pub mod resize;
pub mod resolv_conf;
pub mod service_account;
pub mod transient;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ring::digest;
use skiff_api::k8s_openapi::api::core::v1::{
    Container, ContainerPort, ContainerStatus, Pod, PodSpec, PodStatus, Volume,
};
use skiff_api::{Millis, Unmet};

use crate::pod::resize::PendingResize;
use crate::runtime::{PodRef, Protocol};

/// Kubernetes' default for `terminationGracePeriodSeconds`.
const GRACE_DEFAULT: Duration = Duration::from_secs(30);
/// The time after which Docker kills a stopping container.
const DOCKER_GRACE: Duration = Duration::from_secs(10);

/// The longest grace period that a pod gets when its host or Docker shuts down.
pub const SHUTDOWN_GRACE_MAX: Duration = Duration::from_secs(600);

/// The pods that should run on this node, by uid.
pub type Pods = BTreeMap<Arc<str>, Arc<DesiredPod>>;

/// A pod bound to this node.
#[derive(Clone, Debug)]
pub struct DesiredPod {
    /// The pod's namespace, name and uid.
    pub pod: PodRef,
    /// The full API object.
    pub wire: Pod,
    /// The pod's restart policy.
    pub restart: RestartPolicy,
    /// The pod's containers in start order: init containers and sidecars, main containers, ephemeral containers.
    pub parts: Vec<ContainerSummary>,
    /// The pod's ephemeral containers, converted to the regular `Container` type.
    pub ephemeral: Vec<Container>,
    /// The deletion grace period; set only while the pod is being deleted.
    pub deletion: Option<Duration>,
    /// The grace period for stopping containers for any reason other than deletion.
    pub grace: Duration,
    /// The pod's phase in the API is `Succeeded` or `Failed`, so none of its containers may run again.
    pub terminal: bool,
    /// When `activeDeadlineSeconds` expires.
    pub deadline: Option<Millis>,
    /// Unsupported fields that prevent the pod from running. Filled in by the caller, which has the pod's raw JSON.
    pub unmet: Vec<Unmet>,
    /// The eviction message, if this node is evicting the pod.
    pub evicted: Option<Arc<str>>,
    /// The host is shutting down, so the pod must stop until the next boot.
    pub is_halting: bool,
    /// Why a requested resize is not granted, if one is pending.
    pub pending: Option<PendingResize>,
}

/// `restartPolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are Kubernetes' values")]
pub enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

/// The role of a container in its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// An init container: runs to completion before the next one starts.
    Init,
    /// An init container with `restartPolicy: Always`: starts in init order and keeps running.
    Sidecar,
    /// One of `spec.containers`.
    Main,
    /// An ephemeral container: runs once, and affects neither the pod's phase nor its readiness.
    Ephemeral,
}

/// The properties of a container that the agent needs to decide whether to start, stop or restart it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerSummary {
    /// The container's name in the pod.
    pub name: Arc<str>,
    /// The container's role.
    pub role: Role,
    /// A hash of the fields whose change requires a new container.
    pub hash: Arc<str>,
    /// The resources in the spec differ from those in the status.
    pub is_resized: bool,
    /// The container has a startup probe.
    pub has_startup: bool,
    /// The container has a readiness probe.
    pub has_readiness: bool,
    /// How many times the container has been created (its attempts), according to the pod's status. The next attempt's
    /// number is at least this, so that the restart count survives a container being removed outside the agent.
    pub attempts_known: u32,
    /// The newest attempt's exit code according to the pod's status, if it has exited.
    pub known_exit: Option<i64>,
}

impl DesiredPod {
    /// Parses a pod. Returns `None` if the uid, name or spec is missing, which never happens with a pod from a server.
    #[must_use]
    pub fn read(wire: Pod) -> Option<Self> {
        let meta = &wire.metadata;
        let spec = wire.spec.as_ref()?;
        let pod = PodRef {
            namespace: meta.namespace.as_deref().unwrap_or("default").into(),
            name: meta.name.as_deref()?.into(),
            uid: meta.uid.as_deref()?.into(),
        };
        let grace = spec.termination_grace_period_seconds.map_or(GRACE_DEFAULT, seconds);
        let options = skiff_node_contract::compose::Options::of(&wire);
        let deletion = meta.deletion_timestamp.as_ref().map(|_| {
            let given = meta.deletion_grace_period_seconds.map_or(grace, seconds);
            if options.stops_promptly && given == grace { DOCKER_GRACE.min(grace) } else { given }
        });
        let status = wire.status.as_ref();
        let ephemeral: Vec<_> = spec
            .ephemeral_containers
            .iter()
            .flatten()
            .filter_map(|container| serde_json::from_value(serde_json::json!(container)).ok())
            .collect();
        let mut parts = parts(spec, &ephemeral, status);
        if let Some(first) = parts.iter_mut().find(|part| part.role == Role::Main) {
            first.has_readiness |= options.image_health.is_some();
            first.has_readiness |= skiff_node_contract::answer::Check::of(&wire).is_some();
        }
        Some(Self {
            pod,
            restart: match spec.restart_policy.as_deref() {
                Some("Never") => RestartPolicy::Never,
                Some("OnFailure") => RestartPolicy::OnFailure,
                _ => RestartPolicy::Always,
            },
            parts,
            ephemeral,
            deletion,
            grace,
            terminal: matches!(
                status.and_then(|status| status.phase.as_deref()),
                Some("Succeeded" | "Failed")
            ),
            deadline: deadline(spec, status),
            unmet: Vec::new(),
            evicted: None,
            is_halting: false,
            pending: None,
            wire,
        })
    }

    /// The pod's spec. The empty fallback is never used, because [`DesiredPod::read`] requires a spec.
    #[must_use]
    pub fn spec(&self) -> std::borrow::Cow<'_, PodSpec> {
        match &self.wire.spec {
            Some(spec) => std::borrow::Cow::Borrowed(spec),
            None => std::borrow::Cow::Owned(PodSpec::default()),
        }
    }

    /// Looks up a container's summary by name.
    #[must_use]
    pub fn part(&self, name: &str) -> Option<&ContainerSummary> {
        self.parts.iter().find(|part| &*part.name == name)
    }

    /// Looks up a container's spec by name.
    #[must_use]
    pub fn container(&self, name: &str) -> Option<&Container> {
        self.containers().find(|container| container.name == name)
    }

    /// The specs of all containers, in the order of [`DesiredPod::parts`].
    pub fn containers(&self) -> impl Iterator<Item = &Container> {
        let spec = self.wire.spec.iter();
        spec.flat_map(|spec| regular_containers(spec).chain(&self.ephemeral))
    }

    /// The pod's volumes.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = &Volume> {
        let spec = self.wire.spec.iter();
        spec.flat_map(|spec| spec.volumes.iter().flatten())
    }

    /// The pod's `fsGroup`.
    pub(crate) fn fs_group(&self) -> Option<i64> {
        self.wire.spec.as_ref()?.security_context.as_ref()?.fs_group
    }

    /// A container's status, as last stored on the servers.
    #[must_use]
    pub fn known_status(&self, name: &str) -> Option<&ContainerStatus> {
        known(self.wire.status.as_ref(), name)
    }

    /// The pod's grace period when its host or Docker shuts down.
    #[must_use]
    pub fn shutdown_grace(&self) -> Duration {
        self.deletion.unwrap_or(self.grace).min(SHUTDOWN_GRACE_MAX)
    }

    /// Whether one of the pod's containers must never be started a second time.
    #[must_use]
    pub fn runs_once(&self, part: &ContainerSummary) -> bool {
        self.restart == RestartPolicy::Never && matches!(part.role, Role::Init | Role::Main)
    }

    /// Whether its container stays stopped after it has exited with 0 of its own accord, whatever the restart policy.
    #[must_use]
    pub fn ends_with_success(&self) -> bool {
        let annotations = self.wire.metadata.annotations.as_ref();
        let value = annotations.and_then(|all| all.get(skiff_api::replicas::UNTIL_SUCCESS));
        value.is_some_and(|value| value == "true")
    }

    /// Whether the pod uses the host's network.
    #[must_use]
    pub fn host_network(&self) -> bool {
        self.spec().host_network == Some(true)
    }
}

/// A spec's init containers, followed by its main containers.
fn regular_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// The protocol of a container port. Defaults to TCP.
pub(crate) fn protocol(port: &ContainerPort) -> Protocol {
    match port.protocol.as_deref() {
        Some("UDP") => Protocol::Udp,
        Some("SCTP") => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}

fn parts(
    spec: &PodSpec,
    ephemeral: &[Container],
    status: Option<&PodStatus>,
) -> Vec<ContainerSummary> {
    let inits = spec.init_containers.iter().flatten().map(|container| {
        let sidecar = container.restart_policy.as_deref() == Some("Always");
        (container, if sidecar { Role::Sidecar } else { Role::Init })
    });
    let mains = spec.containers.iter().map(|container| (container, Role::Main));
    inits
        .chain(mains)
        .chain(ephemeral.iter().map(|container| (container, Role::Ephemeral)))
        .map(|(container, role)| part(container, role, status))
        .collect()
}

fn part(container: &Container, role: Role, status: Option<&PodStatus>) -> ContainerSummary {
    let known = known(status, &container.name);
    ContainerSummary {
        name: container.name.as_str().into(),
        role,
        hash: fingerprint(container).into(),
        is_resized: known
            .and_then(|known| known.resources.as_ref())
            .is_some_and(|has| *has != container.resources.clone().unwrap_or_default()),
        has_startup: container.startup_probe.is_some(),
        has_readiness: container.readiness_probe.is_some(),
        attempts_known: known.map_or(0, attempts),
        known_exit: known.and_then(exit_code),
    }
}

/// How many times the container has been created according to its status: its restart count plus one, or 0 if never.
fn attempts(status: &ContainerStatus) -> u32 {
    if status.container_id.as_deref().is_none_or(str::is_empty) {
        return 0;
    }
    let restarts = u32::try_from(status.restart_count).unwrap_or(0);
    restarts.saturating_add(1)
}

/// The exit code in a status, if its state is `terminated`.
fn exit_code(status: &ContainerStatus) -> Option<i64> {
    let ended = status.state.as_ref()?.terminated.as_ref()?;
    Some(ended.exit_code.into())
}

fn known<'a>(status: Option<&'a PodStatus>, name: &str) -> Option<&'a ContainerStatus> {
    let status = status?;
    let inits = status.init_container_statuses.iter().flatten();
    inits
        .chain(status.container_statuses.iter().flatten())
        .chain(status.ephemeral_container_statuses.iter().flatten())
        .find(|container| container.name == name)
}

/// Hashes the mutable fields that require a container restart: the image, and resources whose `resizePolicy` is
/// `RestartContainer`.
fn fingerprint(container: &Container) -> String {
    let mut text = container.image.clone().unwrap_or_default();
    let policies = container.resize_policy.iter().flatten();
    for policy in policies.filter(|policy| policy.restart_policy == "RestartContainer") {
        let name = &policy.resource_name;
        let resources = container.resources.as_ref();
        let requests = resources.and_then(|resources| resources.requests.as_ref());
        let limits = resources.and_then(|resources| resources.limits.as_ref());
        for amounts in [requests, limits] {
            let amount = amounts.and_then(|amounts| amounts.get(name));
            text.push('\n');
            text.push_str(amount.map_or("", |amount| &amount.0));
        }
    }
    let digest = digest::digest(&digest::SHA256, text.as_bytes());
    hex::encode(digest.as_ref().get(..8).unwrap_or_default())
}

fn deadline(spec: &PodSpec, status: Option<&PodStatus>) -> Option<Millis> {
    let active = seconds(spec.active_deadline_seconds?);
    let start = status?.start_time.as_ref()?;
    Some(Millis(start.0.as_millisecond()).after(active))
}

/// Converts seconds from the API to a duration. Negative values become zero.
pub(crate) fn seconds(value: i64) -> Duration {
    Duration::from_secs(u64::try_from(value).unwrap_or(0))
}
