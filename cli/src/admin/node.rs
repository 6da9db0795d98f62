//! `skiff node`: adds, reboots or removes a node, or cleans up a machine.

#[cfg(feature = "node")]
mod add;
#[cfg(feature = "node")]
mod clean;
mod reboot;
mod remove;
mod remove_server;

#[cfg(feature = "node")]
pub(crate) use clean::incomplete;

use crate::args::{Connection, NodeCommand};
use crate::client::connect;
use crate::output::error::CliError;

/// Runs a `skiff node` subcommand.
pub(crate) async fn run(connection: &Connection, command: NodeCommand) -> Result<(), CliError> {
    match command {
        #[cfg(feature = "node")]
        NodeCommand::Add(args) => Box::pin(add::run(&connect::connect(connection)?, &args)).await,
        NodeCommand::Reboot(args) => {
            Box::pin(reboot::run(&connect::connect(connection)?, &args)).await
        }
        NodeCommand::Remove(args) => remove::run(&connect::connect(connection)?, &args).await,
        #[cfg(feature = "node")]
        NodeCommand::Clean(args) => clean::run(&args).await,
    }
}
