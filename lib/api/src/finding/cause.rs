//! The one list of causes, which `skiff status`, `skiff why`, plans and alerts share. Causes are only ever added,
//! and at the end, so that each keeps its number. `docs/causes.md` is generated from their comments, so links in
//! those are relative to that page.

use serde::{Deserialize, Serialize};

/// What is wrong. Findings of one severity are sorted in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cause {
    /// The CLI reaches no server. This cannot be an alert; use a [heartbeat](alerts.md#heartbeat). Severity:
    /// critical.
    ApiUnreachable,
    /// The servers that the CLI reaches have no leader. This cannot be an alert; use a
    /// [heartbeat](alerts.md#heartbeat). Severity: critical.
    NoLeader,
    /// A voting server, or the standby of the only one, does not respond to the leader. As info: exactly two vote, and the API needs both.
    /// Severity: critical; warning if another server may fail.
    QuorumAtRisk,
    /// A node's agent sends no heartbeats, its certificate has expired, or its host was shut down. An agent that starts
    /// without Docker sends none. A warning while the node is ready, but [unsteady](cluster.md#node-failure). Severity:
    /// critical.
    NodeUnreachable,
    /// A node's agent runs, but Docker does not respond or cannot create the pod network, or the agent does not receive
    /// the changes of its pods. Severity: critical.
    NodeNotReady,
    /// A node's agent was stopped, and is within its restart grace period. Severity: warning; info for a minute if the
    /// node has no gateway.
    AgentRestarting,
    /// A [network check](networking.md#network-checks) fails, or the pod network is not set up after a minute.
    /// Severity: critical.
    NetworkCheckFailed,
    /// No node holds the [virtual IP or a pool address](addresses.md), or the chosen node cannot take it. The virtual
    /// IP's object is the ConfigMap `kube-system/skiff-virtual-ip`. Severity: critical.
    AddressUnavailable,
    /// The file system of a server's or agent's data directory, or of Docker's data, is nearly full. Critical while the
    /// node has `DiskPressure`, also for inodes; it then names the largest consumers. Severity: warning from 90%,
    /// critical from 95%.
    DiskFilling,
    /// A node's disk is read-only, returns errors, or has not completed a write for 30 seconds. Severity: critical.
    DiskFailing,
    /// A node has less than 100 MiB available. Severity: critical.
    MemoryLow,
    /// A machine's clock differs by more than ten seconds from those of most machines. If no majority agrees, each of
    /// the machines has the finding. Severity: warning.
    ClockSkew,
    /// A machine has the file `/var/run/reboot-required`. Severity: info.
    RebootRequired,
    /// A Debian package with another binary was installed on a machine, and no [`skiff upgrade`](upgrades.md) has
    /// followed. Severity: info.
    PackageUnused,
    /// An [upgrade](upgrades.md) has been neither confirmed nor rolled back. Severity: info.
    UpgradeUnconfirmed,
    /// The cluster was created by an older version, and is [not closed yet](networking.md#who-reaches-pods). Severity:
    /// info.
    NetworkOpen,
    /// Nodes with `--network auto` meet at public addresses. `--network wireguard`, `vxlan` or `direct` ends it.
    /// Severity: info.
    TrafficUnencrypted,
    /// An agent or its gateway cannot parse an object, and ignores it. The node's condition `ObjectsSkipped` names it.
    /// Severity: critical.
    ObjectSkipped,
    /// Only one ready node of several, or none, has a [loaded image](images.md#without-a-registry) that a workload
    /// needs. Or a node that could take a service over cannot pull its [digest](images.md#pinned-images).
    /// Severity: warning, critical.
    ImageCopiesLow,
    /// The record of a loaded image cannot be read. Severity: warning.
    ImageRecordDamaged,
    /// No copy of a [replicated volume](replication.md#states) can serve it. A warning if the node or the directory of
    /// a local volume is gone. Severity: critical.
    VolumeUnavailable,
    /// A replicated volume lacks a usable copy. Severity: warning.
    VolumeDegraded,
    /// A copy of a replicated volume is being built or resynced. It is a warning after ten minutes plus the volume's
    /// size at 5 MB/s. Severity: info, then warning.
    VolumeRebuilding,
    /// No copy of some block of a replicated volume is [proven right](replication-repair.md#damaged-data). Severity: critical.
    VolumeDamaged,
    /// A copy of a replicated volume keeps no checksums yet. It is a warning once a scrub is overdue. Severity: info,
    /// then warning.
    VolumeUnchecked,
    /// A directory holds 90% of its capacity, or a replicated volume uses 90% of its space or inodes. With an alert
    /// target it is measured every 10 seconds, or up to 60 if it has very many files. Severity: warning.
    VolumeFilling,
    /// A replicated volume's file system is damaged, and has not failed over. Severity: critical.
    VolumeReadOnly,
    /// A node has [other data](volumes.md#unknown-data) that the claim was using. Severity: warning.
    DataAmbiguous,
    /// A container, or a process in it, was OOM-killed in the last five minutes, or keeps being. Severity: warning.
    OutOfMemory,
    /// A container keeps exiting. This ends once it has run twice as long as the time before, but at least 30 seconds
    /// and at most ten minutes. Severity: warning.
    CrashLoop,
    /// A pull failed, or the image's name is invalid. Severity: warning.
    ImagePullFailing,
    /// A pod cannot be scheduled, lacks a Secret or volume, has an init container that has run for 90 seconds, or has
    /// not started after five minutes. Severity: warning.
    PodPending,
    /// A pod fails its readiness probe, 30 seconds or more after that was first due. A startup probe gets the time that
    /// it states. Severity: warning.
    PodNotReady,
    /// A Deployment has exceeded `progressDeadlineSeconds` or cannot create pods. A StatefulSet's or DaemonSet's update
    /// has waited ten minutes for a pod. Severity: warning.
    RolloutStuck,
    /// A Job has failed. This ends when it is deleted, or when a later run of its CronJob succeeds. Severity: warning.
    JobFailed,
    /// A Service with a selector has no ready endpoint. Not if its workload is scaled to zero, if it is headless and
    /// has no pods, or while its pods terminate or start normally. Severity: critical.
    ServiceWithoutEndpoints,
    /// A LoadBalancer Service has no address because of a [port conflict](load-balancers.md#port-conflicts) or its pool. Not
    /// in its first ten seconds, with a `loadBalancerClass`, or while it is a `ServiceWithoutEndpoints`. Severity:
    /// warning.
    LoadBalancerPending,
    /// An [extension API server](addons.md#extension-api-servers) does not respond. Severity: warning.
    ApiServiceUnavailable,
    /// A user's last certificate or that in a `kubernetes.io/tls` Secret has 14 days left, or the cluster's CA 90. A
    /// user's is only an info if it was issued for no longer than that. One that Skiff or cert-manager renews must also
    /// be in the last quarter of its lifetime. Severity: warning; critical once expired.
    CertificateExpiring,
    /// The latest run of a [backup schedule](backup.md), or the latest [scheduled backup](backup.md#volume-backups) of
    /// a volume, failed. Severity: warning.
    BackupFailed,
    /// A scheduled backup is late by its own interval, but at least 30 seconds and at most six hours. A suspended
    /// schedule is overdue after 30 seconds. Severity: warning.
    BackupOverdue,
    /// A schedule has `--keep-*` rules, but its bucket is [append-only](repositories.md#append-only-buckets). Severity:
    /// warning.
    RetentionBlocked,
    /// The latest run of a scheduled [restore drill](backup.md#drills) failed. Severity: warning.
    DrillFailed,
    /// A scheduled drill is late by its own interval, but at least 30 seconds and at most six hours. Severity: warning.
    DrillOverdue,
    /// The latest [delivery](alerts.md#delivery) to an alert target failed. This is never sent as an alert.
    /// Severity: warning.
    AlertTargetFailing,
    /// A controller panics on an object. Only that object or loop stops, and it is retried with back-off. Severity:
    /// warning; critical for a whole loop.
    ControllerFailing,
    /// A node takes no new pods.
    NodeCordoned,
    /// An Ingress has no working way to its pods, or [requests fail](monitoring.md#failed-requests). Severity:
    /// critical.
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
    /// The certificate of an Ingress is for another name, or does not match its key. Severity: critical.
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
    /// Nothing listens on a Service's target port of a ready pod. Not for a spare port that no known client uses.
    /// Severity: warning.
    WrongTargetPort,
    /// A port is used with another protocol than the pods serve.
    WrongProtocol,
    /// A program listens only on the pod's loopback address.
    ListensOnLoopback,
    /// A ready pod does not accept connections on a Service's port. Not for a spare port that no known client uses.
    /// Severity: warning.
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
    /// A container still has the old value of a variable or a `subPath` file. Restart it, or use `skiff.io/reload`.
    /// Severity: warning.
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
    /// A container that is meant to keep running reaches its CPU limit in 75% of the periods. It is a warning only if requests
    /// are slow or fail, or if a probe fails. Severity: warning, info.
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
    /// A copy of a replicated volume has writes that its primary lacks, after a restore of a
    /// [disk snapshot](replication-repair.md#disk-snapshots). Severity: critical.
    VolumeDiverged = 137,
    /// A [release](releases.md#interruptions) was interrupted after it had changed something. It is an info if it had
    /// changed nothing, or if its command has reported the failure. Severity: warning, info.
    ReleaseUnfinished,
    /// A service of a project's current release no longer exists, and neither `down` nor `stop` has removed it.
    /// Severity: warning.
    WorkloadMissing,
    /// No scrub of a replicated volume has finished for two days more than its interval and the time of a rebuild.
    /// Severity: warning.
    ScrubOverdue,
    /// Not reported any more: a [restore](restore.md#from-a-backup) changes code and data in one write.
    RestoreUnfinished,
    /// A stored [annotation](annotations.md) has an invalid value, and so has no effect. Severity: warning.
    InvalidSetting,
    /// A project's [daily restore point](restore-points.md#daily-restore-points) could not be taken, as when it needs a pause of
    /// over a second or the disk is short. Severity: warning.
    DailyPointFailed,
    /// Data in a namespace has had no [backup](backup.md#data-without-a-backup) off its machine for a week. Severity: warning.
    NotBackedUp,
    /// The requests for [some pages](monitoring.md#slow-and-partial-failures) of a route fail. It is no alert. Severity: warning.
    PagesFailing,
    /// A route's requests [take a second or more](monitoring.md#slow-and-partial-failures). It is no alert, and an info if one
    /// page is slow in a service that waits for nothing that Skiff can see, as a long poll is. Severity: warning, info.
    RouteSlow,
    /// A running program keeps printing an error, which may be harmless. Severity: info.
    RepeatedError,
    /// A Compose service without a route, a port or a health check exits with 0, and is started again. Severity: info.
    RunsRepeatedly,
    /// A cause that a newer version of Skiff has added.
    #[serde(other)]
    Unknown = 136,
}

#[cfg(test)]
mod tests;
