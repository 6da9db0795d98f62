//! Puts the agent together: identity, then the tasks and the channels between them.
//!
//! | task | in | out |
//! |---|---|---|
//! | desired | the servers' watch | `desired` |
//! | reconciler | `desired`, the runtime's list, `wake` | work, statuses, `view`, `engine` |
//! | runtime events | the engine | `wake` |
//! | statuses, events | their queues | the servers |
//! | directory | the servers' list of themselves | `known` |
//! | tunnels | `known`, requests of the servers | `connected`, answers from `view` and the runtime |
//! | catalog | the servers' watches of nodes, services, endpoints | `catalog` |
//! | network | `catalog`, the engine, the kernel | bridge, routes, `network` |
//! | node | `engine`, `network`, the watch of its object | the node's object |
//! | renewal | the certificate's life, refusals that the tunnels hear | `identity`, the agent's end |
//! | gateway | Ingresses, the catalog; threads of its own | requests to pods |
//!
//! Whatever changes something waits for the first server that takes this process for the one that speaks
//! for its node. Losing the servers stops none of the work on pods; losing the engine stops only that. When the
//! machine's address has become another one, all tasks but those of the catalog, the renewal and the
//! gateway begin anew with it.

mod farewell;
mod gateway;
mod images;
mod removed;
mod renew;
mod tasks;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::identity::Refusal;
use skiff_client::{Client, ClientConfig, Server, Trust, Writes};
use skiff_network::routes::Overlay;
use skiff_network::{Catalog, follow};
use tokio::sync::watch;
use tokio::task::{self, JoinSet};
use tokio_util::sync::CancellationToken;

use self::tasks::Agent;
use crate::chain::Chain;
use crate::config::AgentConfig;
use crate::directory::Known;
use crate::identity::{Home, Identity, IdentityError, USER};
use crate::join::{self, JoinError};
use crate::last_state::LastState;
use crate::machine::Whose;
use crate::network::forward;
use crate::node::{self, Facts};
use crate::refusal;
use crate::runtime::{EngineInfo, Runtime};
use crate::token::JoinToken;

/// An engine that comes up after the agent is found within this.
const ENGINE_RETRY: Duration = Duration::from_secs(1);

/// How long a server that lives may take to answer; another one is asked after this.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Why an agent does not run.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The configuration cannot work.
    #[error(transparent)]
    Config(#[from] crate::config::ConfigError),
    /// The data directory.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Joining the cluster.
    #[error(transparent)]
    Join(Box<JoinError>),
    /// The servers deal no more with this agent.
    #[error("{}", refusal::words(node, *why))]
    Refused {
        /// The node.
        node: String,
        /// Why.
        why: Refusal,
    },
    /// The node's certificate is of no use.
    #[error("use the node's certificate")]
    Tls(#[source] skiff_client::TlsError),
    /// The client cannot be made.
    #[error("set up the connection to the servers")]
    Client(#[source] skiff_client::ConfigError),
    /// The node's gateway cannot begin.
    #[error("start the gateway")]
    Gateway(#[source] skiff_gateway::GatewayError),
    /// A part of the agent ended, which none should.
    #[error("a part of the agent ended: {0}")]
    Ended(String),
}

impl AgentError {
    /// Whether the cluster does not take this agent, so that starting it again in the same way does not
    /// help.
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

/// Runs an agent until `shutdown`; the containers go on without it.
///
/// # Errors
/// [`AgentError`] if it cannot begin. Once it runs, lost servers and engines are waited for.
pub async fn run(
    mut config: AgentConfig,
    runtime: Arc<dyn Runtime>,
    shutdown: CancellationToken,
) -> Result<(), AgentError> {
    config.check()?;
    // The Engine mounts files of pods by their absolute paths.
    config.data_dir = std::path::absolute(&config.data_dir).unwrap_or(config.data_dir);
    // Before anything else: a port that is taken must be noticed at once.
    let gateway = gateway::open(&config).await?;
    forward::tell_missing();
    let home = Home::open(&config.data_dir)?;
    let servers = Known::new(config.servers.clone(), home.servers()?);
    config.servers = servers.given_first();
    let (identity, engine) = tokio::select! {
        begun = gateway::rejecting(gateway.as_ref(), begin(&config, &home, &*runtime)) => begun?,
        () = shutdown.cancelled() => return Ok(()),
    };
    let overlay = Overlay::of(&identity.instance);
    let last_state = LastState::new(&config.data_dir, &identity.instance);
    let client = client(servers.all(), &identity)?;
    let facts = Facts::read(&config, engine, node::address(&config));
    let (known, identity) = watch::channel(Arc::new(identity));
    let (refused, authorities) = (watch::Sender::new(None), watch::Sender::new(Vec::new()));
    let renewal = renew::Renewal {
        client: client.clone(),
        home: home.clone(),
        known,
        config: config.clone(),
        refused: refused.subscribe(),
        authorities: authorities.subscribe(),
        waits: false,
    };
    let name = config.name.clone();
    let (shown, catalog) = watch::channel(Arc::new(Catalog::default()));
    let mut lasting = JoinSet::new();
    lasting.spawn(follow_network(client.clone(), shown));
    lasting.spawn(async move { renewal.run(&name).await });
    last_state.keep_network(client.clone(), catalog.clone());
    let gateway = gateway::start(gateway, &client, &catalog, &last_state);
    let mut agent = Agent {
        process: format!("{:032x}", rand::random::<u128>()),
        fence: Arc::new(crate::fence::Fence::take_over(&config).await),
        config,
        runtime,
        client,
        home,
        facts,
        overlay,
        identity,
        refused,
        authorities,
        welcome: watch::Sender::new(false),
        servers: watch::Sender::new(Arc::new(servers)),
        catalog,
        last_state,
        gateway: gateway.as_ref().map(|running| running.applied.clone()),
        pods: None,
        tasks: JoinSet::new(),
    };
    let ended = keep(&mut agent, &mut lasting, &shutdown).await;
    end(&mut agent, gateway, ended).await
}

/// Stops the agent's parts in order.
async fn end(
    agent: &mut Agent,
    gateway: Option<gateway::Running>,
    ended: Result<(), AgentError>,
) -> Result<(), AgentError> {
    if ended.is_ok() {
        agent.leave().await;
    }
    agent.last_state.finish().await;
    if ended.as_ref().is_err_and(AgentError::is_refusal) {
        agent.last_state.forget_gateway();
    }
    if let Some(gateway) = gateway {
        gateway.stop().await;
    }
    ended
}

/// What an agent needs before anything else: who it is, and an engine.
async fn begin(
    config: &AgentConfig,
    home: &Home,
    runtime: &dyn Runtime,
) -> Result<(Identity, EngineInfo), AgentError> {
    Ok((identity(config, home).await?, engine(runtime).await))
}

/// Runs an agent until `shutdown`: begins anew whenever the machine has another address, as a new
/// agent on this machine would. The containers are adopted, and no client of the gateway is cut off.
async fn keep(
    agent: &mut Agent,
    lasting: &mut JoinSet<AgentError>,
    shutdown: &CancellationToken,
) -> Result<(), AgentError> {
    let servers = agent.servers.subscribe();
    loop {
        tracing::info!(node = agent.facts.name, ip = ?agent.facts.ip, "agent begins");
        agent.start(shutdown);
        let address = tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(()),
            Some(ended) = agent.tasks.join_next() => return Err(early(ended)),
            Some(ended) = lasting.join_next() => {
                let ended = ended.unwrap_or_else(|error| AgentError::Ended(error.to_string()));
                let removed = matches!(ended, AgentError::Refused { why: Refusal::Removed, .. });
                if let Some(pods) = agent.pods.take().filter(|_| removed) {
                    shutdown.run_until_cancelled(pods.release()).await;
                }
                return Err(ended);
            }
            address = node::other_address(&agent.config, &servers, agent.facts.ip) => address,
        };
        tracing::warn!(
            old = ?agent.facts.ip,
            new = %address,
            "this machine has another address; beginning anew with it"
        );
        agent.tasks.shutdown().await;
        let engine = agent.facts.engine.clone();
        agent.facts = Facts::read(&agent.config, engine, Some(address));
    }
}

/// Follows nodes, services and endpoints for as long as the agent runs.
async fn follow_network(client: Client, shown: watch::Sender<Arc<Catalog>>) -> AgentError {
    follow::follow(client, shown).await;
    AgentError::Ended("nobody follows the network any more".into())
}

/// A part that should have gone on.
fn early(ended: Result<(), task::JoinError>) -> AgentError {
    AgentError::Ended(match ended {
        Ok(()) => "a task returned".into(),
        Err(error) => error.to_string(),
    })
}

/// The name that this cluster's containers have on an Engine that several clusters may share. The servers
/// know it, so an agent that has not joined yet joins here; it waits for as long as no server answers.
///
/// # Errors
/// [`AgentError`] if the agent cannot join, or the data directory cannot be used.
pub async fn instance(config: &AgentConfig) -> Result<String, AgentError> {
    config.check()?;
    let home = Home::open(&config.data_dir)?;
    Ok(identity(config, &home).await?.instance)
}

/// The agent that can start from a data directory, if there is one.
///
/// # Errors
/// The directory is there, and does not say.
pub(crate) fn owner(data_dir: &Path) -> Result<Option<Whose>, AgentError> {
    let Some((user, identity)) = Home::at(data_dir).joined()? else {
        return Ok(None);
    };
    let node = user.strip_prefix(USER).unwrap_or(&user).to_owned();
    let instance = identity.instance;
    Ok(Some(Whose { instance, node }))
}

/// The token that the agent was given.
fn token(config: &AgentConfig) -> Result<JoinToken, JoinError> {
    let text = match (&config.token, &config.token_file) {
        (Some(text), _) => text.clone(),
        (None, Some(path)) => {
            std::fs::read_to_string(path).map_err(|source| JoinError::TokenFile {
                path: path.clone(),
                source,
            })?
        }
        (None, None) => return Err(JoinError::NoToken),
    };
    text.parse().map_err(JoinError::BadToken)
}

/// The identity of an earlier start, or a new one by the token.
async fn identity(config: &AgentConfig, home: &Home) -> Result<Identity, AgentError> {
    if let Some(identity) = home.identity(&config.name)? {
        // An older agent did not write down what the cluster is called.
        home.keep_instance(&identity.instance)?;
        return Ok(identity);
    }
    let token = token(config)?;
    let identity = join::join(&config.servers, &token, &config.name, home.key()?).await?;
    home.keep(&identity)?;
    tracing::info!(node = config.name, "joined the cluster");
    Ok(identity)
}

/// Waits for the engine.
async fn engine(runtime: &dyn Runtime) -> EngineInfo {
    let mut told = false;
    loop {
        match runtime.info().await {
            Ok(info) => return info,
            Err(error) if told => tracing::debug!(error = %Chain(&error), "still no engine"),
            Err(error) => {
                told = true;
                tracing::error!(error = %Chain(&error), "no container engine; waiting for it");
            }
        }
        tokio::time::sleep(ENGINE_RETRY).await;
    }
}

fn client(servers: Vec<Server>, identity: &Identity) -> Result<Client, AgentError> {
    let trust = Trust::from_pem(identity.ca.as_bytes()).map_err(AgentError::Tls)?;
    let pair = identity.pair.as_bytes();
    let own = skiff_client::Identity::from_pem(pair, pair).map_err(AgentError::Tls)?;
    let mut client = ClientConfig::new(servers, trust);
    client.identity = Some(own);
    // All that an agent writes is guarded by a uid, or has a name of its own, or says what is and
    // not what has changed.
    client.writes = Writes::Repeatable;
    client.reply_timeout = ANSWER_MAX;
    client.user_agent = concat!("skiff-agent/", env!("CARGO_PKG_VERSION")).to_owned();
    Client::new(client).map_err(AgentError::Client)
}
