//! Findings: the problems that Skiff diagnoses, as `skiff status` shows them and alerts deliver them. Causes and fields
//! are only ever added.

mod cause;
mod titles;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::cause::Cause;
use crate::Key;

/// How urgent a finding is. The most urgent sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something is down, or the next failure stops the cluster.
    Critical,
    /// Something needs attention.
    Warning,
    /// An expected, temporary state. It is not a problem, and never becomes an alert.
    Info,
}

impl Severity {
    /// The wire representation.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Info => "info",
        }
    }
}

/// Names an API object, a server (kind `Server`), an alert target (kind `AlertTarget`) or the cluster as a whole (kind `Cluster`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    /// The kind, such as `Deployment`.
    pub kind: String,
    /// The namespace; empty if the kind has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name; empty for the cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

impl Reference {
    /// The cluster as a whole.
    #[must_use]
    pub fn cluster() -> Self {
        Self { kind: "Cluster".to_owned(), ..Self::server("") }
    }

    /// A server.
    #[must_use]
    pub fn server(name: &str) -> Self {
        Self { kind: "Server".to_owned(), namespace: String::new(), name: name.to_owned() }
    }
}

impl From<&Key> for Reference {
    fn from(key: &Key) -> Self {
        Self {
            kind: key.kind.info().name.to_owned(),
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
        }
    }
}

/// Formats as `Deployment shop/web`, `Node n1` or `Cluster`.
impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.namespace.as_str(), self.name.as_str()) {
            (_, "") => f.write_str(&self.kind),
            ("", name) => write!(f, "{} {name}", self.kind),
            (namespace, name) => write!(f, "{} {namespace}/{name}", self.kind),
        }
    }
}

/// One problem of one object. The pods of a workload that have the same problem share one finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What is wrong.
    pub cause: Cause,
    /// How urgent it is.
    pub severity: Severity,
    /// The object that shows the problem.
    pub object: Reference,
    /// The workload that owns the object, such as a pod's Deployment or a Job's CronJob.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<Reference>,
    /// The container concerned, if the object is a pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// What was observed, in one line.
    pub evidence: String,
    /// When the problem began, in RFC 3339, if the cluster has a record of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// What to do about it, in one line.
    pub remedy: String,
}

impl Finding {
    /// What the finding is about: the workload, or else the object. Together with the cause it identifies the finding,
    /// also while pods are replaced.
    #[must_use]
    pub fn subject(&self) -> &Reference {
        self.workload.as_ref().unwrap_or(&self.object)
    }

    /// Whether the finding needs attention.
    #[must_use]
    pub fn is_problem(&self) -> bool {
        self.severity != Severity::Info
    }
}

/// How many of some things are working.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Those that are working.
    pub ready: usize,
    /// All of them.
    pub total: usize,
}

/// The response to `GET` [`STATUS`](crate::protocol::STATUS). A count is absent if the caller may not read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// Whether none of the findings is a problem.
    pub healthy: bool,
    /// Whether the report covers only part of the cluster, because of the caller's roles or a namespace filter.
    pub partial: bool,
    /// The findings, the worst first.
    pub findings: Vec<Finding>,
    /// The number of further findings that were left out to limit the size.
    pub omitted: usize,
    /// The voting servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub servers: Option<Count>,
    /// The nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Count>,
    /// The pods that should be running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<Count>,
    /// The alert targets. One is not ready while deliveries to it fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert_targets: Option<Count>,
}

/// The size of a file system, and the space on it that is available to unprivileged users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskSpace {
    /// The total size.
    pub total_bytes: u64,
    /// The available space.
    pub free_bytes: u64,
}

/// The file systems of an agent or a server; each is absent if it cannot be measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disks {
    /// The file system of the data directory.
    pub data: Option<DiskSpace>,
    /// The file system of Docker's images and containers.
    pub docker: Option<DiskSpace>,
}
