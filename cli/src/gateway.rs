//! The gateway of a server, and `skiff gateway`: what is served where.

mod routes;
mod status;

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_client::{Client, ClientConfig, Kubeconfig};
use skiff_control_plane::server::Server;
use skiff_gateway::{Config, Gateway, Listen};
use skiff_network::Catalog;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::args::{Connection, GatewayCommand};
use crate::error::CliError;
use crate::{connect, print, process};

/// The server writes a new kubeconfig long before the old one is of no use.
const KUBECONFIG_LOOK: Duration = Duration::from_secs(5);

/// Runs one of the verbs.
pub(crate) async fn run(connection: &Connection, verb: GatewayCommand) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    match verb {
        GatewayCommand::Status(args) => status::run(&cluster, &args).await,
        GatewayCommand::Routes(args) => routes::run(&cluster, &args).await,
    }
}

/// A gateway that runs beside a server.
pub(crate) struct Running {
    serving: JoinHandle<()>,
    following: JoinHandle<()>,
    stop: CancellationToken,
}

/// Where a gateway can listen whose addresses nobody named: at the usual ports, or else at the first free
/// ones from 8080 and 8443 on. The caller says which.
pub(crate) fn free(wanted: Listen) -> Listen {
    /// Ports that are tried.
    const TRIES: u16 = 100;
    let is_free = |address: &SocketAddr| TcpListener::bind(address).is_ok();
    if wanted != Listen::default() {
        return wanted;
    }
    let find = |usual: SocketAddr, first: u16| {
        let later = (first..first + TRIES).map(|port| SocketAddr::new(usual.ip(), port));
        [usual]
            .into_iter()
            .chain(later)
            .find(is_free)
            .unwrap_or(usual)
    };
    Listen {
        http: find(wanted.http, 8080),
        https: wanted.https.map(|https| find(https, 8443)),
    }
}

/// Starts a gateway beside a server; it sees the cluster as its administrator does.
pub(crate) async fn start(mut config: Config, server: &Server) -> Result<Running, CliError> {
    // By this name the servers know where it is reached.
    config.name.clone_from(&server.name);
    let listen = config.listen;
    let opened = Gateway::open(config).await;
    let gateway = opened.map_err(|source| process::process("cannot start the gateway", source))?;
    let kubeconfig = server.kubeconfig.clone();
    let client = Client::new(admin(&kubeconfig)?)?;
    let (shown, catalog) = watch::channel(Arc::new(Catalog::default()));
    let following = skiff_network::follow::follow(client.clone(), shown);
    let following = tokio::spawn(following);
    let applied = server.gateway_applied();
    let stop = CancellationToken::new();
    let (until, seen) = (stop.clone(), catalog.clone());
    let serving = tokio::spawn(async move {
        // Dropped with this task: where there are no nodes, it would wait for one for ever.
        let mut beside = JoinSet::new();
        beside.spawn(warn_if_no_node(seen));
        beside.spawn(follow_kubeconfig(client.clone(), kubeconfig));
        let objects = watch::Sender::default();
        if let Err(error) = gateway.run(client, objects, catalog, applied, until).await {
            tracing::error!(%error, "the gateway ended");
        }
    });
    print::line(&format!("The gateway is at {listen}"))?;
    Ok(Running {
        serving,
        following,
        stop,
    })
}

fn admin(kubeconfig: &Path) -> Result<ClientConfig, CliError> {
    Ok(Kubeconfig::read(&[kubeconfig.to_owned()])?.client_config(None)?)
}

/// Uses the certificates of the server's kubeconfig, which are replaced before their time is over and when
/// the cluster's CA becomes another.
async fn follow_kubeconfig(client: Client, kubeconfig: PathBuf) {
    let text = || fs::read(&kubeconfig).unwrap_or_default();
    let mut known = text();
    loop {
        tokio::time::sleep(KUBECONFIG_LOOK).await;
        let now = text();
        if now == known {
            continue;
        }
        let Ok(ClientConfig {
            identity: Some(identity),
            trust,
            ..
        }) = admin(&kubeconfig)
        else {
            continue;
        };
        match client.set_identity(&identity, &trust).await {
            Ok(()) => known = now,
            Err(error) => tracing::warn!(%error, "the gateway cannot use the new kubeconfig"),
        }
    }
}

impl Running {
    /// Ends it; requests under way get their time.
    pub(crate) async fn stop(self) {
        self.stop.cancel();
        if let Err(error) = self.serving.await {
            tracing::error!(%error, "the gateway failed");
        }
        self.following.abort();
    }
}

/// Requests go straight to pods, which only nodes are sure to reach.
async fn warn_if_no_node(mut catalog: watch::Receiver<Arc<Catalog>>) {
    let addresses = match catalog.wait_for(|catalog| has_nodes(catalog)).await {
        Ok(catalog) => catalog
            .nodes()
            .filter_map(|node| node.address)
            .collect::<Vec<_>>(),
        Err(_) => return,
    };
    if !addresses.into_iter().any(is_own) {
        tracing::warn!(
            "this host is not a node: the gateway reaches pods only if this host has routes to \
             the nodes' pod addresses; run an agent here, or the gateway on an agent"
        );
    }
}

fn has_nodes(catalog: &Catalog) -> bool {
    catalog.nodes().any(|node| node.address.is_some())
}

/// Whether an address is one of this host's. Nothing is sent for it.
fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}
