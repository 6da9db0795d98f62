//! Starts and wires up all parts of a server, and shuts them down in order.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Revision;
use skiff_engine::policy::network::Settings;
use skiff_store::Store;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::api::listener;
use crate::backup::scheduled::Backups;
use crate::cluster::members::roster::Roster;
use crate::cluster::members::urls;
use crate::cluster::peers::{self, Peers};
use crate::cluster::{
    self, Cluster, joining,
    locate::Locator,
    replaced::{self, Superseded},
};
use crate::findings::{Scanner, alerts};
use crate::identity::audit::Audit;
use crate::identity::token::Usage;
use crate::leader::{self, LiveReports};
use crate::nodes::{network::applied::Applied, upgrade};
use crate::server::maintenance::Maintenance;

mod config;
mod error;
pub(crate) mod maintenance;
mod naming;
mod opening;
mod routes;
mod virtual_ip;

pub use config::{
    AlternativeName, AuditConfig, IngressCheck, JournalLimits, Level, OidcConfig, ServerConfig,
    USER_CPU_PERCENT, parse_virtual_ip,
};
pub use error::ServerError;

/// How long a stopping server waits for each of its parts.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for finishing the writes in progress and transferring leadership at shutdown.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(4);

/// A running server.
pub struct Server {
    /// The server's name in the cluster.
    pub name: String,
    /// The address it listens on.
    pub address: SocketAddr,
    /// The URL for clients on this machine.
    pub url: String,
    /// The URL for agents and other servers.
    pub advertised_url: String,
    /// Whether this start created the cluster.
    pub created_cluster: bool,
    /// Path of the admin kubeconfig.
    pub kubeconfig: PathBuf,
    /// The file with the agents' join token.
    pub agent_token: PathBuf,
    /// The file with the servers' join token.
    pub server_token: PathBuf,
    data_dir: PathBuf,
    successor: watch::Receiver<Option<String>>,
    store: Store,
    cluster: Cluster,
    peers: Peers,
    applied: Applied,
    audit: Arc<Audit>,
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
    _lock: File,
}

impl Server {
    /// Starts a server. It accepts requests when this returns.
    ///
    /// # Errors
    /// [`ServerError`] for the step that failed; nothing is left running.
    pub async fn start(config: ServerConfig) -> Result<Self, ServerError> {
        let (network, audit, oidc) = config.check()?;
        let dir = config.data_dir.as_path();
        let lock = opening::take_data_dir(dir)?;
        let (listeners, address) = opening::listen(&config)?;
        let url = format!("https://{}", local_name(address));
        let created_cluster = !joining::holds_cluster(dir) && config.join.servers.is_empty();
        let (record, me, former) = naming::resolve_identity(&config, address).await?;
        let (roster, names) = (Roster::new(&record), naming::names(&config, address));
        let (pki, mut unopened) = opening::read_files(&config, &record, &names).await?;
        let tls = listener::tls_config(&pki)?;
        let dialling = Arc::new(peers::tls_config(&pki)?);
        opening::ask_others(dir, &dialling, (&record, &me, former), &mut unopened).await?;
        let local_url = naming::kubeconfig_url(&config, address, &url).await;
        let kubeconfig = pki.write_admin_kubeconfig(dir, &local_url, &urls(&roster.members()))?;
        let peers = Peers::new(record.id, dialling.clone(), roster.watch());
        let (store, hub) = opening::open_store(unopened, &roster, &peers).await?;
        opening::set_up(&config, &store, &pki, &me, &network).await?;
        peers.attach(store.clone());

        let (reports, stop) = (LiveReports::default(), CancellationToken::new());
        let cluster = Cluster::new(&store, &pki, dialling, &record.founders);
        reports.nodes.use_data_dir(dir);
        let applied = Applied::new(store.clone(), reports.nodes.clone(), peers.clone());
        let locator = Locator::new(&cluster, &roster, &me, &config.join);
        let scanner = Scanner::new(&cluster, &reports, config.ingress_check, dir);
        let backups = Backups::new(&store, &reports.nodes, &pki, config.clones);
        let own = (&config, &locator, &scanner, &backups);
        let served = routes::all(own, &hub, &reports, &peers, &applied, (audit.clone(), oidc));
        let maintenance = maintenance_of(&config, &locator, &reports, local_url, network);

        let mut tasks = supervised(&reports.panics, scanner, backups, &cluster, &hub, &stop);
        tasks.extend([
            tokio::spawn(listener::serve(listeners, tls, served, stop.clone())),
            tokio::spawn(leader::run(store.clone(), hub, reports, pki, stop.clone())),
            tokio::spawn(upgrade::end_trial(store.clone(), stop.clone())),
            tokio::spawn(opening::write_journal(store.clone(), stop.clone())),
            tokio::spawn(locator.clone().run(stop.clone())),
            tokio::spawn(maintenance.run(stop.clone())),
        ]);
        tracing::info!(%address, member = record.id, "the server is ready");
        Ok(Self {
            name: record.name,
            address,
            url,
            advertised_url: format!("https://{}", naming::advertised(&config, address)),
            created_cluster,
            kubeconfig,
            agent_token: dir.join(Usage::Agent.file()),
            server_token: dir.join(Usage::Server.file()),
            data_dir: dir.to_owned(),
            successor: locator.successor.subscribe(),
            store,
            cluster,
            peers,
            applied,
            audit,
            stop,
            tasks,
            _lock: lock,
        })
    }

    #[cfg(test)]
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Channel on which a gateway in this process reports the revision up to which it has applied endpoint changes.
    /// Before its first report, agents that are stopping pods do not wait for this gateway.
    #[must_use]
    pub fn gateway_applied(&self) -> watch::Sender<Revision> {
        self.applied.gateway()
    }

    /// Channel on which that gateway reports the uids of the pods that are finishing its requests.
    #[must_use]
    pub fn gateway_finishing(&self) -> watch::Sender<std::collections::BTreeSet<Arc<str>>> {
        self.applied.finishing()
    }

    /// Returns when this server learns that the cluster has gone on without it. The caller must then stop it.
    pub async fn replaced(&self) -> Superseded {
        let mut successor = self.successor.clone();
        let name = successor.wait_for(Option::is_some).await.ok().and_then(|name| name.clone());
        match name {
            Some(name) => replaced::mark(&self.data_dir, &name),
            None => std::future::pending().await,
        }
    }

    /// Transfers leadership if another voter exists, stops serving, then closes the store.
    pub async fn stop(self) {
        self.hand_over().await;
        self.stop.cancel();
        for task in self.tasks {
            if tokio::time::timeout(STOP_TIMEOUT, task).await.is_err() {
                tracing::warn!(
                    "a background task did not stop in time; continuing the server's shutdown"
                );
            }
        }
        drop(tokio::time::timeout(STOP_TIMEOUT, crate::nodes::s3::uploads_ended()).await);
        self.store.shutdown().await;
        self.peers.stop().await;
        let flushing = tokio::task::spawn_blocking(move || {
            self.audit.flush();
            self.store.journal().flush();
        });
        drop(tokio::time::timeout(STOP_TIMEOUT, flushing).await);
    }

    /// Transfers leadership before stopping, so that clients need not wait for an election.
    async fn hand_over(&self) {
        if !self.store.is_leader() || self.store.status().voters.len() < 2 {
            return;
        }
        match tokio::time::timeout(HAND_OVER_TIMEOUT, self.cluster.hand_over()).await {
            Ok(Ok(leader)) => tracing::info!(leader, "transferred leadership"),
            Ok(Err(err)) => tracing::warn!(error = %err, "cannot transfer leadership"),
            Err(_) => tracing::warn!("leadership transfer timed out"),
        }
    }
}

/// Starts the leader's loops that [`leader::run`] does not own.
fn supervised(
    panics: &leader::Panics,
    scanner: Scanner,
    backups: crate::backup::scheduled::Backups,
    cluster: &Cluster,
    hub: &skiff_store::watch::WatchHub,
    stop: &CancellationToken,
) -> Vec<JoinHandle<()>> {
    let activity = {
        let scanner = scanner.clone();
        let stop = stop.clone();
        move || crate::findings::activity::run(scanner.clone(), stop.clone())
    };
    let alerts = {
        let hub = hub.clone();
        let stop = stop.clone();
        move || alerts::run(scanner.clone(), hub.clone(), stop.clone())
    };
    let backups = {
        let stop = stop.clone();
        move || backups.clone().run(stop.clone())
    };
    let membership = {
        let cluster = cluster.clone();
        let stop = stop.clone();
        move || cluster::run(cluster.clone(), stop.clone())
    };
    vec![
        tokio::spawn(panics.supervise("activity", stop, activity)),
        tokio::spawn(panics.supervise("alerts", stop, alerts)),
        tokio::spawn(panics.supervise("backups", stop, backups)),
        tokio::spawn(panics.supervise("membership", stop, membership)),
    ]
}

/// The maintenance loop of the server that `locator` describes. `url` is for its kubeconfig.
fn maintenance_of(
    config: &ServerConfig,
    locator: &Locator,
    reports: &LiveReports,
    url: String,
    network: Settings,
) -> Maintenance {
    Maintenance {
        cluster: locator.cluster.clone(),
        nodes: reports.nodes.clone(),
        roster: locator.roster.clone(),
        dir: config.data_dir.clone(),
        url,
        me: locator.me.clone(),
        network,
        pod_security: config.pod_security,
        virtual_ip: config.virtual_ip,
        founders: locator.cluster.founders().to_vec(),
    }
}

/// The address at which clients on this machine reach the server.
fn local_name(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        SocketAddr::new(Ipv4Addr::LOCALHOST.into(), address.port())
    } else {
        address
    }
}
