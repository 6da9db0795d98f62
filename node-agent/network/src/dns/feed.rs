//! The protocol between the agent and the DNS server process: one JSON value per line. The process sends [`Hello`]; the
//! agent then sends a full snapshot of the services, followed by updates. No message contains secrets.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::records::{Entry, Records};
use crate::catalog::Catalog;
use crate::host_ports::Forward;

/// Maximum line length: enough for a service with 100,000 endpoints.
pub const LINE_MAX: u64 = 8 << 20;

/// The DNS server's build and configuration. The agent keeps a running process only if these match its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hello {
    /// Identifies the binary, so that the process is replaced after an upgrade.
    pub build: String,
    /// The listen address.
    pub listen: SocketAddr,
    /// The cluster's domain.
    pub domain: String,
    /// The ranges of services and pods.
    pub ranges: Vec<String>,
    /// The path of the `resolv.conf` that lists the upstream servers.
    pub resolv_conf: String,
}

/// A message to the DNS server process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Line {
    /// Starts a full snapshot.
    Begin,
    /// Adds or replaces a service.
    Put(Entry),
    /// Removes a service.
    #[serde(rename_all = "camelCase")]
    Remove {
        /// The service's namespace.
        namespace: String,
        /// The service's name.
        name: String,
    },
    /// Ends a full snapshot.
    End,
    /// Replaces the host ports that the process relays.
    HostPorts(Vec<Forward>),
    /// Asks the process to pass its sockets to the sender and exit.
    HandOver,
}

/// The messages of a full snapshot of `catalog`.
#[must_use]
pub fn snapshot(catalog: &Catalog) -> Vec<Line> {
    let services = catalog.services();
    let entries = services.filter_map(|service| Entry::read(catalog, &service.key));
    std::iter::once(Line::Begin).chain(entries.map(Line::Put)).chain([Line::End]).collect()
}

/// The messages that update `before` to `after`.
#[must_use]
pub fn changes(before: &Catalog, after: &Catalog) -> Vec<Line> {
    let mut lines = Vec::new();
    for key in after.changed_since(before) {
        let was = Entry::read(before, &key);
        match Entry::read(after, &key) {
            Some(entry) if was.as_ref() == Some(&entry) => {}
            Some(entry) => lines.push(Line::Put(entry)),
            None if was.is_none() => {}
            None => lines.push(Line::Remove {
                namespace: key.namespace.to_string(),
                name: key.name.to_string(),
            }),
        }
    }
    lines
}

/// Applies messages to the records. A snapshot takes effect only at `End`, so that no name is missing while it is
/// transferred.
#[derive(Debug, Default)]
pub struct FeedReader {
    building: Option<Records>,
}

impl FeedReader {
    /// Applies one message.
    pub fn apply(&mut self, line: Line, records: &mut Records) {
        match line {
            Line::Begin => self.building = Some(Records::default()),
            Line::Put(entry) => self.building.as_mut().unwrap_or(records).put(entry),
            Line::Remove { namespace, name } => {
                let target = self.building.as_mut().unwrap_or(records);
                target.remove(&namespace, &name);
            }
            Line::End => {
                if let Some(built) = self.building.take() {
                    *records = built;
                    records.complete = true;
                }
            }
            Line::HostPorts(_) | Line::HandOver => {}
        }
    }
}
