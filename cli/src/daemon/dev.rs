//! `skiff dev`: runs a server and one or more nodes in one process, on this machine's Docker daemon.

mod cleanup;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_api::{Kind, MACHINE_LABEL};
use skiff_commands::client::{connect, input};
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_commands::process;
use skiff_commands::verbs::apply;
use skiff_control_plane::server::{Server, ServerConfig, ServerError};
use skiff_node_agent::AgentConfig;
use skiff_node_agent::config::Thresholds;
use skiff_objects::Condition;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::args::{Connection, DevArgs, DryRun};
use crate::daemon::{agent, gateway, ranges};
use crate::log;
use skiff_api::json as read;

/// Default log level. It is quiet because users of `skiff dev` care about their pods, not Skiff's internals.
const LOG: &str = "warn";

/// Default API address. If its port is in use, up to `PORTS_MAX` following ports are tried.
const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6443);
const PORTS_MAX: u16 = 100;

/// How long the banner waits for the nodes. They need about a second, unless Docker is broken.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `skiff dev` until a stop signal. Then removes the cluster's containers and network setup from this machine,
/// unless `--keep` is set.
pub(crate) async fn run(args: DevArgs) -> Result<(), CliError> {
    log::start(&args.log, LOG);
    let data_dir = connect::data_dir(args.data_dir.as_deref());
    cleanup::remove_abandoned(&data_dir, &args.docker_host).await;
    let server = start_server(&args, &data_dir).await?;
    let gateway = match args.gateway.config("dev") {
        None => None,
        Some(mut wanted) => {
            wanted.listen = gateway::pick_free_ports(wanted.listen);
            Some(gateway::start(wanted, &server).await?)
        }
    };
    // The nodes create containers, so every later error must go through the cleanup below.
    let stop = CancellationToken::new();
    let mut nodes = start_nodes(&args, &data_dir, &server, &stop)?;
    let work = async {
        announce_and_apply(&server, &args).await?;
        std::future::pending().await
    };
    let ended = tokio::select! {
        stopped = process::until_stopped() => stopped,
        failed = Box::pin(work) => failed,
        ended = first_node_failure(&mut nodes) => ended,
    };
    print::note(if args.keep {
        "\nStopping; the containers keep running."
    } else {
        "\nStopping, and removing the cluster's containers and network setup."
    });
    let end = async {
        if let Some(gateway) = gateway {
            gateway.stop().await;
        }
        stop.cancel();
        while nodes.join_next().await.is_some() {}
        server.stop().await;
        if args.keep { Ok(()) } else { cleanup::remove_own(&data_dir, &args.docker_host).await }
    };
    let removed = tokio::select! {
        removed = Box::pin(end) => removed,
        again = process::until_stopped() => again.and(Err(CliError::Failed(
            "interrupted during cleanup; run `skiff node clean` to remove the remaining containers and network setup".into(),
        ))),
    };
    match (ended, removed) {
        (Err(first), Err(second)) => {
            print::error(&second);
            Err(first)
        }
        (ended, removed) => ended.and(removed),
    }
}

/// Prints the banner once the nodes are ready, and applies the files of `--apply`.
async fn announce_and_apply(server: &Server, args: &DevArgs) -> Result<(), CliError> {
    let connection =
        Connection { kubeconfig: Some(server.kubeconfig.clone()), ..Connection::default() };
    let cluster = connect::connect_locally(&connection)?;
    let ready = timeout(READY_TIMEOUT, until_ready(&cluster, args.nodes)).await;
    if ready.is_err() {
        print::warning("not all nodes are ready yet; `skiff status` says why");
    }
    print_banner(server, args)?;
    apply_all(&cluster, &args.apply).await
}

/// Starts the server on `--listen`, or else on the first free port starting at the default.
async fn start_server(args: &DevArgs, data_dir: &Path) -> Result<Server, CliError> {
    let mut config = ServerConfig {
        pod_cidr: args.pod_cidr,
        service_cidr: args.service_cidr,
        oidc: args.access.oidc(),
        audit: args.access.audit(),
        journal: args.access.journal(),
        user_cpu_percent: args.access.user_cpu_share,
        taken: ranges::taken(data_dir, Some(&args.docker_host)).await,
        ingress_check: Some(skiff_gateway::route::warnings),
        clones: Some(&super::clones::Operations),
        ..ServerConfig::new(data_dir.to_owned(), args.listen.unwrap_or(LISTEN))
    };
    let last = match args.listen {
        Some(named) => named.port(),
        None => LISTEN.port() + PORTS_MAX,
    };
    loop {
        let port = config.listen.port();
        match Server::start(config.clone()).await {
            Err(ServerError::Listen { source, .. })
                if source.kind() == ErrorKind::AddrInUse && port < last =>
            {
                config.listen.set_port(port + 1);
            }
            started => {
                return started
                    .map_err(|source| CliError::process("cannot start the server", source));
            }
        }
    }
}

fn start_nodes(
    args: &DevArgs,
    data_dir: &Path,
    server: &Server,
    stop: &CancellationToken,
) -> Result<JoinSet<Result<(), CliError>>, CliError> {
    let address = server
        .url
        .parse()
        .map_err(|source| CliError::process("cannot use the server's address", source))?;
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    // Docker handles about two concurrent starts per CPU in total, so split that among the nodes.
    let starts_max = (2 * processors / usize::from(args.nodes)).max(1);
    let cleanup = if args.keep { agent::ExitCleanup::Keep } else { agent::ExitCleanup::Remove };
    let mut nodes = JoinSet::new();
    for number in 1..=args.nodes {
        let name = node_name(number);
        let dir = data_dir.join("agents").join(&name);
        let mut config = AgentConfig::new(vec![Clone::clone(&address)], dir, name);
        config.token_file = Some(server.agent_token.clone());
        config.starts_max = Some(starts_max);
        config.network = args.network;
        // The nodes share one address.
        config.replication_port += number - 1;
        config.labels.insert(MACHINE_LABEL.into(), "dev".into());
        // No restart grace period is needed: the server stops together with the agents, so it cannot evict their pods.
        config.restart_grace = Duration::ZERO;
        config.grants = args.grants.clone().into();
        // Never remove images or react to disk usage on a developer's machine.
        config.disk = Thresholds::OFF;
        config.log_link_dir = Some(data_dir.join("log"));
        let (host, stop) = (args.docker_host.clone(), stop.clone());
        nodes.spawn(async move { agent::run_node(config, &host, cleanup, stop).await });
    }
    Ok(nodes)
}

fn node_name(number: u16) -> String {
    format!("node-{number}")
}

/// Waits until the nodes are ready, so that a command that follows the banner finds them.
async fn until_ready(cluster: &connect::Cluster, nodes: u16) {
    for name in (1..=nodes).map(node_name) {
        while !is_ready(cluster, &name).await {
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn is_ready(cluster: &connect::Cluster, name: &str) -> bool {
    let Ok(node) = cluster.get(Kind::Node, name).await else {
        return false;
    };
    read::condition(&node, "Ready").is_some_and(|ready| Condition::of(ready).status() == "True")
}

/// Waits for a node to fail. A node that was removed from the cluster only causes a warning, and the others keep
/// running.
async fn first_node_failure(nodes: &mut JoinSet<Result<(), CliError>>) -> Result<(), CliError> {
    while let Some(ended) = nodes.join_next().await {
        match ended.unwrap_or_else(|source| Err(CliError::process("a node's task failed", source)))
        {
            Err(refused @ CliError::Refused { .. }) => {
                print::warning(&format!(
                    "{}; restart `skiff dev` to add the node again",
                    refused.line()
                ));
            }
            ended => return ended,
        }
    }
    std::future::pending().await
}

fn print_banner(server: &Server, args: &DevArgs) -> Result<(), CliError> {
    let kubeconfig = server.kubeconfig.display();
    let nodes = match args.nodes {
        1 => "1 node".to_owned(),
        more => format!("{more} nodes"),
    };
    let moved = match args.listen {
        None if server.address.port() != LISTEN.port() => {
            format!("Port {} is in use, so the next free port was chosen.\n", LISTEN.port())
        }
        None | Some(_) => String::new(),
    };
    let end = if args.keep {
        "stops the server; the containers keep running"
    } else {
        "stops it and removes the containers"
    };
    print::text(&format!(
        "Skiff is running at {} with {nodes}.\n{moved}\n  export KUBECONFIG={kubeconfig}\n  \
         kubectl get nodes\n  kubectl apply -f manifests/\n\n\
         `skiff get nodes` works as well. Ctrl-C {end}.\n",
        server.url
    ))
}

async fn apply_all(cluster: &connect::Cluster, files: &[PathBuf]) -> Result<(), CliError> {
    if files.is_empty() {
        return Ok(());
    }
    let manifests = input::read(cluster, files).await?;
    manifests.iter().try_for_each(input::Manifest::named)?;
    apply::all(cluster, &manifests, DryRun::None).await.map(drop)
}
