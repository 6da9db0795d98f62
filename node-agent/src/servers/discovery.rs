//! Server discovery: combines the configured servers with those that the cluster reports. The reported list is stored
//! in the data directory, so the agent finds the cluster even if all configured servers are gone. [`KnownServers`] holds the
//! pure logic; [`ServerDiscovery`] fetches and stores the list.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use skiff_api::{Reason, Status, protocol};
use skiff_client::{Client, ClientError, ConfigError, Request, Server};
use skiff_util::Chain;
use tokio::sync::{Notify, watch};

use crate::identity::{IdentityError, IdentityStore};

/// Interval between refreshes of the server list, with ±25% jitter.
const REFRESH: Duration = Duration::from_secs(30);

/// Retry delay when no server responded.
const RETRY: Duration = Duration::from_secs(2);

/// Minimum interval between refreshes, however often connections open and close.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Timeout for fetching the server list. The response is small.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sanity limit on the number of discovered servers, since the agent connects to every one.
const SERVERS_MAX: usize = 64;

/// The configured and the discovered servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownServers {
    given: Vec<Server>,
    /// The discovered servers, as last reported to this or an earlier agent process; empty if no list was ever
    /// received.
    learned: Vec<Server>,
}

impl KnownServers {
    /// Creates the list from the configured servers and the stored, discovered ones.
    #[must_use]
    pub fn new(given: Vec<Server>, learned: Vec<Server>) -> Self {
        Self { given, learned }
    }

    /// Returns a copy with a newer list of discovered servers.
    #[must_use]
    pub fn with(&self, learned: Vec<Server>) -> Self {
        Self::new(self.given.clone(), learned)
    }

    /// All servers. Discovered ones come first because they are more up to date.
    #[must_use]
    pub fn all(&self) -> Vec<Server> {
        self.learned.iter().chain(self.extra()).cloned().collect()
    }

    /// All servers, with the configured ones first.
    #[must_use]
    pub fn given_first(&self) -> Vec<Server> {
        let further = self.learned.iter().filter(|server| !self.given.contains(server));
        self.given.iter().chain(further).cloned().collect()
    }

    /// The servers to keep a reverse connection to: all discovered servers, plus the other configured ones while some
    /// discovered server is disconnected. Such a configured address may be just an alias of a discovered server (a load
    /// balancer, for example), but may also be the only route to it.
    #[must_use]
    pub fn wanted(&self, connected: &BTreeSet<Server>) -> BTreeSet<Server> {
        let complete =
            !self.learned.is_empty() && self.learned.iter().all(|s| connected.contains(s));
        let extra = self.extra().filter(|_| !complete);
        self.learned.iter().chain(extra).cloned().collect()
    }

    fn extra(&self) -> impl Iterator<Item = &Server> {
        self.given.iter().filter(|server| !self.learned.contains(server))
    }
}

/// Why the server list could not be refreshed.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// No server responded.
    #[error("cannot fetch the server list")]
    Ask(#[source] ClientError),
    /// A server rejected the request.
    #[error("cannot fetch the server list: {0}")]
    Refused(Box<Status>),
    /// The list contains an invalid address.
    #[error("the server list contains an invalid address")]
    Address(#[source] ConfigError),
    /// The list is empty or too long.
    #[error("the server list has {count} servers: expected 1 to {SERVERS_MAX}")]
    Count {
        /// The number of servers in the list.
        count: usize,
    },
    /// The list cannot be stored in the data directory.
    #[error(transparent)]
    Keep(#[from] IdentityError),
}

impl DiscoveryError {
    /// Whether the servers reject this agent's certificate. The renewal task logs that case.
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(status) if status.is(Reason::Unauthorized))
    }
}

#[derive(Deserialize)]
struct ServerList {
    servers: Vec<ServerEntry>,
    /// Hashes of the CAs that the servers trust.
    authorities: Vec<String>,
}

#[derive(Deserialize)]
struct ServerEntry {
    address: String,
}

fn read(response: &ServerList) -> Result<Vec<Server>, DiscoveryError> {
    let count = response.servers.len();
    if count == 0 || count > SERVERS_MAX {
        return Err(DiscoveryError::Count { count });
    }
    let over_tls = |named: &ServerEntry| {
        let server: Server = named.address.parse()?;
        let text = named.address.clone();
        let why = "servers must use TLS";
        let plain = || ConfigError::Server { text, why };
        server.tls().then_some(server).ok_or_else(plain)
    };
    response.servers.iter().map(over_tls).collect::<Result<_, _>>().map_err(DiscoveryError::Address)
}

/// The task that keeps the server list up to date.
pub struct ServerDiscovery {
    /// The API client that fetches the server list. It also receives the new list for its own requests.
    pub client: Client,
    /// The data directory, where the list is stored.
    pub home: IdentityStore,
    /// Publishes the list to other tasks.
    pub known: watch::Sender<Arc<KnownServers>>,
    /// Publishes the CAs that the servers trust.
    pub authorities: watch::Sender<Vec<String>>,
    /// Notified when a server signals that the server list or the CAs have changed.
    pub servers_changed: Arc<Notify>,
}

impl ServerDiscovery {
    /// Refreshes the list periodically, and whenever a connection opens or closes. Runs until dropped.
    pub async fn run(self, mut connected: watch::Receiver<BTreeSet<Server>>) {
        let mut failing = false;
        loop {
            let passed = self.pass().await;
            // After any other error, retrying soon would only get the same response.
            let is_unanswered = matches!(passed, Err(DiscoveryError::Ask(_)));
            let wait = if is_unanswered { RETRY } else { REFRESH };
            match passed {
                Ok(()) => failing = false,
                Err(error) if failing || error.is_refusal() => {
                    tracing::debug!(error = %Chain(&error), "still cannot refresh the server list");
                }
                Err(error) => {
                    failing = true;
                    tracing::warn!(error = %Chain(&error), "cannot refresh the server list; will retry");
                }
            }
            tokio::time::sleep(REFRESH_INTERVAL_MIN).await;
            tokio::select! {
                () = tokio::time::sleep(wait.mul_f64(rand::random_range(0.75..1.25))) => {}
                () = self.servers_changed.notified() => {}
                changed = connected.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Fetches the list once, and publishes and stores any changes.
    ///
    /// # Errors
    /// The step that failed. The list is published even if it cannot be stored.
    pub async fn pass(&self) -> Result<(), DiscoveryError> {
        let mut request = Request::get(protocol::SERVERS);
        request.timeout = RESPONSE_TIMEOUT;
        let response: ServerList = match self.client.json(request).await {
            Ok(response) => response,
            Err(ClientError::Status(status)) if status.code < 500 => {
                return Err(DiscoveryError::Refused(status));
            }
            Err(error) => return Err(DiscoveryError::Ask(error)),
        };
        let learned = read(&response)?;
        // Publish the trusted CAs even if unchanged: this wakes the certificate renewal, which retries if it had
        // failed.
        self.authorities.send_replace(response.authorities);
        let known = self.known.borrow().with(learned);
        if **self.known.borrow() != known {
            tracing::info!(servers = ?addresses(&known.learned), "updated the server list");
            self.client.set_servers(known.all());
            self.known.send_replace(Arc::new(known.clone()));
        }
        if self.home.servers()? != known.learned {
            self.home.store_servers(&known.learned)?;
        }
        Ok(())
    }
}

fn addresses(servers: &[Server]) -> Vec<String> {
    servers.iter().map(ToString::to_string).collect()
}
