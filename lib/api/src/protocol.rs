//! Skiff's own HTTP protocol under `/skiff/v1`: its paths, and the bodies that agents and servers share. Agents,
//! servers and clients of different versions use it, so paths and fields are only ever added.

use serde::{Deserialize, Serialize};

/// The common prefix of all paths.
pub const PREFIX: &str = "/skiff/v1/";
/// `GET`: the cluster's CA certificates, as PEM.
pub const CA: &str = "/skiff/v1/ca";
/// `POST` [`JoinRequest`] → [`NodeCertificate`]: an agent joins with a token. `GET`:
/// [`JoinNetwork`](crate::routing::JoinNetwork).
pub const JOIN: &str = "/skiff/v1/join";
/// `POST` [`CertificateRequest`] → [`NodeCertificate`]: an agent renews its certificate.
pub const RENEW: &str = "/skiff/v1/renew";
/// `GET`: the servers' addresses.
pub const SERVERS: &str = "/skiff/v1/servers";
/// `POST`: a server joins with a token. `GET`: as for [`JOIN`].
pub const SERVER_JOIN: &str = "/skiff/v1/servers/join";
/// `POST`: a server reports its name, its address and the data format versions that it supports.
pub const SERVER_ANNOUNCE: &str = "/skiff/v1/servers/announce";
/// `POST`: two servers exchange their current addresses. It needs no leader.
pub const SERVER_LOCATE: &str = "/skiff/v1/servers/locate";
/// `POST`: a server asks the leader to renew the join tokens.
pub const SERVER_TOKENS: &str = "/skiff/v1/servers/tokens";
/// `GET`: one server's progress in a CA rotation.
pub const SERVER_CA: &str = "/skiff/v1/servers/ca";
/// `GET`: one server's audit records for an object.
pub const SERVER_HISTORY: &str = "/skiff/v1/servers/history";
/// One server's part in an upgrade. `GET`: its state. `PUT`: stores a binary. `POST`: restarts it with a stored binary.
pub const SERVER_UPGRADE: &str = "/skiff/v1/servers/upgrade";
/// `POST`: begins or ends an upgrade of the cluster.
pub const UPGRADE: &str = "/skiff/v1/upgrade";
/// As [`SERVER_UPGRADE`], for any servers and agents.
pub const UPGRADE_PROCESSES: &str = "/skiff/v1/upgrade/processes";
/// `POST ?node=NAME&bootID=ID`: reboots a node's machine at once, unless it has another boot ID by now.
pub const NODE_REBOOT: &str = "/skiff/v1/nodes/reboot";
/// `GET` → [`Disks`](crate::finding::Disks): one server's disk space.
pub const SERVER_DISKS: &str = "/skiff/v1/servers/disks";
/// `GET` → [`Report`](crate::finding::Report): the findings that the caller may read, optionally of one `namespace`.
pub const STATUS: &str = "/skiff/v1/status";
/// `GET` lists the [`TargetStatus`](crate::alert::TargetStatus)es, and `POST` adds a [`Target`](crate::alert::Target).
pub const ALERTS: &str = "/skiff/v1/alerts";
/// `POST` [`TargetName`](crate::alert::TargetName): removes an alert target.
pub const ALERT_REMOVE: &str = "/skiff/v1/alerts/remove";
/// `POST` [`TargetName`](crate::alert::TargetName): sends a test message. The response's `error` says why that failed.
pub const ALERT_TEST: &str = "/skiff/v1/alerts/test";
/// `GET`: the backup schedules, with the progress of the running backup.
pub const BACKUP_SCHEDULES: &str = "/skiff/v1/backups/schedules";
/// `POST`: requests a run of a backup schedule.
pub const BACKUP_NOW: &str = "/skiff/v1/backups/now";
/// `POST`: performs an operation on a backup repository, and streams its progress.
pub const BACKUP_REPOSITORY: &str = "/skiff/v1/backups/repository";
/// `GET`: the objects and claims of a running namespace, for `skiff clone`.
pub const BACKUP_LIVE: &str = "/skiff/v1/backups/live";
/// `GET`: the servers and their Raft state.
pub const CLUSTER_STATUS: &str = "/skiff/v1/cluster/status";
/// `GET`: a backup of the control plane.
pub const CLUSTER_BACKUP: &str = "/skiff/v1/cluster/backup";
/// `POST`: creates a join token.
pub const CLUSTER_TOKEN: &str = "/skiff/v1/cluster/token";
/// `GET` shows, and `POST` advances, a CA rotation.
pub const CLUSTER_CA: &str = "/skiff/v1/cluster/ca";
/// `POST`: removes a server.
pub const CLUSTER_REMOVE: &str = "/skiff/v1/cluster/remove";
/// `POST`: makes a learner a voter.
pub const CLUSTER_PROMOTE: &str = "/skiff/v1/cluster/promote";
/// `POST`: transfers leadership.
pub const CLUSTER_TRANSFER: &str = "/skiff/v1/cluster/transfer";
/// `GET`: the pods' addresses and labels, for network policies.
pub const NETWORK_PODS: &str = "/skiff/v1/network/pods";
/// `GET`: whether all nodes have applied the Service endpoints as of a given revision.
pub const NETWORK_APPLIED: &str = "/skiff/v1/network/applied";
/// `GET`: whether one server's own gateway has applied a revision.
pub const NETWORK_GATEWAY: &str = "/skiff/v1/network/gateway";
/// `POST`: a gateway's report. `GET`: all reports. The types are in [`gateway`](crate::gateway).
pub const NETWORK_GATEWAYS: &str = "/skiff/v1/network/gateways";
/// `GET`: the cluster-wide inputs of one namespace's gateway routes.
pub const NETWORK_ROUTES: &str = "/skiff/v1/network/routes";
/// `POST`: issues a user certificate.
pub const USERS: &str = "/skiff/v1/users";
/// `GET`: all servers' audit records for an object.
pub const HISTORY: &str = "/skiff/v1/history";
/// `GET`: a node's receipt for one of its pods. The types are in [`logs`](crate::logs).
pub const LOGS_RECEIPT: &str = "/skiff/v1/logs/receipt";
/// `GET`: the deleted pods of a namespace whose last lines are kept.
pub const LOGS_DELETED: &str = "/skiff/v1/logs/deleted";
/// `POST`: sends an image archive to nodes.
pub const IMAGES: &str = "/skiff/v1/images";
/// `GET`: the images of the cluster. `POST`: records one. `DELETE`: removes one.
pub const IMAGE_RECORDS: &str = "/skiff/v1/images/records";
/// `GET`: the records of one image name.
pub const IMAGE_RESOLVE: &str = "/skiff/v1/images/resolve";
/// `POST`: the digests and `VOLUME` paths of an image, which a node pulls if necessary.
pub const IMAGE_INSPECT: &str = "/skiff/v1/images/inspect";
/// `GET`: the paths of a pod's anonymous volumes that hold files and are no claims.
pub const VOLUMES_ANONYMOUS: &str = "/skiff/v1/volumes/anonymous";
/// `GET`: the volumes and mounts that a project of Docker Compose has in each node's Docker.
pub const VOLUMES_COMPOSE: &str = "/skiff/v1/volumes/compose";
/// `GET`: the images of which the calling node keeps a copy.
pub const IMAGE_ASSIGNMENT: &str = "/skiff/v1/images/assignment";
/// `POST`: which nodes have the given blobs.
pub const IMAGE_SOURCES: &str = "/skiff/v1/images/sources";
/// `POST`: sends a blob to nodes. `GET`: reads one from a node.
pub const IMAGE_BLOBS: &str = "/skiff/v1/images/blobs";
/// `POST`: has nodes assemble an image from its blobs.
pub const IMAGE_INSTALL: &str = "/skiff/v1/images/install";
/// `GET`: which of the given images are in use by workloads.
pub const IMAGES_NEEDED: &str = "/skiff/v1/images/needed";
/// `GET`: the volumes and copies of one namespace's claims.
pub const VOLUMES: &str = "/skiff/v1/volumes";
/// `POST`: an [`Operation`](crate::volume::inventory::Operation) on the trash.
pub const VOLUME_TRASH: &str = "/skiff/v1/volumes/trash";
/// `POST`: one [`Step`](crate::volume::Step) of a volume backup, restore or move.
pub const VOLUME_STEP: &str = "/skiff/v1/volumes/step";
/// Converts, moves or promotes a replicated volume.
pub const VOLUME_REPLICATION: &str = "/skiff/v1/volumes/replication";
/// `POST`: copies a volume's data.
pub const VOLUME_DATA: &str = "/skiff/v1/volumes/data";
/// `GET`: the program with which `import` reads a Docker volume.
pub const VOLUME_PACKER: &str = "/skiff/v1/volumes/packer";
/// `GET`: explains an object's condition.
pub const WHY: &str = "/skiff/v1/why";
/// `GET`, between servers: the API requests of a namespace's pods that this server has recently denied.
pub const SERVER_DENIALS: &str = "/skiff/v1/servers/denials";
/// `POST`: forecasts what API requests would do.
pub const PLAN: &str = "/skiff/v1/plan";
/// `POST`: reverses a command, or forecasts that.
pub const UNDO: &str = "/skiff/v1/undo";
/// `POST`: returns one object to a past time, or forecasts that.
pub const UNDO_OBJECT: &str = "/skiff/v1/undo/object";
/// `POST`: erases one version of an object from all servers' journals.
pub const JOURNAL_ERASE: &str = "/skiff/v1/journal/erase";
/// `POST`, between servers: removes the erased versions from one server's files.
pub const SERVER_ERASE: &str = "/skiff/v1/servers/erase";
/// `GET`: the latest commands in the journal.
pub const JOURNAL_COMMANDS: &str = "/skiff/v1/journal/commands";
/// `GET`: the latest changes to one object.
pub const JOURNAL_CHANGES: &str = "/skiff/v1/journal/changes";
/// `GET`: the server's clock.
pub const JOURNAL_TIME: &str = "/skiff/v1/journal/time";
/// `GET`: the recent resource usage or traffic of an object or the cluster.
pub const USAGE_HISTORY: &str = "/skiff/v1/usage";
/// `GET`: the applications that the caller may read, optionally of one `namespace`.
pub const APPLICATIONS: &str = "/skiff/v1/applications";
/// `GET ?node=NAME`: how full a node's disks are, or with `consumers=true`, what fills them.
pub const NODE_DISKS: &str = "/skiff/v1/nodes/disks";

/// An agent's request to join the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The node's name.
    pub node: String,
    /// The request for its first certificate.
    #[serde(flatten)]
    pub request: CertificateRequest,
}

/// An agent's request for a certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateRequest {
    /// The certificate signing request, as PEM.
    pub csr: String,
    /// Whether the agent stores the cluster's instance name, which labels its containers. Older agents derive that name
    /// from the CA, so they would lose track of their containers if the CA changed.
    #[serde(default)]
    pub keeps_instance: bool,
    /// Hash of the CA that signed the certificate on the agent's disk. Older agents omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds: Option<String>,
}

/// The response to a [`JoinRequest`] or a [`CertificateRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeCertificate {
    /// The node's certificate, as PEM.
    pub certificate: String,
    /// The CA certificates to trust, as PEM.
    pub ca: String,
    /// The cluster's instance name, which labels its containers and networks on the node. Older servers omit it, and
    /// the agent then derives the name from the CA.
    pub instance: Option<String>,
}
/// `POST`: reserves a copy of a claim that is in use, or gives several claims their copies at once.
pub const VOLUME_EXCHANGE: &str = "/skiff/v1/volumes/exchange";
/// `POST`: takes or restores a release's restore point, or manages the clone for a rehearsal.
pub const RELEASE_DATA: &str = "/skiff/v1/releases/data";
