//! `skiff node`: reboots or removes a node.

mod reboot;
mod remove;
mod remove_server;

use crate::args::{Connection, NodeCommand};
use crate::client::connect;
use crate::output::error::CliError;

/// Runs a `skiff node` subcommand.
pub(crate) async fn run(connection: &Connection, command: NodeCommand) -> Result<(), CliError> {
    match command {
        NodeCommand::Add(_) => Err(CliError::Usage(crate::args::absent::error("node add"))),
        NodeCommand::Reboot(args) => {
            Box::pin(reboot::run(&connect::connect(connection)?, &args)).await
        }
        NodeCommand::Remove(args) => remove::run(&connect::connect(connection)?, &args).await,
        NodeCommand::Clean(_) => Err(CliError::Usage(crate::args::absent::error("node clean"))),
    }
}
