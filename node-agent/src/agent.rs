//! Assembles the agent: loads its identity, then starts the tasks and connects them with channels.
//!
//! | task | input | output |
//! |---|---|---|
//! | desired | pod watch | `desired` |
//! | reconciler | `desired`, the runtime's container list, `wake` | actions, pod statuses, `view`, Docker's state |
//! | runtime events | Docker | `wake` |
//! | statuses, events | their queues | writes to the servers |
//! | server discovery | the servers' member list | known servers |
//! | tunnels | known servers, their requests | `connected`, responses from `view` and the runtime |
//! | catalog | watches of nodes, services and endpoints | `catalog` |
//! | network | `catalog`, Docker, the kernel | bridge, routes, `network` |
//! | node | Docker's state, `network`, Node watch | the Node object |
//! | renewal | certificate lifetime, rejections seen by the tunnels | `identity`, agent exit |
//! | addresses | the leader's assignments, ARP | floating addresses in the kernel |
//! | logs | `view` | receipts for kept logs, links for log collectors |
//! | gateway | Ingresses, the catalog; has its own threads | requests to pods |
//!
//! Tasks that modify anything wait until a server has accepted this process as the node's agent. Work on pods continues
//! while the servers are unreachable. A Docker outage stops only the work on pods. When the machine's IP address
//! changes, all tasks restart except the catalog, the renewal, the addresses and the gateway.

mod addresses;
pub mod cleanup;
mod gateway;
mod images;
mod logs;
mod removed;
mod renew;
mod replication;
mod shutdown;
mod shutdown_notice;
mod tasks;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::identity::Refusal;
use skiff_client::{Client, ClientConfig, Request, Server, Trust, Writes};
use skiff_network::routes::Overlay;
use skiff_network::{Catalog, follow};
use skiff_upgrade::compatibility::{self, ServerVersion, TooOld};
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::task::{self, JoinSet};
use tokio_util::sync::CancellationToken;

use self::tasks::Agent;
use crate::config::AgentConfig;
use crate::host::AgentId;
use crate::identity::join::{self, JoinError};
use crate::identity::token::JoinToken;
use crate::identity::{Identity, IdentityError, IdentityStore, USER, refusal};
use crate::network::last_state::LastState;
use crate::network::{forward, wireguard};
use crate::node::{self, NodeFacts};
use crate::runtime::{Runtime, RuntimeInfo};
use crate::servers::discovery::KnownServers;
use crate::volumes::Volumes;

/// Interval between attempts to reach Docker at startup.
const DOCKER_RETRY: Duration = Duration::from_secs(1);

/// Timeout for a server's response. After it, the client tries another server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the agent failed to start or had to exit.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] crate::config::ConfigError),
    /// The identity in the data directory cannot be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Joining the cluster failed.
    #[error(transparent)]
    Join(Box<JoinError>),
    /// The servers reject this agent.
    #[error("{}", refusal::message(node, *why))]
    Refused {
        /// The node's name.
        node: String,
        /// The reason for the rejection.
        why: Refusal,
    },
    /// The node's certificate is unusable.
    #[error("cannot use the node's certificate")]
    Tls(#[source] skiff_client::TlsError),
    /// The API client cannot be created.
    #[error("cannot create the API client for the servers")]
    Client(#[source] skiff_client::ConfigError),
    /// The node's gateway failed to start.
    #[error("cannot start the gateway")]
    Gateway(#[source] skiff_gateway::GatewayError),
    /// The agent that has started this machine's pods is too old for this one to take them over.
    #[error(
        "pods have volumes in /dev/shm, where an agent before version 0.3.0 has put them; upgrade this agent to 0.3.0 first, or reboot the machine"
    )]
    OldMounts,
    /// A server is too old for this agent.
    #[error(transparent)]
    TooOld(#[from] TooOld),
    /// A task that should run forever has exited.
    #[error("an agent task exited unexpectedly: {0}")]
    Ended(String),
}

impl AgentError {
    /// Whether the cluster rejected this agent, so that a restart with the same settings cannot help.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        let Self::Join(error) = self else {
            return matches!(self, Self::Refused { .. });
        };
        matches!(
            **error,
            JoinError::TokenRefused(_) | JoinError::NameTaken { .. } | JoinError::Refused(_)
        )
    }
}

impl From<JoinError> for AgentError {
    fn from(error: JoinError) -> Self {
        Self::Join(Box::new(error))
    }
}

/// Runs an agent until `shutdown`. Containers keep running after it returns.
///
/// # Errors
/// [`AgentError`] if the agent cannot start or the servers reject it. An outage of the servers or of Docker is not an
/// error: the agent waits for them.
pub async fn run(
    mut config: AgentConfig,
    runtime: Arc<dyn Runtime>,
    shutdown: CancellationToken,
) -> Result<(), AgentError> {
    config.check()?;
    // Docker needs absolute paths to mount pods' files.
    config.data_dir = std::path::absolute(&config.data_dir).unwrap_or(config.data_dir);
    // Bind the gateway's ports first, so that a port conflict is reported immediately.
    let gateway = gateway::open(&config).await?;

    let home = IdentityStore::open(&config.data_dir)?;
    let servers = KnownServers::new(config.servers.clone(), home.servers()?);
    config.servers = servers.given_first();
    let (identity, engine) = tokio::select! {
        begun = gateway::rejecting(gateway.as_ref(), initialize(&config, &home, &*runtime)) => begun?,
        () = shutdown.cancelled() => return Ok(()),
    };
    let overlay = Overlay::of(&identity.instance);
    let last_state = LastState::new(&config.data_dir, &identity.instance);
    wireguard::guard_from_last_state(config.network, overlay, &last_state).await;
    let client = client(servers.all(), &identity)?;
    let facts = NodeFacts::read(&config, engine, node::address(&config));
    let (known, identity) = watch::channel(Arc::new(identity));
    let (refused, authorities) = (watch::Sender::new(None), watch::Sender::new(Vec::new()));
    let renewal = renew::Renewal {
        client: client.clone(),
        home: home.clone(),
        known,
        config: config.clone(),
        refused: refused.subscribe(),
        authorities: authorities.subscribe(),
        warned: false,
    };
    let (shown, catalog) = watch::channel(Arc::new(Catalog::default()));
    let mut lasting = lasting_tasks(&client, &shown, renewal);
    last_state.save_network(client.clone(), catalog.clone());
    let gateway = gateway::start(gateway, &client, &catalog, &last_state);
    let mut agent = Agent {
        process: format!("{:032x}", rand::random::<u128>()),
        addresses: addresses::new(&config, overlay),
        fence: Arc::new(crate::sync::fence::Fence::take_over(&config).await),
        volumes: replication::volumes(&config, &home, facts.ip),
        config,
        runtime,
        client,
        home,
        facts,
        overlay,
        identity,
        refused,
        authorities,
        accepted: watch::Sender::new(false),
        servers: watch::Sender::new(Arc::new(servers)),
        catalog,
        catalog_sender: shown,
        last_state,
        gateway: gateway.as_ref().map(|running| running.applied.clone()),
        finishing: gateway::finishing(gateway.as_ref()),
        pods: None,
        network_recheck: Arc::default(),
        tasks: JoinSet::new(),
    };
    let ended = supervise(&mut agent, &mut lasting, &shutdown).await;
    shut_down(&mut agent, gateway, ended).await
}

/// Starts the tasks that a change of the machine's address does not restart.
fn lasting_tasks(
    client: &Client,
    catalog: &watch::Sender<Arc<Catalog>>,
    renewal: renew::Renewal,
) -> JoinSet<AgentError> {
    let name = renewal.config.name.clone();
    let mut tasks = JoinSet::new();
    tasks.spawn(follow_network(client.clone(), catalog.clone()));
    tasks.spawn(check_server_version(client.clone()));
    tasks.spawn(async move { renewal.run(&name).await });
    tasks
}

async fn shut_down(
    agent: &mut Agent,
    gateway: Option<gateway::GatewayHandle>,
    ended: Result<(), AgentError>,
) -> Result<(), AgentError> {
    if ended.is_ok() {
        agent.leave().await;
    }
    agent.last_state.finish().await;
    if ended.as_ref().is_err_and(AgentError::is_refusal) {
        agent.last_state.delete_gateway_file();
    }
    if let Some(gateway) = gateway {
        gateway.stop().await;
    }
    agent.leave_addresses(ended.is_ok()).await;
    ended
}

/// Obtains the two prerequisites for everything else: the node's identity and a reachable Docker daemon.
async fn initialize(
    config: &AgentConfig,
    home: &IdentityStore,
    runtime: &dyn Runtime,
) -> Result<(Identity, RuntimeInfo), AgentError> {
    forward::warn_missing_programs();
    if Volumes::new(&config.data_dir).has_mounts_in_dev_shm() {
        return Err(AgentError::OldMounts);
    }
    if let Some(freezer) = runtime.freezer() {
        tokio::spawn(freezer.clone().recover(config.data_dir.clone()));
    }
    let identity = identity(config, home).await?;
    Ok((identity, docker(runtime).await))
}

/// Runs the agent's tasks until `shutdown`, and restarts them whenever the machine's IP address or its WireGuard
/// key changes. A restart adopts the running containers and keeps the gateway's client connections open.
async fn supervise(
    agent: &mut Agent,
    lasting: &mut JoinSet<AgentError>,
    shutdown: &CancellationToken,
) -> Result<(), AgentError> {
    let servers = agent.servers.subscribe();
    let addresses = Arc::clone(&agent.addresses);
    lasting.spawn(async move { match addresses.run().await {} });
    loop {
        tracing::info!(node = agent.facts.name, ip = ?agent.facts.ip, "starting the agent");
        let wireguard_key = agent.home.wireguard_key(agent.config.network)?;
        let has_key = wireguard_key.is_some();
        agent.start(wireguard_key, shutdown);
        agent.spawn_once_accepted(async {
            skiff_util::systemd::ready();
            std::future::pending().await
        });
        let address = tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(()),
            Some(ended) = agent.tasks.join_next() => return Err(unexpected_exit(ended)),
            Some(ended) = lasting.join_next() => {
                let ended = ended.unwrap_or_else(|error| AgentError::Ended(error.to_string()));
                let removed = matches!(ended, AgentError::Refused { why: Refusal::Removed, .. });
                if let Some(pods) = agent.pods.take().filter(|_| removed) {
                    shutdown.run_until_cancelled(pods.stop_all_pods()).await;
                }
                return Err(ended);
            }
            () = agent.home.rejoined(agent.identity.clone()), if has_key => {
                agent.tasks.shutdown().await;
                continue;
            }
            address = node::address_changed(&agent.config, &servers, agent.facts.ip) => address,
        };
        tracing::warn!(
            old = ?agent.facts.ip,
            new = %address,
            "the machine's IP address changed; restarting the agent's tasks"
        );
        agent.tasks.shutdown().await;
        let engine = agent.facts.docker.clone();
        agent.facts = NodeFacts::read(&agent.config, engine, Some(address));
    }
}

/// Watches nodes, services and endpoints for as long as the agent runs.
async fn follow_network(client: Client, shown: watch::Sender<Arc<Catalog>>) -> AgentError {
    follow::follow(client, shown).await;
    AgentError::Ended("the watch of nodes, services and endpoints stopped".into())
}

/// Returns only if the first server that answers is too old for this agent.
async fn check_server_version(client: Client) -> AgentError {
    let version: ServerVersion = loop {
        match client.json(Request::get(ServerVersion::PATH)).await {
            Ok(version) => break version,
            Err(_) => tokio::time::sleep(RESPONSE_TIMEOUT).await,
        }
    };
    match compatibility::check("a server", version.number()) {
        Ok(()) => std::future::pending().await,
        Err(too_old) => too_old.into(),
    }
}

/// The error for a task that exited although it should run forever.
fn unexpected_exit(ended: Result<(), task::JoinError>) -> AgentError {
    AgentError::Ended(match ended {
        Ok(()) => "it returned without an error".into(),
        Err(error) => error.to_string(),
    })
}

/// Returns the cluster's instance name, which marks its containers because several clusters may share a Docker daemon.
/// The name comes from the servers, so an agent that has not joined yet joins first, waiting until a server responds.
///
/// # Errors
/// [`AgentError`] if the agent cannot join or the data directory is unusable.
pub async fn instance(config: &AgentConfig) -> Result<String, AgentError> {
    config.check()?;
    let home = IdentityStore::open(&config.data_dir)?;
    Ok(identity(config, &home).await?.instance)
}

/// The agent that a data directory belongs to, or `None` if no agent has joined from it.
///
/// # Errors
/// The directory exists, but its identity cannot be read.
pub(crate) fn owner(data_dir: &Path) -> Result<Option<AgentId>, AgentError> {
    let Some((user, identity)) = IdentityStore::at(data_dir).joined()? else {
        return Ok(None);
    };
    let node = user.strip_prefix(USER).unwrap_or(&user).to_owned();
    let instance = identity.instance;
    Ok(Some(AgentId { instance, node }))
}

/// The configured join token, given as text or in a file.
fn token(config: &AgentConfig) -> Result<JoinToken, JoinError> {
    let text = match (&config.token, &config.token_file) {
        (Some(text), _) => text.clone(),
        (None, Some(path)) => std::fs::read_to_string(path)
            .map_err(|source| JoinError::TokenFile { path: path.clone(), source })?,
        (None, None) => return Err(JoinError::NoToken),
    };
    text.parse().map_err(JoinError::BadToken)
}

/// Loads the stored identity, or joins with the token to get a new one.
async fn identity(config: &AgentConfig, home: &IdentityStore) -> Result<Identity, AgentError> {
    if let Some(identity) = home.identity(&config.name)? {
        // Older agents did not store the instance name.
        home.store_instance(&identity.instance)?;
        return Ok(identity);
    }
    let token = token(config)?;
    home.forget_wireguard_key()?;
    let identity = join::join(&config.servers, &token, &config.name, home.key()?).await?;
    home.store(&identity)?;
    tracing::info!(node = config.name, "joined the cluster");
    Ok(identity)
}

/// Waits until Docker responds, and returns its system information.
async fn docker(runtime: &dyn Runtime) -> RuntimeInfo {
    let mut logged = false;
    loop {
        match runtime.info().await {
            Ok(info) => return info,
            Err(error) if logged => {
                tracing::debug!(error = %Chain(&error), "Docker is still unreachable")
            }
            Err(error) => {
                logged = true;
                tracing::error!(error = %Chain(&error), "cannot reach Docker; waiting for it");
            }
        }
        tokio::time::sleep(DOCKER_RETRY).await;
    }
}

fn client(servers: Vec<Server>, identity: &Identity) -> Result<Client, AgentError> {
    let trust = Trust::from_pem(identity.ca.as_bytes()).map_err(AgentError::Tls)?;
    let pair = identity.pair.as_bytes();
    let own = skiff_client::Identity::from_pem(pair, pair).map_err(AgentError::Tls)?;
    let mut client = ClientConfig::new(servers, trust);
    client.identity = Some(own);
    // The agent's writes are safe to retry: each has a uid precondition, uses a unique name, or sets absolute values.
    client.writes = Writes::Repeatable;
    client.reply_timeout = RESPONSE_TIMEOUT;
    client.user_agent = concat!("skiff-agent/", env!("CARGO_PKG_VERSION")).to_owned();
    Client::new(client).map_err(AgentError::Client)
}
