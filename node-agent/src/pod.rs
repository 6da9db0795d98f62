//! A pod as the agent wants to see it: the wire form read once, with the parts that deciding needs.
//! Reads, never judges: what the agent cannot do is refused where it would be done.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ring::digest;
use skiff_api::k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, PodStatus};
use skiff_api::{Millis, Unmet};

use crate::resize::Pending;
use crate::runtime::PodRef;

/// Kubernetes' own default of `terminationGracePeriodSeconds`.
const GRACE_DEFAULT: Duration = Duration::from_secs(30);

/// The pods that should run here, by uid.
pub type Pods = BTreeMap<Arc<str>, Arc<DesiredPod>>;

/// A pod bound to this node.
#[derive(Clone, Debug)]
pub struct DesiredPod {
    /// Which pod.
    pub pod: PodRef,
    /// Everything else about it.
    pub wire: Pod,
    /// What is done when one of its containers ends.
    pub restart: RestartPolicy,
    /// Its containers in the order of their start: init containers and sidecars, then the others.
    pub parts: Vec<Part>,
    /// Its ephemeral containers, in the type of the others.
    pub ephemeral: Vec<Container>,
    /// Set while it is being deleted: how long its containers may take to end.
    pub deletion: Option<Duration>,
    /// How long its containers may take to end for other reasons.
    pub grace: Duration,
    /// The servers know it as Succeeded or Failed: nothing of it may run again.
    pub terminal: bool,
    /// When `activeDeadlineSeconds` ends it.
    pub deadline: Option<Millis>,
    /// What it asks for that no node does: it is refused. Told by whoever has the pod's JSON.
    pub unmet: Vec<Unmet>,
    /// Why this node ends it, if it does.
    pub evicted: Option<Arc<str>>,
    /// Why its containers do not get the resources that they ask for, if they do not.
    pub pending: Option<Pending>,
}

/// `restartPolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "Kubernetes' own words")]
pub enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

/// What a container is for its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Runs to its end before the next one starts.
    Init,
    /// An init container with `restartPolicy: Always`: starts in its turn and stays.
    Sidecar,
    /// One of `spec.containers`.
    Main,
    /// Added to the running pod: runs once, and counts for neither phase nor readiness.
    Ephemeral,
}

/// A container of a pod, as far as deciding needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its name in the pod.
    pub name: Arc<str>,
    /// What it is for.
    pub role: Role,
    /// The fingerprint of what needs a new container when it changes.
    pub hash: Arc<str>,
    /// It asks for other resources than it has by its status.
    pub is_resized: bool,
    /// It counts as started only after its startup probe succeeded.
    pub has_startup: bool,
    /// It is ready only while its readiness probe succeeds.
    pub has_readiness: bool,
    /// The attempts that the servers have heard of; a new one gets at least this number, so that
    /// counts survive the removal of containers behind the agent's back.
    pub attempts_known: u32,
    /// How the newest attempt that the servers have heard of has ended, if it has.
    pub known_exit: Option<i64>,
}

impl DesiredPod {
    /// Reads a pod; none without a uid, a name and a spec, which no server sends.
    #[must_use]
    pub fn read(wire: Pod) -> Option<Self> {
        let meta = &wire.metadata;
        let spec = wire.spec.as_ref()?;
        let pod = PodRef {
            namespace: meta.namespace.as_deref().unwrap_or("default").into(),
            name: meta.name.as_deref()?.into(),
            uid: meta.uid.as_deref()?.into(),
        };
        let grace = spec
            .termination_grace_period_seconds
            .map_or(GRACE_DEFAULT, seconds);
        let deletion = meta
            .deletion_timestamp
            .as_ref()
            .map(|_| meta.deletion_grace_period_seconds.map_or(grace, seconds));
        let status = wire.status.as_ref();
        let ephemeral = spec.ephemeral_containers.iter().flatten();
        let ephemeral = Vec::from_iter(
            ephemeral.filter_map(|one| serde_json::from_value(serde_json::json!(one)).ok()),
        );
        Some(Self {
            pod,
            restart: match spec.restart_policy.as_deref() {
                Some("Never") => RestartPolicy::Never,
                Some("OnFailure") => RestartPolicy::OnFailure,
                _ => RestartPolicy::Always,
            },
            parts: parts(spec, &ephemeral, status),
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
            pending: None,
            wire,
        })
    }

    /// Its spec; empty if it has none, which [`DesiredPod::read`] does not let through.
    #[must_use]
    pub fn spec(&self) -> std::borrow::Cow<'_, PodSpec> {
        match &self.wire.spec {
            Some(spec) => std::borrow::Cow::Borrowed(spec),
            None => std::borrow::Cow::Owned(PodSpec::default()),
        }
    }

    /// One of its containers by name.
    #[must_use]
    pub fn part(&self, name: &str) -> Option<&Part> {
        self.parts.iter().find(|part| &*part.name == name)
    }

    /// The wire form of one of its containers.
    #[must_use]
    pub fn container(&self, name: &str) -> Option<&Container> {
        self.containers().find(|container| container.name == name)
    }

    /// The wire forms of all its containers, in the order of [`DesiredPod::parts`].
    pub fn containers(&self) -> impl Iterator<Item = &Container> {
        let spec = self.wire.spec.iter();
        spec.flat_map(|spec| {
            spec.init_containers
                .iter()
                .flatten()
                .chain(&spec.containers)
                .chain(&self.ephemeral)
        })
    }

    /// The status that the servers have of one of its containers.
    #[must_use]
    pub fn known_status(&self, name: &str) -> Option<&ContainerStatus> {
        known(self.wire.status.as_ref(), name)
    }

    /// Whether the machine's own network is used.
    #[must_use]
    pub fn host_network(&self) -> bool {
        self.wire
            .spec
            .as_ref()
            .and_then(|spec| spec.host_network)
            .unwrap_or(false)
    }
}

fn parts(spec: &PodSpec, ephemeral: &[Container], status: Option<&PodStatus>) -> Vec<Part> {
    let inits = spec.init_containers.iter().flatten().map(|container| {
        let sidecar = container.restart_policy.as_deref() == Some("Always");
        (container, if sidecar { Role::Sidecar } else { Role::Init })
    });
    let mains = spec
        .containers
        .iter()
        .map(|container| (container, Role::Main));
    inits
        .chain(mains)
        .chain(ephemeral.iter().map(|one| (one, Role::Ephemeral)))
        .map(|(container, role)| part(container, role, status))
        .collect()
}

fn part(container: &Container, role: Role, status: Option<&PodStatus>) -> Part {
    let known = known(status, &container.name);
    Part {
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

/// How many attempts a status speaks of: none if the container was never created.
fn attempts(status: &ContainerStatus) -> u32 {
    let created = status
        .container_id
        .as_deref()
        .is_some_and(|id| !id.is_empty());
    if created {
        u32::try_from(status.restart_count)
            .unwrap_or(0)
            .saturating_add(1)
    } else {
        0
    }
}

/// The exit code that a status speaks of, if the container's state is that it ended.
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

/// Of the fields of a running pod's container, only the image and the resources may change. Resources
/// count if their `resizePolicy` says that the container is to start again.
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

/// A number of seconds as the wire carries it; none for a negative one.
pub(crate) fn seconds(value: i64) -> Duration {
    Duration::from_secs(u64::try_from(value).unwrap_or(0))
}
