//! `skiff server`: a server on this machine, until it is stopped.

use skiff_control_plane::joining::Invitation;
use skiff_control_plane::server::{Server, ServerConfig};
use skiff_node_agent::AgentConfig;

use crate::args::ServerArgs;
use crate::error::CliError;
use crate::{gateway, print, process, ranges};

/// Runs until it is stopped.
pub(crate) async fn run(args: ServerArgs) -> Result<(), CliError> {
    process::start_log(&args.log, "info");
    let name = args.name.clone().unwrap_or_else(AgentConfig::default_name);
    let gateway = args.gateway.config(&name);
    // Who joins a cluster takes its addresses.
    let taken = match args.join.is_empty() {
        true => ranges::taken(&args.data_dir, None).await,
        false => Vec::new(),
    };
    let mut config = ServerConfig {
        advertise: args.advertise,
        name: args.name,
        invitation: Invitation {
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
        ..ServerConfig::new(args.data_dir, args.listen)
    };
    if let Some(life) = args.node_certificate_life {
        config.node_life = life;
    }
    let server = Server::start(config)
        .await
        .map_err(|source| process::process("cannot start the server", source))?;
    print::line(&format!("The API is at {}", server.url))?;
    print::line(&format!(
        "  kubeconfig:       {}",
        server.kubeconfig.display()
    ))?;
    print::line(&format!(
        "  token of agents:  {}",
        server.agent_token.display()
    ))?;
    print::line(&format!(
        "  token of servers: {}",
        server.server_token.display()
    ))?;
    let gateway = match gateway {
        None => None,
        Some(gateway) => Some(gateway::start(gateway, &server).await?),
    };
    process::until_stopped().await?;
    if let Some(gateway) = gateway {
        gateway.stop().await;
    }
    server.stop().await;
    Ok(())
}
