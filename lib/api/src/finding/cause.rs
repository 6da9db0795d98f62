//! The one list of causes, which `skiff status`, `skiff why`, plans and alerts share. Causes are only ever added,
//! and at the end, so that each keeps its number.

use serde::{Deserialize, Serialize};

/// What is wrong. Findings of one severity are sorted in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cause {
    /// No server answers. Only a client can find this.
    ApiUnreachable,
    /// The servers have no leader. Only a client can find this.
    NoLeader,
    /// A voting server does not respond to the leader, or there are only two.
    QuorumAtRisk,
    /// A node's agent sends no heartbeats.
    NodeUnreachable,
    /// A node's agent runs, but cannot run pods.
    NodeNotReady,
    /// A node's agent was stopped, and is within its restart grace period.
    AgentRestarting,
    /// A node's pod network is not set up, or fails its checks.
    NetworkCheckFailed,
    /// No node holds the virtual IP or a Service's pool address.
    AddressUnavailable,
    /// A file system of a node or a server is nearly full.
    DiskFilling,
    /// A disk of a node is read-only, returns errors or hangs.
    DiskFailing,
    /// A node is nearly out of memory.
    MemoryLow,
    /// A machine's clock differs from the servers'.
    ClockSkew,
    /// A machine's package manager has asked for a reboot.
    RebootRequired,
    /// A machine has a newly installed package of Skiff, whose binary its services do not run.
    PackageUnused,
    /// An upgrade has been neither confirmed nor rolled back.
    UpgradeUnconfirmed,
    /// A cluster of an older version still lets machines outside it reach pods.
    NetworkOpen,
    /// Pod traffic between public addresses is not encrypted.
    TrafficUnencrypted,
    /// An agent ignores an object that it cannot parse.
    ObjectSkipped,
    /// Too few nodes have a loaded image that a workload needs.
    ImageCopiesLow,
    /// The record of a loaded image cannot be parsed.
    ImageRecordDamaged,
    /// No copy of a replicated volume can serve it.
    VolumeUnavailable,
    /// A replicated volume has too few usable copies.
    VolumeDegraded,
    /// A missing copy of a replicated volume is being built.
    VolumeRebuilding,
    /// No copy of some data of a replicated volume is proven right.
    VolumeDamaged,
    /// A copy of a replicated volume keeps no checksums.
    VolumeUnchecked,
    /// A volume holds nearly as much as its capacity, or more.
    VolumeFilling,
    /// The kernel has made a volume's file system read-only.
    VolumeReadOnly,
    /// A node has other data that was last used by the same claim.
    DataAmbiguous,
    /// A container was recently killed for lack of memory.
    OutOfMemory,
    /// A container keeps exiting.
    CrashLoop,
    /// A container's image cannot be pulled.
    ImagePullFailing,
    /// A pod cannot be scheduled or started.
    PodPending,
    /// A pod runs, but has not been ready for a long time.
    PodNotReady,
    /// A workload cannot finish its rollout.
    RolloutStuck,
    /// A Job has failed.
    JobFailed,
    /// A Service has no ready pod.
    ServiceWithoutEndpoints,
    /// A LoadBalancer Service gets no address, because of a port conflict or its pool.
    LoadBalancerPending,
    /// The extension API server of an APIService does not respond.
    ApiServiceUnavailable,
    /// A certificate expires soon, or has expired.
    CertificateExpiring,
    /// The latest scheduled backup of a volume failed.
    BackupFailed,
    /// A scheduled backup of a volume is late.
    BackupOverdue,
    /// A schedule's repository refuses to delete expired backups.
    RetentionBlocked,
    /// The latest restore drill of a namespace failed.
    DrillFailed,
    /// A scheduled restore drill is late.
    DrillOverdue,
    /// Deliveries to an alert target fail. This is never sent as an alert.
    AlertTargetFailing,
    /// A controller or another loop of the leader panics.
    ControllerFailing,
    /// A node takes no new pods.
    NodeCordoned,
    /// Requests to an Ingress fail.
    RouteFailing,
    /// No gateway runs.
    NoGateway,
    /// A node's gateway waits for an administrator's approval.
    GatewayNotApproved,
    /// No controller serves an Ingress's class.
    WrongIngressClass,
    /// Another Ingress has the same host and path, or another namespace owns the host name.
    DuplicateRoute,
    /// The gateway ignores or refuses a part of an Ingress.
    NotHonoured,
    /// A host's certificate is for other names, or unusable.
    WrongCertificate,
    /// An Ingress or a StatefulSet names a Service that does not exist.
    ServiceMissing,
    /// A client uses a port that its Service does not have.
    WrongServicePort,
    /// No pod has the labels of a selector.
    SelectorMatchesNothing,
    /// A Service also selects pods that do not serve its port.
    SelectorMatchesOthers,
    /// Nothing is behind a Service.
    NoEndpoints,
    /// The pods have no port of that name.
    UnknownPortName,
    /// Nothing listens on a Service's target port.
    WrongTargetPort,
    /// A port is used with another protocol than the pods serve.
    WrongProtocol,
    /// A program listens only on the pod's loopback address.
    ListensOnLoopback,
    /// A pod does not accept connections on its port.
    NotAccepting,
    /// A NetworkPolicy drops a connection.
    BlockedByNetworkPolicy,
    /// A pod needs the cluster's DNS, and does not use it.
    WrongDnsPolicy,
    /// A pod is configured with an address that does not lead to the intended Service or peer.
    WrongAddress,
    /// A pod cannot reach a host outside the cluster.
    DependencyUnreachable,
    /// A Secret does not exist.
    SecretMissing,
    /// A ConfigMap does not exist.
    ConfigMapMissing,
    /// A ConfigMap or Secret lacks a key.
    KeyMissing,
    /// A container holds a value that has changed since it started.
    StaleConfiguration,
    /// A program needs a variable that is not set.
    VariableMissing,
    /// A variable has a value that the program cannot use.
    BadVariable,
    /// A program rejects a file from a ConfigMap or Secret.
    BadConfigFile,
    /// A program's credentials are rejected.
    WrongCredentials,
    /// A container has been failing since a change.
    BrokenByChange,
    /// A mount hides a file, or puts it elsewhere than the program expects.
    WrongMount,
    /// A volume cannot be mounted.
    MountFailing,
    /// A container's user may not use a file, or lacks a capability.
    PermissionDenied,
    /// A program writes to a read-only file system.
    ReadOnlyFileSystem,
    /// A volume or a container's file system is full.
    VolumeFull,
    /// A container's `/dev/shm` is full.
    SharedMemoryFull,
    /// Another process listens on a container's port.
    PortConflict,
    /// A container's CPU limit holds it back most of the time.
    CpuThrottled,
    /// The API denies a pod's request, or the pod has no token.
    ServiceAccountDenied,
    /// An image is not built for the node.
    WrongArchitecture,
    /// A container's command does not exist or cannot be run.
    BadCommand,
    /// A container cannot be started for another reason.
    CannotStart,
    /// A `postStart` hook fails or does not end.
    HookFailing,
    /// An init container fails.
    InitContainerFailing,
    /// An init container has not finished.
    InitContainerRunning,
    /// A container that is not restarted has failed.
    ContainerFailed,
    /// A startup probe fails.
    StartupProbeFailing,
    /// A liveness probe fails.
    LivenessProbeFailing,
    /// A readiness probe fails.
    ReadinessProbeFailing,
    /// A pod waits for the condition of a readiness gate.
    ReadinessGate,
    /// A pod was evicted, or ran past its deadline.
    PodFailed,
    /// A pod has no node yet.
    Unscheduled,
    /// A scheduling gate holds a pod back.
    SchedulingGated,
    /// A pod waits for another scheduler.
    OtherScheduler,
    /// No node has the required labels.
    NoMatchingNode,
    /// A pod does not tolerate the nodes' taints.
    NodeTainted,
    /// The nodes run as many pods as they allow.
    NodesFull,
    /// No node has room for a pod's requests.
    RequestsTooLarge,
    /// A pod's host port is in use.
    HostPortTaken,
    /// No node runs the pods that a pod must be near.
    PodAffinity,
    /// Each node runs a pod that a pod must not be near.
    PodAntiAffinity,
    /// No node satisfies a pod's spread constraints.
    TopologySpread,
    /// A pod of higher priority has taken a pod's place.
    Preempted,
    /// A claim does not exist.
    ClaimMissing,
    /// A claim has no volume.
    ClaimUnbound,
    /// Another pod uses a claim.
    ClaimInUse,
    /// A claim's storage class does not exist.
    StorageClassMissing,
    /// A retained volume still refers to its deleted claim.
    VolumeReleased,
    /// No possible node can provide a pod's volume.
    VolumeElsewhere,
    /// A ResourceQuota refuses a pod.
    QuotaExceeded,
    /// Admission refuses a workload's pods for another reason.
    PodsRefused,
    /// An admission webhook cannot be called.
    WebhookUnavailable,
    /// An autoscaler lacks its target or its metric, or has reached its maximum.
    AutoscalerCannotScale,
    /// A PodDisruptionBudget allows no eviction.
    EvictionBlocked,
    /// A Job waits for its turn: in its namespace's queue, or for room that is reserved for a gang.
    JobQueued,
    /// A Job does not complete, because one of its containers keeps running.
    JobStuck,
    /// A CronJob does not start its runs.
    ScheduleMissed,
    /// A deletion waits for a finalizer.
    Finalizer,
    /// An object's own condition reports a failure.
    NotReady,
    /// An object does not exist.
    NotFound,
    /// A client has deleted an object.
    Deleted,
    /// A pod is starting.
    Starting,
    /// An object is being deleted.
    Terminating,
    /// Pods are being replaced.
    RolloutInProgress,
    /// A rollout is held on purpose.
    RolloutPaused,
    /// A workload wants no pods.
    ScaledToZero,
    /// A Job or CronJob is suspended.
    Suspended,
    /// A claim waits for its first pod.
    WaitingForPod,
    /// An object has too many parts to examine.
    Incomplete,
    /// A copy of a replicated volume has writes that its primary lacks.
    VolumeDiverged = 137,
    /// A release was interrupted or has failed, and has not been taken back.
    ReleaseUnfinished,
    /// A service of a project's current release has no workload.
    WorkloadMissing,
    /// No scrub of a replicated volume has finished in time.
    ScrubOverdue,
    /// A restore has stopped between copying the data and switching to it.
    RestoreUnfinished,
    /// A stored `skiff.io` annotation has an invalid value, and so has no effect.
    InvalidSetting,
    /// A cause that a newer version of Skiff has added.
    #[serde(other)]
    Unknown = 136,
}

impl Cause {
    /// A short heading, in ASCII.
    #[must_use]
    #[expect(clippy::too_many_lines, reason = "one row for each cause")]
    pub const fn title(self) -> &'static str {
        match self {
            Self::ApiUnreachable => "API unreachable",
            Self::NoLeader => "No leader",
            Self::QuorumAtRisk => "Quorum at risk",
            Self::NodeUnreachable => "Node unreachable",
            Self::NodeNotReady => "Node not ready",
            Self::AgentRestarting => "Agent restarting",
            Self::NetworkCheckFailed => "Network check failed",
            Self::AddressUnavailable => "Address unavailable",
            Self::DiskFilling => "Disk filling up",
            Self::DiskFailing => "Disk failing",
            Self::MemoryLow => "Memory low",
            Self::ClockSkew => "Clock skew",
            Self::RebootRequired => "Reboot required",
            Self::PackageUnused => "New package not in use",
            Self::UpgradeUnconfirmed => "Upgrade not confirmed",
            Self::NetworkOpen => "Network open",
            Self::TrafficUnencrypted => "Traffic unencrypted",
            Self::ObjectSkipped => "Object skipped",
            Self::ImageCopiesLow => "Too few copies of an image",
            Self::ImageRecordDamaged => "Image record damaged",
            Self::VolumeUnavailable => "Volume unavailable",
            Self::VolumeDegraded => "Volume degraded",
            Self::VolumeRebuilding => "Volume rebuilding",
            Self::VolumeDamaged => "Volume damaged",
            Self::VolumeDiverged => "Volume diverged",
            Self::VolumeUnchecked => "Volume without checksums",
            Self::ScrubOverdue => "Scrub overdue",
            Self::VolumeFilling => "Volume filling up",
            Self::VolumeReadOnly => "Volume read-only",
            Self::DataAmbiguous => "Two versions of the data",
            Self::OutOfMemory => "Out of memory",
            Self::CrashLoop => "Crash loop",
            Self::ImagePullFailing => "Image pull failing",
            Self::PodPending => "Pod pending",
            Self::PodNotReady => "Pod not ready",
            Self::RolloutStuck => "Rollout stuck",
            Self::ReleaseUnfinished => "Release unfinished",
            Self::RestoreUnfinished => "Restore unfinished",
            Self::InvalidSetting => "Invalid setting",
            Self::WorkloadMissing => "Workload missing",
            Self::JobFailed => "Job failed",
            Self::ServiceWithoutEndpoints => "Service without endpoints",
            Self::LoadBalancerPending => "Load balancer pending",
            Self::ApiServiceUnavailable => "APIService unavailable",
            Self::CertificateExpiring => "Certificate near expiry",
            Self::BackupFailed => "Backup failed",
            Self::BackupOverdue => "Backup overdue",
            Self::RetentionBlocked => "Retention blocked",
            Self::DrillFailed => "Restore drill failed",
            Self::DrillOverdue => "Restore drill overdue",
            Self::AlertTargetFailing => "Alert target failing",
            Self::ControllerFailing => "Controller failing",
            Self::NodeCordoned => "Node cordoned",
            Self::RouteFailing => "Route failing",
            Self::NoGateway => "No gateway",
            Self::GatewayNotApproved => "Gateway not approved",
            Self::WrongIngressClass => "Wrong Ingress class",
            Self::DuplicateRoute => "Duplicate route",
            Self::NotHonoured => "Ingress not honoured",
            Self::WrongCertificate => "Wrong certificate",
            Self::ServiceMissing => "Service missing",
            Self::WrongServicePort => "Wrong Service port",
            Self::SelectorMatchesNothing => "Selector matches nothing",
            Self::SelectorMatchesOthers => "Selector matches others",
            Self::NoEndpoints => "No endpoints",
            Self::UnknownPortName => "Unknown port name",
            Self::WrongTargetPort => "Wrong target port",
            Self::WrongProtocol => "Wrong protocol",
            Self::ListensOnLoopback => "Listens on loopback",
            Self::NotAccepting => "Port not accepting",
            Self::BlockedByNetworkPolicy => "Blocked by NetworkPolicy",
            Self::WrongDnsPolicy => "Wrong DNS policy",
            Self::WrongAddress => "Wrong address",
            Self::DependencyUnreachable => "Dependency unreachable",
            Self::SecretMissing => "Secret missing",
            Self::ConfigMapMissing => "ConfigMap missing",
            Self::KeyMissing => "Key missing",
            Self::StaleConfiguration => "Stale configuration",
            Self::VariableMissing => "Variable missing",
            Self::BadVariable => "Bad variable",
            Self::BadConfigFile => "Bad config file",
            Self::WrongCredentials => "Wrong credentials",
            Self::BrokenByChange => "Broken by change",
            Self::WrongMount => "Wrong mount",
            Self::MountFailing => "Mount failing",
            Self::PermissionDenied => "Permission denied",
            Self::ReadOnlyFileSystem => "Read-only file system",
            Self::VolumeFull => "Volume full",
            Self::SharedMemoryFull => "Shared memory full",
            Self::PortConflict => "Port conflict",
            Self::CpuThrottled => "CPU throttled",
            Self::ServiceAccountDenied => "ServiceAccount denied",
            Self::WrongArchitecture => "Wrong architecture",
            Self::BadCommand => "Bad command",
            Self::CannotStart => "Cannot start",
            Self::HookFailing => "Hook failing",
            Self::InitContainerFailing => "Init container failing",
            Self::InitContainerRunning => "Init container running",
            Self::ContainerFailed => "Container failed",
            Self::StartupProbeFailing => "Startup probe failing",
            Self::LivenessProbeFailing => "Liveness probe failing",
            Self::ReadinessProbeFailing => "Readiness probe failing",
            Self::ReadinessGate => "Readiness gate",
            Self::PodFailed => "Pod failed",
            Self::Unscheduled => "Unscheduled",
            Self::SchedulingGated => "Scheduling gated",
            Self::OtherScheduler => "Other scheduler",
            Self::NoMatchingNode => "No matching node",
            Self::NodeTainted => "Node tainted",
            Self::NodesFull => "Nodes full",
            Self::RequestsTooLarge => "Requests too large",
            Self::HostPortTaken => "Host port taken",
            Self::PodAffinity => "Pod affinity",
            Self::PodAntiAffinity => "Pod anti-affinity",
            Self::TopologySpread => "Topology spread",
            Self::Preempted => "Preempted",
            Self::ClaimMissing => "Claim missing",
            Self::ClaimUnbound => "Claim unbound",
            Self::ClaimInUse => "Claim in use",
            Self::StorageClassMissing => "Storage class missing",
            Self::VolumeReleased => "Volume released",
            Self::VolumeElsewhere => "Volume elsewhere",
            Self::QuotaExceeded => "Quota exceeded",
            Self::PodsRefused => "Pods refused",
            Self::WebhookUnavailable => "Webhook unavailable",
            Self::AutoscalerCannotScale => "Autoscaler cannot scale",
            Self::EvictionBlocked => "Eviction blocked",
            Self::JobQueued => "Job queued",
            Self::JobStuck => "Job stuck",
            Self::ScheduleMissed => "Schedule missed",
            Self::Finalizer => "Deletion blocked",
            Self::NotReady => "Not ready",
            Self::NotFound => "Not found",
            Self::Deleted => "Deleted",
            Self::Starting => "Starting",
            Self::Terminating => "Terminating",
            Self::RolloutInProgress => "Rollout in progress",
            Self::RolloutPaused => "Rollout paused",
            Self::ScaledToZero => "Scaled to zero",
            Self::Suspended => "Suspended",
            Self::WaitingForPod => "Waiting for pod",
            Self::Incomplete => "Incomplete",
            Self::Unknown => "Problem",
        }
    }
}
