//! Runs a gateway inside a server process.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_client::{Client, ClientConfig, Kubeconfig};
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_control_plane::server::Server;
use skiff_gateway::{Applied, Config, Gateway, Listen};
use skiff_network::Catalog;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// Interval between checks for a new admin kubeconfig. The server renews that kubeconfig long before its certificate
/// expires.
const KUBECONFIG_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A handle to a gateway that runs inside a server process.
pub(crate) struct GatewayHandle {
    serving: JoinHandle<()>,
    following: JoinHandle<()>,
    stop: CancellationToken,
}

/// Picks free listen addresses if the user gave none. Tries ports 80 and 443, then ports from 8080 and 8443 upward.
///
/// Explicit addresses are returned unchanged.
pub(crate) fn pick_free_ports(wanted: Listen) -> Listen {
    /// Number of fallback ports to try.
    const TRIES: u16 = 100;
    let is_free = |address: &SocketAddr| TcpListener::bind(address).is_ok();
    if wanted != Listen::default() {
        return wanted;
    }
    let find = |usual: SocketAddr, first: u16| {
        let later = (first..first + TRIES).map(|port| SocketAddr::new(usual.ip(), port));
        [usual].into_iter().chain(later).find(is_free).unwrap_or(usual)
    };
    Listen {
        adds_ipv6: true,
        http: find(wanted.http, 8080),
        https: wanted.https.map(|https| find(https, 8443)),
    }
}

/// Starts a gateway in the server's process. It uses the server's admin kubeconfig.
pub(crate) async fn start(mut config: Config, server: &Server) -> Result<GatewayHandle, CliError> {
    // Name the gateway after its server, because the servers look up the gateway's address by name.
    config.name.clone_from(&server.name);
    let listen = config.listen;
    let opened = Gateway::open(config).await;
    let gateway = opened.map_err(|source| CliError::process("cannot start the gateway", source))?;
    let kubeconfig = server.kubeconfig.clone();
    let client = Client::new(admin(&kubeconfig)?)?;
    let (shown, catalog) = watch::channel(Arc::new(Catalog::default()));
    let following = skiff_network::follow::follow(client.clone(), shown);
    let following = tokio::spawn(following);
    let applied =
        Applied { revision: server.gateway_applied(), finishing: server.gateway_finishing() };
    let stop = CancellationToken::new();
    let (until, seen) = (stop.clone(), catalog.clone());
    let serving = tokio::spawn(async move {
        // Dropping this `JoinSet` aborts the helper tasks when the gateway stops. In a cluster without nodes,
        // `warn_if_no_node` would otherwise wait forever.
        let mut beside = JoinSet::new();
        beside.spawn(warn_if_no_node(seen));
        beside.spawn(follow_kubeconfig(client.clone(), kubeconfig));
        let objects = watch::Sender::default();
        if let Err(error) = gateway.run(client, objects, catalog, applied, until).await {
            tracing::error!(%error, "the gateway stopped with an error");
        }
    });
    print::line(&format!("The gateway is at {listen}"))?;
    Ok(GatewayHandle { serving, following, stop })
}

fn admin(kubeconfig: &Path) -> Result<ClientConfig, CliError> {
    Ok(Kubeconfig::read(&[kubeconfig.to_owned()])?.client_config(None)?)
}

/// Reloads the client's certificates whenever the server rewrites its admin kubeconfig. The server does that before the
/// certificates expire, and on CA rotation.
async fn follow_kubeconfig(client: Client, kubeconfig: PathBuf) {
    let text = || fs::read(&kubeconfig).unwrap_or_default();
    let mut known = text();
    loop {
        tokio::time::sleep(KUBECONFIG_POLL_INTERVAL).await;
        let now = text();
        if now == known {
            continue;
        }
        let Ok(ClientConfig { identity: Some(identity), trust, .. }) = admin(&kubeconfig) else {
            continue;
        };
        match client.set_identity(&identity, &trust).await {
            Ok(()) => known = now,
            Err(error) => tracing::warn!(%error, "the gateway cannot use the new kubeconfig"),
        }
    }
}

impl GatewayHandle {
    /// Stops the gateway and waits for in-flight requests to drain.
    pub(crate) async fn stop(self) {
        self.stop.cancel();
        if let Err(error) = self.serving.await {
            tracing::error!(%error, "the gateway task panicked or was cancelled");
        }
        self.following.abort();
    }
}

/// Warns if this host is not a node. The gateway connects directly to pod IPs, and only nodes are guaranteed to have
/// routes to them.
async fn warn_if_no_node(mut catalog: watch::Receiver<Arc<Catalog>>) {
    let addresses = match catalog.wait_for(|catalog| has_nodes(catalog)).await {
        Ok(catalog) => catalog.nodes().filter_map(|node| node.address).collect::<Vec<_>>(),
        Err(_) => return,
    };
    if !addresses.into_iter().any(is_own) {
        tracing::warn!(
            "this host is not a node, so the gateway can reach pods only if this host has routes to the \
                 pod IP ranges; run an agent here, or run the gateway on an agent"
        );
    }
}

fn has_nodes(catalog: &Catalog) -> bool {
    catalog.nodes().any(|node| node.address.is_some())
}

/// Whether `address` belongs to this host. Only binds a socket; sends nothing.
fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}
