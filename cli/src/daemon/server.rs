//! `skiff server`: runs a control plane server on this machine.

use std::path::Path;

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_commands::output::print::quote;
use skiff_commands::process;
use skiff_control_plane::cluster::joining::JoinOptions;
use skiff_control_plane::server::{Server, ServerConfig, ServerError};
use skiff_node_agent::AgentConfig;
use skiff_util::systemd;

use crate::args::ServerArgs;
use crate::daemon::{gateway, ranges};
use crate::log;

/// Runs the server until a stop signal arrives.
pub(crate) async fn run(args: ServerArgs) -> Result<(), CliError> {
    log::start(&args.log, "info");
    tokio::spawn(crate::admin::install::units::refresh(skiff_util::layout::Role::Server));
    let name = args.name.clone().unwrap_or_else(AgentConfig::default_name);
    let gateway = args.gateway.config(&name);
    keep_sockets(&args, gateway.as_ref());
    let listen = args.listen();
    // A joining server uses the cluster's existing IP ranges.
    let taken =
        if args.join.is_empty() { ranges::taken(&args.data_dir, None).await } else { Vec::new() };
    let ballast = skiff_util::ballast::maintain(args.data_dir.clone());
    let mut config = ServerConfig {
        listen_v6: args.listen_v6(),
        advertise: args.advertise,
        tls_sans: args.tls_san,
        virtual_ip: args.virtual_ip,
        name: args.name,
        join: JoinOptions {
            servers: args.join,
            token: args.token.token,
            token_file: args.token.token_file,
        },
        pod_cidr: args.pod_cidr,
        service_cidr: args.service_cidr,
        storage_key: args.storage_key_file,
        taken,
        pod_security: args.pod_security,
        oidc: args.access.oidc(),
        audit: args.access.audit(),
        journal: args.access.journal(),
        user_cpu_percent: args.access.user_cpu_share,
        shares_process: gateway.is_some(),
        ingress_check: Some(skiff_gateway::route::warnings),
        clones: Some(&super::clones::Operations),
        ..ServerConfig::new(args.data_dir, listen)
    };
    if let Some(life) = args.node_certificate_life {
        config.node_life = life;
    }
    Box::pin(serve(config, gateway, ballast)).await
}

/// Runs a server until a stop signal. `ballast` starts once the data directory exists.
async fn serve(
    config: ServerConfig,
    gateway: Option<skiff_gateway::Config>,
    ballast: impl Future<Output = ()> + Send + 'static,
) -> Result<(), CliError> {
    let mut stopped = std::pin::pin!(process::until_stopped());
    let started = tokio::select! {
        // The signal handlers are installed first, because the API answers before the start is over.
        biased;
        stopped = &mut stopped => return stopped,
        started = Box::pin(Server::start(config)) => started,
    };
    let server = started.map_err(|source| ended("cannot start the server", source))?;
    tokio::spawn(ballast);
    print::text(&banner(&server))?;
    let gateway = match gateway {
        None => None,
        Some(gateway) => Some(gateway::start(gateway, &server).await?),
    };
    systemd::ready();
    tokio::select! {
        stopped = stopped => stopped?,
        why = server.replaced() => {
            server.stop().await;
            return Err(ended("the server has stopped", why.into()));
        }
    }
    if let Some(gateway) = gateway {
        gateway.stop().await;
    }
    server.stop().await;
    Ok(())
}

/// Converts a server's error. systemd does not restart a server that has been superseded.
fn ended(doing: &str, source: ServerError) -> CliError {
    if matches!(source, ServerError::Superseded(_)) {
        return CliError::Refused { doing: doing.to_owned(), source: Box::new(source) };
    }
    CliError::process(doing, source)
}

/// Declares the sockets that systemd keeps open across a restart.
fn keep_sockets(args: &ServerArgs, gateway: Option<&skiff_gateway::Config>) {
    let mut all = vec![args.listen()];
    all.extend(args.listen_v6());
    all.extend(gateway.iter().flat_map(|config| config.addresses()));
    systemd::keep_only(&all);
}

/// The startup banner. Scripts wait for its first line, so do not change that line.
fn banner(server: &Server) -> String {
    let absolute = |path: &Path| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        path.display().to_string()
    };
    let created = if server.created_cluster {
        "This server created a NEW cluster. To join an existing one instead, stop it, move its data \
                 directory away, and start it with --join and a token.\n"
    } else {
        ""
    };
    format!(
        "The API is at {}\n  agent join token:  {}\n  server join token: {}\n{created}To use skiff and \
             kubectl on this machine:\n  export KUBECONFIG={}\n",
        server.advertised_url,
        absolute(&server.agent_token),
        absolute(&server.server_token),
        quote(&absolute(&server.kubeconfig)),
    )
}
