//! Codes for the failures that Events describe. The component that meets a failure classifies it once, and the
//! diagnosis reads the code, never the message. This is internal to Skiff, and not a stable interface.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The annotation of an Event that holds its [`Fault`], as JSON.
pub const ANNOTATION: &str = "skiff.io/fault";

/// The reason of a container's `terminated` state if its host has ended it, as by a reboot or a restart of Docker.
pub const INTERRUPTED: &str = "Interrupted";

/// The reason of a node's `Ready` condition if one of its disks takes no writes.
pub const DISK_FAILED: &str = "DiskFailed";

/// The reason of a node's `Ready` condition if its agent sends heartbeats, but does not receive the changes of its pods.
pub const NOT_FOLLOWING: &str = "StateNotFollowed";

/// What has failed. The Event's `involvedObject` names the object and the container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Fault {
    /// An image cannot be pulled.
    Pull(PullFault),
    /// A container cannot be created or started.
    Start(StartFault),
    /// A ConfigMap or Secret that the pod needs does not exist, or lacks a key.
    ConfigMissing {
        /// The name of the ConfigMap or Secret.
        name: String,
    },
    /// A volume cannot be prepared for another reason.
    Mount {
        /// The volume's name in the pod.
        volume: String,
    },
    /// The data of a claim is missing on the node, or damaged.
    DataUnusable {
        /// The volume's name in the pod.
        volume: String,
    },
    /// A probe has failed.
    Probe(ProbeKind, ProbeFault),
    /// The container is restarted because of a probe.
    KilledByProbe(ProbeKind),
    /// The container's `postStart` hook has failed.
    PostStartHook,
    /// The pod was evicted, because it exceeded a limit on disk space.
    StorageLimit(StorageLimit),
    /// The pod was evicted, because it has exhausted a resource of its node.
    Shortage {
        /// The resource's key in a container's limits.
        resource: String,
    },
    /// Admission has refused a workload's pod.
    Refused(Refusal),
}

impl Fault {
    /// The code of an Event. `None` if it has none that this version knows.
    #[must_use]
    pub fn of(event: &Value) -> Option<Self> {
        serde_json::from_str(crate::json::annotation(event, ANNOTATION)).ok()
    }

    /// The value of [`ANNOTATION`] for this code.
    #[must_use]
    pub fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Why a pull has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PullFault {
    /// The registry has no such repository or tag.
    NotFound,
    /// The registry wants credentials, or has rejected them.
    Denied,
    /// The registry limits the rate of pulls.
    RateLimited,
    /// The registry cannot be resolved, reached or trusted.
    Unreachable,
    /// The image is not built for the node's platform.
    WrongPlatform,
    /// Anything else.
    Other,
}

/// Why a container cannot be created or started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StartFault {
    /// Its program does not exist, or it has no command.
    CommandNotFound,
    /// Its program is a directory, or may not be executed.
    NotExecutable,
    /// Its program is for another architecture.
    WrongFormat,
    /// It has `runAsNonRoot`, and would run as root or as a user that cannot be verified.
    RunsAsRoot,
    /// A mount cannot be placed, such as a directory on a file.
    MountPoint,
    /// Its memory limit is too low to start it.
    MemoryTooLow,
    /// Another process has its host port.
    HostPortTaken,
    /// Anything else.
    Other,
}

/// One of a container's probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ProbeKind {
    /// `startupProbe`.
    Startup,
    /// `livenessProbe`.
    Liveness,
    /// `readinessProbe`.
    Readiness,
}

/// How a probe has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ProbeFault {
    /// No connection could be made.
    Connect,
    /// There was no result within `timeoutSeconds`.
    Timeout,
    /// The server does not speak the probe's protocol, such as HTTP instead of HTTPS.
    Protocol,
    /// The response had this HTTP status.
    Status(u16),
    /// The command exited with this code; 126 or 127 if it could not be run.
    Exit(i64),
    /// Anything else.
    Other,
}

/// A limit on a pod's disk space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StorageLimit {
    /// The `sizeLimit` of the `emptyDir` with this name.
    Volume(String),
    /// The `ephemeral-storage` limit of the container with this name.
    Container(String),
    /// The sum of its containers' limits.
    Pod,
}

/// Why admission refuses a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// A ResourceQuota has no room.
    QuotaExceeded {
        /// The quota's name.
        quota: String,
        /// The first exceeded key of its `spec.hard`.
        resource: String,
    },
    /// A ResourceQuota requires requests or limits that the pod does not set.
    QuotaNeedsResources {
        /// The quota's name.
        quota: String,
    },
    /// The pod violates a LimitRange, or the defaults of one make it invalid.
    LimitRange {
        /// The LimitRange's name.
        name: String,
    },
    /// Its ServiceAccount does not exist.
    ServiceAccount,
    /// Its PriorityClass does not exist.
    PriorityClass,
    /// Its RuntimeClass does not exist, or conflicts with it.
    RuntimeClass,
    /// It violates the Pod Security level of its namespace.
    PodSecurity,
    /// A webhook cannot be called.
    WebhookUnavailable {
        /// The webhook's name.
        webhook: String,
    },
    /// Anything else, such as the verdict of a webhook or a policy.
    Other,
}
