//! The settings of a Compose service that a pod's spec cannot express. `skiff compose` writes them to an annotation.
//!
//! Pod Security does not inspect annotations. So no setting here may grant more than the pod's image or an
//! unrestricted field of its spec could.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_api::k8s_openapi::api::core::v1::Pod;

/// The pod annotation that holds [`Options`] as JSON.
pub const ANNOTATION: &str = "compose.skiff.io/options";

/// The reason of the Event that reports that a required health check does not exist.
pub const NO_HEALTH_CHECK: &str = "NoHealthCheck";

/// What the variables with the hidden words of a health check begin with. The node fills in a word `$(NAME)` of those.
pub const HEALTH_CHECK: &str = "SKIFF_HEALTHCHECK";

/// The PriorityClass of the pods of clones.
pub const CLONE_CLASS: &str = "skiff-clone";

/// Maximum length of a host name in the kernel.
pub const HOSTNAME_MAX: usize = 64;

/// A service's container that has run for this long restarts without a back-off, as under Docker.
pub const RECOVERED: std::time::Duration = std::time::Duration::from_secs(10);

/// The settings of a pod. Those of a container apply to the first of `spec.containers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Options {
    /// A host name that `spec.hostname` does not accept.
    #[serde(skip_serializing_if = "is_default")]
    pub hostname: Option<String>,
    /// Names of the pod's own address in `/etc/hosts`. They resolve before the DNS server knows the pod.
    #[serde(skip_serializing_if = "is_default")]
    pub own_names: Vec<String>,
    /// Names of the node's address in `/etc/hosts`.
    #[serde(skip_serializing_if = "is_default")]
    pub node_names: Vec<String>,
    /// Replaces the image's `USER`. The security context overrides and checks it like the image's.
    #[serde(skip_serializing_if = "is_default")]
    pub user: Option<String>,
    /// Run Docker's init process as PID 1.
    #[serde(skip_serializing_if = "is_default")]
    pub init: bool,
    /// Lowers the node's limit on processes.
    #[serde(skip_serializing_if = "is_default")]
    pub pids: Option<u64>,
    /// The soft and the hard value of process limits; -1 is unlimited. See [`crate::ulimit`] for those that apply.
    #[serde(skip_serializing_if = "is_default")]
    pub ulimits: BTreeMap<String, (i64, i64)>,
    /// Use the image's `HEALTHCHECK` if the container has no readiness probe.
    #[serde(skip_serializing_if = "is_default")]
    pub image_health: Option<ImageHealth>,
    /// Overrides the timing of the health check.
    #[serde(skip_serializing_if = "is_default")]
    pub health: HealthTiming,
    /// Keep the container's streams from its start, for the first client that attaches.
    #[serde(skip_serializing_if = "is_default")]
    pub attached: bool,
    /// Visitors wait while the pod stops, and its file names no grace period. It gets Docker's, unless a command names one.
    #[serde(skip_serializing_if = "is_default")]
    pub stops_promptly: bool,
    /// The image whose files an empty volume gets, in place of the container's.
    #[serde(skip_serializing_if = "is_default")]
    pub files_from: Option<ImageSource>,
    /// The settings of volumes, by their name in the pod.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: BTreeMap<String, VolumeOptions>,
}

/// An image, in the fields that a container has for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageSource {
    /// Its name.
    pub image: String,
    /// When it is pulled.
    pub image_pull_policy: Option<String>,
}

/// What an image without a `HEALTHCHECK` means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ImageHealth {
    /// The container is ready.
    Optional,
    /// The container never becomes ready.
    Required,
}

/// The timing of a health check. Durations are in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HealthTiming {
    /// The time between checks.
    #[serde(skip_serializing_if = "is_default")]
    pub interval: Option<i32>,
    /// The time that one check may take.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: Option<i32>,
    /// The number of consecutive failures that make the container unhealthy.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: Option<i32>,
}

impl HealthTiming {
    /// Docker's defaults.
    pub const DOCKER: Self = Self { interval: Some(30), timeout: Some(30), retries: Some(3) };

    /// Takes the missing values from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            interval: self.interval.or(other.interval),
            timeout: self.timeout.or(other.timeout),
            retries: self.retries.or(other.retries),
        }
    }
}

/// The settings of one volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeOptions {
    /// Copy the image's files at the mount path into the volume if it is empty.
    #[serde(skip_serializing_if = "is_default")]
    pub populate: bool,
    /// The user and group of a tmpfs, or of the files of a ConfigMap or Secret.
    #[serde(skip_serializing_if = "is_default")]
    pub owner: Option<(u32, u32)>,
    /// The mode of a tmpfs.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: Option<u32>,
    /// Mount a tmpfs with `noexec`, `nosuid` and `nodev`.
    #[serde(skip_serializing_if = "is_default")]
    pub noexec: bool,
    /// Show a ConfigMap or Secret as regular files, which do not change while the pod runs.
    #[serde(skip_serializing_if = "is_default")]
    pub plain: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Options {
    /// Reads a pod's annotation.
    ///
    /// # Errors
    /// Why the annotation is invalid. Such a pod is not started.
    pub fn read(pod: &Pod) -> Result<Self, String> {
        let annotations = pod.metadata.annotations.as_ref();
        let Some(text) = annotations.and_then(|all| all.get(ANNOTATION)) else {
            return Ok(Self::default());
        };
        let options: Self = serde_json::from_str(text)
            .map_err(|why| format!("the annotation {ANNOTATION} is invalid: {why}"))?;
        let mut names =
            options.own_names.iter().chain(&options.node_names).chain(&options.hostname);
        if let Some(name) = names.find(|name| !crate::alias::is_alias(name)) {
            return Err(format!("the annotation {ANNOTATION} has the invalid host name {name:?}"));
        }
        Ok(options)
    }

    /// A pod's settings; the defaults if its annotation is invalid.
    #[must_use]
    pub fn of(pod: &Pod) -> Self {
        Self::read(pod).unwrap_or_default()
    }

    /// The settings that apply to the container `name`.
    #[must_use]
    pub fn of_container(pod: &Pod, name: &str) -> Self {
        match pod.spec.as_ref().and_then(|spec| spec.containers.first()) {
            Some(first) if first.name == name => Self::of(pod),
            Some(_) | None => Self::default(),
        }
    }

    /// The settings of the volume `name`.
    #[must_use]
    pub fn volume(&self, name: &str) -> VolumeOptions {
        self.volumes.get(name).copied().unwrap_or_default()
    }
}

/// Whether a pod runs a Compose service.
#[must_use]
pub fn is_service(pod: &Pod) -> bool {
    let mut names =
        [&pod.metadata.labels, &pod.metadata.annotations].into_iter().flatten().flatten();
    names.any(|(name, _)| name.starts_with("compose.skiff.io/"))
}

/// Whether the container `name` runs a Compose service, and was not added beside it.
#[must_use]
pub fn is_service_container(pod: &Pod, name: &str) -> bool {
    let first = pod.spec.as_ref().and_then(|spec| spec.containers.first());
    is_service(pod) && first.is_some_and(|first| first.name == name)
}

/// The name of the Compose service that a pod runs.
#[must_use]
pub fn service_name(pod: &Pod) -> Option<&str> {
    let name = pod.metadata.labels.as_ref()?.get("app")?;
    is_service(pod).then_some(name)
}
