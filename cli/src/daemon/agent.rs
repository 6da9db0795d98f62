//! `skiff agent`: runs this machine as a node. Containers keep running when the agent stops.

mod data_dir;

use std::sync::Arc;
use std::time::Duration;

use skiff_commands::output::error::CliError;
use skiff_commands::process;
use skiff_node_agent::config::Thresholds;
use skiff_node_agent::host::AgentId;
use skiff_node_agent::host::record::{self, AgentRecord};
use skiff_node_agent::runtime::RuntimeError;
use skiff_node_agent::runtime::docker::{DockerConfig, DockerRuntime};
use skiff_node_agent::{AgentConfig, AgentError, instance};
use skiff_util::systemd;
use tokio_util::sync::CancellationToken;

use crate::args::AgentArgs;
use crate::log;

/// Interval between checks for a Docker socket that does not exist yet.
const DOCKER_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The agent reports readiness to systemd when a server accepts it, or else after this time: an outage of the servers or
/// of Docker must not block the boot.
const READY_WAIT: Duration = Duration::from_secs(10);

/// Runs the agent until it fails or receives a stop signal.
pub(crate) async fn run(args: AgentArgs) -> Result<(), CliError> {
    log::start(&args.log, "info");
    tokio::spawn(crate::admin::install::units::refresh(skiff_util::layout::Role::Agent));
    let name = args.name.unwrap_or_else(AgentConfig::default_name);
    let gateway = args.gateway.config(&name);
    let addresses = gateway.iter().flat_map(skiff_gateway::Config::addresses);
    systemd::keep_only(&addresses.collect::<Vec<_>>());
    tokio::spawn(async {
        tokio::time::sleep(READY_WAIT).await;
        systemd::ready();
    });
    let mut config = AgentConfig::new(args.server, args.data_dir, name);
    config.gateway = gateway;
    config.token = args.token.token;
    config.token_file = args.token.token_file;
    config.node_ip = args.node_ip;
    config.external_ip = args.node_external_ip;
    config.allow_pod_access_from = args.allow_pod_access_from;
    config.address_hook = args.address_hook;
    config.replication_port = args.replication_port;
    config.resolv_conf = args.resolv_conf;
    config.log_link_dir = Some(args.log_link_dir).filter(|dir| dir.as_os_str() != "none");
    config.log_retention = args.pod_log_retention;
    config.eager_sandboxes = args.eager_sandboxes;
    config.network = args.network;
    config.restart_grace = args.restart_grace;
    config.capacity.reserved_bytes = args.reserved_memory;
    config.disk = Thresholds {
        high: args.image_gc_high_threshold,
        low: args.image_gc_low_threshold,
        ..Thresholds::default()
    };
    config.grants = args.grants.into();
    config.labels = args.labels.into_iter().collect();
    let stop = CancellationToken::new();
    let running = run_node(config, &args.docker_host, ExitCleanup::Keep, stop.clone());
    let mut node = Box::pin(running);
    tokio::select! {
        ended = &mut node => return ended,
        stopped = process::until_stopped() => stopped?,
    }
    stop.cancel();
    // Wait for the gateway to finish its in-flight requests.
    node.await
}

/// What happens to containers, nftables rules and routes when the agent exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitCleanup {
    /// They are kept for the agent's next start.
    Keep,
    /// The caller (`skiff dev`) removes them when the process exits.
    Remove,
}

/// Runs a node on the Docker daemon at `docker_host` until `stop` is cancelled.
pub(crate) async fn run_node(
    mut config: AgentConfig,
    docker_host: &str,
    cleanup: ExitCleanup,
    stop: CancellationToken,
) -> Result<(), CliError> {
    let doing = format!("cannot run node {}", config.name);
    let failed = |source: AgentError| ended(&doing, source);
    config.check().map_err(|error| failed(error.into()))?;
    let _lock = tokio::select! {
        locked = data_dir::lock(&config.data_dir) => locked?,
        () = stop.cancelled() => return Ok(()),
    };
    let instance = tokio::select! {
        named = instance(&config) => named.map_err(failed)?,
        () = stop.cancelled() => return Ok(()),
    };
    let whose = AgentId { instance: instance.clone(), node: config.name.clone() };
    let mut note = AgentRecord::own(whose, &config.data_dir, docker_host);
    note.ends_with_process = cleanup == ExitCleanup::Remove;
    let link_dir = config.log_link_dir.take();
    config.log_link_dir = link_dir.map(|dir| std::path::absolute(&dir).unwrap_or(dir));
    note.log_link_dir.clone_from(&config.log_link_dir);
    let docker_config = DockerConfig {
        host: docker_host.to_owned(),
        instance,
        data_dir: Some(note.data_dir.clone()),
        eager_sandboxes: config.eager_sandboxes,
        ..DockerConfig::new(config.name.clone())
    };
    // Write the agent's state file before creating containers or networks, so that `skiff node clean` sees that they
    // are in use.
    match note.write() {
        Ok(()) => config.note = Some(note),
        Err(error) => {
            tracing::info!(%error, "cannot write the agent's state file in {}", record::DIRECTORY)
        }
    }
    let found = match cleanup {
        // `skiff dev` fails at once without Docker. `skiff agent` waits, because Docker may still be starting at boot.
        ExitCleanup::Remove => DockerRuntime::connect(docker_config),
        ExitCleanup::Keep => tokio::select! {
            found = wait_for_docker(docker_config) => found,
            () = stop.cancelled() => return Ok(()),
        },
    };
    let runtime = found.map_err(|source| {
        let doing = format!("cannot find Docker at {docker_host}; is it installed and running?");
        CliError::process(doing, source)
    })?;
    let running = skiff_node_agent::run(config, Arc::new(runtime), stop);
    Box::pin(running).await.map_err(failed)
}

/// Converts an agent error. A rejection by the cluster becomes [`CliError::Refused`].
fn ended(doing: &str, source: AgentError) -> CliError {
    if !source.is_refusal() {
        return CliError::process(doing, source);
    }
    CliError::Refused { doing: doing.to_owned(), source: Box::new(source) }
}

/// Waits until the Docker socket exists. The agent checks later whether Docker responds.
async fn wait_for_docker(config: DockerConfig) -> Result<DockerRuntime, RuntimeError> {
    let mut warned = false;
    loop {
        match DockerRuntime::connect(config.clone()) {
            Err(RuntimeError::Unreachable { .. }) => {}
            found => return found,
        }
        if !std::mem::replace(&mut warned, true) {
            let host = &config.host;
            tracing::warn!("Docker is not running at {host}; waiting for it to start");
        }
        tokio::time::sleep(DOCKER_RETRY_INTERVAL).await;
    }
}
