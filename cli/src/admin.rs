//! The commands that operate the cluster, and need the code of the server, the agent or the gateway.

mod add_node;
pub(crate) mod clean;
pub(crate) mod install;
mod recover;
mod restore;
mod routes;
pub(crate) mod upgrade_step;

use clap::CommandFactory as _;
use skiff_commands::admin::cluster::backup;
use skiff_commands::args::{ClusterCommand, Command, GatewayCommand, NodeCommand};
use skiff_commands::client::connect::connect;
use skiff_commands::output::error::CliError;
use skiff_control_plane::backup::StateDecoder;

use crate::args::{Cli, Connection};

/// Runs those commands, and passes the others on to `skiff_commands`.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new command needs nothing of this crate")]
pub(crate) async fn run(connection: &Connection, command: Command) -> Result<(), CliError> {
    match command {
        Command::Node(NodeCommand::Add(args)) => {
            Box::pin(add_node::run(&connect(connection)?, &args)).await
        }
        Command::Node(NodeCommand::Clean(args)) => clean::run(&args).await,
        Command::Cluster(ClusterCommand::Backup(args)) => {
            backup::run::<StateDecoder>(&connect(connection)?, &args).await
        }
        Command::Cluster(ClusterCommand::Restore(args)) => restore::run(&args),
        Command::Cluster(ClusterCommand::Recover(args)) => Box::pin(recover::run(args)).await,
        Command::Gateway(GatewayCommand::Routes(args)) => {
            routes::run(&connect(connection)?, &args).await
        }
        command => Box::pin(skiff_commands::run(connection, command, Cli::command)).await,
    }
}
