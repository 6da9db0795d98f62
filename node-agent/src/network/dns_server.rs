//! Manages the node's DNS server: a separate process that listens on the first address of the node's pod CIDR. The
//! agent sends it the catalog of nodes, services and endpoints.
//!
//! The process outlives the agent, and the next agent adopts it. A process that runs a different binary is replaced
//! without dropping queries. If the process has died and no API server responds, a new one is started from the state
//! saved on disk. After a boot, none starts before the rules that keep other machines away from it.

mod child;

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_client::Client;
use skiff_network::Catalog;
use skiff_network::dns::feed::{self, Hello, Line};
use skiff_network::dns::process::ProcessConfig;
use skiff_util::Chain;
use skiff_util::ticks::next_tick;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::child::DnsProcess;
use crate::network::last_state::{LastState, SERVERS_WAIT};
use crate::network::{Isolation, NetworkState, Settings, settings};
use crate::pod::resolv_conf::ClusterDns;

/// The DNS server's directory within the agent's data directory.
pub(crate) const DIRECTORY: &str = "dns";

/// The DNS port.
const PORT: u16 = 53;

/// Delay between attempts to start or connect to the DNS server.
const RETRY: Duration = Duration::from_millis(500);

/// Interval between checks that the DNS server responds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for sending an update to the DNS server.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the DNS server cannot be started or updated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DnsServerError {
    /// The DNS server's directory or log file cannot be created.
    #[error("cannot create the DNS server's directory or log in {path}")]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The process cannot be spawned.
    #[error("cannot start {program} as the DNS server")]
    Start {
        program: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The process exited during startup.
    #[error("the DNS server exited: {last}")]
    Exited {
        /// The last line of its log.
        last: String,
    },
    /// The process did not respond in time.
    #[error("the DNS server does not respond")]
    Timeout,
    /// Sending an update to the process failed.
    #[error("cannot send an update to the DNS server")]
    Update(#[source] io::Error),
}

/// The task that manages the node's DNS server.
pub(crate) struct DnsServerManager {
    pub(crate) client: Client,
    /// The node's name.
    pub(crate) node: String,
    /// The binary whose `dns` subcommand runs the server.
    pub(crate) program: PathBuf,
    /// The absolute path of the DNS server's directory.
    pub(crate) dir: PathBuf,
    /// The file that lists the upstream name servers.
    pub(crate) resolv_conf: PathBuf,
    /// The current nodes, services and endpoints.
    pub(crate) catalog: watch::Receiver<Arc<Catalog>>,
    /// Its policies have the host ports, which the same process relays, and who may use them.
    pub(crate) isolation: Isolation,
    /// The status of the pod network.
    pub(crate) network: watch::Receiver<NetworkState>,
    /// Publishes the DNS settings for pods.
    pub(crate) shown: watch::Sender<Option<ClusterDns>>,
    /// Whether an API server has accepted this agent. Until then, a running DNS server is left alone.
    pub(crate) accepted: watch::Receiver<bool>,
    /// The state saved on disk, which the DNS server uses until an API server responds.
    pub(crate) last_state: LastState,
}

impl DnsServerManager {
    /// Manages the DNS server until this future is dropped. The DNS server keeps running afterwards.
    pub(crate) async fn run(self) {
        let mut child = DnsProcess::new(&self.program, &self.dir);
        let settings = tokio::select! {
            settings = self.await_servers() => settings,
            never = self.serve_last_state(&mut child) => match never {},
        };
        let Some(settings) = settings else { return };
        self.isolation.until_installed(self.network.clone()).await;
        let mut failing = false;
        while let Some(address) = self.await_address().await {
            self.shown.send_replace(Some(ClusterDns { address, domain: settings.domain.clone() }));
            let config = self.config(address, &settings);
            let moved = async {
                // Completes when the node gets a new pod CIDR, which changes the DNS server's address.
                let other = |catalog: &Arc<Catalog>| {
                    range_address(catalog, &self.node).is_some_and(|now| now != address)
                };
                let mut catalog = self.catalog.clone();
                catalog.wait_for(other).await.map(|_| ())
            };
            tokio::select! {
                ended = moved => if ended.is_err() { return },
                Err(error) = self.supervise(&config, &mut child) => {
                    if failing {
                        tracing::debug!(error = %Chain(&error), "still cannot update the DNS server");
                    } else {
                        tracing::warn!(error = %Chain(&error), "cannot update the DNS server; will retry");
                    }
                    failing = true;
                    sleep(RETRY).await;
                    continue;
                }
            }
            failing = false;
        }
    }

    /// Waits until a server has accepted this agent and the network settings and the catalog have arrived.
    async fn await_servers(&self) -> Option<Settings> {
        let (mut accepted, mut catalog) = (self.accepted.clone(), self.catalog.clone());
        accepted.wait_for(|accepted| *accepted).await.ok()?;
        let settings = settings::read(&self.client).await;
        catalog.wait_for(|catalog| catalog.synced).await.ok()?;
        Some(settings)
    }

    /// Starts a DNS server from the state saved on disk whenever the DNS port is free. A running DNS server is left
    /// alone, since its data is at least as recent.
    async fn serve_last_state(&self, child: &mut DnsProcess) -> Infallible {
        sleep(SERVERS_WAIT).await;
        // No pod runs after a reboot, and no rule protects the pod network that Docker has restored.
        self.isolation.until_a_container_runs().await;
        let saved = self.last_state.network().await;
        let found = saved.and_then(|(settings, catalog)| {
            let address = range_address(&catalog, &self.node)?;
            Some((self.config(address, &settings), feed::snapshot(&catalog)))
        });
        let Some((config, lines)) = found else {
            return std::future::pending().await;
        };
        let mut failing = false;
        loop {
            // The bind fails if a DNS server is running, or if the pod network that owns the address is missing.
            if UdpSocket::bind(config.listen).is_ok() {
                let started = start_with(child, &config, &lines).await;
                if let Some(error) = started.as_ref().err()
                    && !failing
                {
                    tracing::warn!(error = %Chain(error), "cannot start the DNS server; will retry");
                }
                failing = started.is_err();
            }
            sleep(RETRY).await;
        }
    }

    fn config(&self, address: IpAddr, settings: &Settings) -> ProcessConfig {
        ProcessConfig {
            listen: SocketAddr::new(address, PORT),
            dir: self.dir.clone(),
            domain: settings.domain.clone(),
            ranges: vec![settings.pod_cidr, settings.service_cidr],
            resolv_conf: self.resolv_conf.clone(),
        }
    }

    /// Waits for the node's pod CIDR and returns its first address.
    async fn await_address(&self) -> Option<IpAddr> {
        let mut catalog = self.catalog.clone();
        let address = |catalog: &Arc<Catalog>| range_address(catalog, &self.node);
        let assigned = catalog.wait_for(|catalog| address(catalog).is_some()).await;
        address(&*assigned.ok()?)
    }

    /// Adopts or starts the DNS server, then sends it updates until an error occurs.
    async fn supervise(
        &self,
        config: &ProcessConfig,
        child: &mut DnsProcess,
    ) -> Result<Infallible, DnsServerError> {
        child.wait_for_address(config.listen.ip()).await;
        let wanted = config.hello();
        let found = child::connect(&self.dir).await;
        let stream = match found {
            Ok((stream, hello)) if hello == wanted => stream,
            other => {
                if let Ok((stream, hello)) = other {
                    drop(stream);
                    self.await_replaceable(&hello, &wanted).await;
                }
                child.start(config)?;
                child.await_hello(&wanted).await?
            }
        };
        let ended = tokio::select! {
            sent = self.send_updates(stream) => sent.map_err(DnsServerError::Update),
            () = self.until_hung() => Err(DnsServerError::Timeout),
        };
        child.reap();
        ended
    }

    /// Returns when the DNS server no longer greets a new connection.
    async fn until_hung(&self) {
        loop {
            next_tick(CHECK_INTERVAL).await;
            if child::connect(&self.dir)
                .await
                .is_err_and(|error| error.kind() == io::ErrorKind::TimedOut)
            {
                return;
            }
        }
    }

    /// Waits for the catalog and the host ports before a running process is replaced, because it has better data
    /// until then. Does not wait if the old process listens on the wrong address.
    async fn await_replaceable(&self, found: &Hello, wanted: &Hello) {
        if found.listen != wanted.listen {
            return;
        }
        let mut catalog = self.catalog.clone();
        self.isolation.policies.clone().wait_for(|policies| policies.is_known()).await.ok();
        if catalog.wait_for(|catalog| catalog.synced).await.is_err() {
            tracing::debug!("the agent is stopping before the DNS server was replaced");
        }
    }

    /// Sends the full catalog, then each change, until the DNS server closes the connection.
    async fn send_updates(&self, mut stream: BufReader<UnixStream>) -> io::Result<Infallible> {
        let mut catalog = self.catalog.clone();
        let mut before: Option<Arc<Catalog>> = None;
        let mut policies = self.isolation.policies.clone();
        let mut relayed = None;
        loop {
            let current = Arc::clone(&policies.borrow_and_update());
            let ports = current.is_known().then(|| Line::HostPorts(current.forwards()));
            if ports != relayed {
                write(&mut stream, ports.as_slice()).await?;
                relayed = ports;
            }
            let now = Arc::clone(&catalog.borrow_and_update());
            // Send only synced catalogs: the DNS server's stale data is better than partial data.
            if now.synced {
                let lines = match &before {
                    None => feed::snapshot(&now),
                    Some(before) => feed::changes(before, &now),
                };
                write(&mut stream, &lines).await?;
                before = Some(now);
            }
            let mut byte = [0];
            tokio::select! {
                changed = catalog.changed() => {
                    if changed.is_err() {
                        return Err(io::Error::other("the watch of nodes, services and endpoints stopped"));
                    }
                }
                Ok(()) = policies.changed() => {}
                received = stream.read(&mut byte) => {
                    received?;
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
            }
        }
    }
}

async fn start_with(
    child: &mut DnsProcess,
    config: &ProcessConfig,
    lines: &[Line],
) -> Result<(), DnsServerError> {
    child.start(config)?;
    let mut stream = child.await_hello(&config.hello()).await?;
    write(&mut stream, lines).await.map_err(DnsServerError::Update)
}

fn range_address(catalog: &Catalog, node: &str) -> Option<IpAddr> {
    Some(catalog.node(node)?.pod_cidr?.gateway())
}

async fn write(stream: &mut BufReader<UnixStream>, lines: &[Line]) -> io::Result<()> {
    let mut text = Vec::new();
    for line in lines {
        serde_json::to_writer(&mut text, line)?;
        text.push(b'\n');
    }
    timeout(WRITE_TIMEOUT, stream.write_all(&text)).await?
}
