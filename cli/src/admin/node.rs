//! `skiff node`: removes a node or cleans up a machine.

mod clean;
mod remove;

use crate::args::{Connection, NodeCommand};
use crate::client::connect;
use crate::output::error::CliError;

/// Runs a `skiff node` subcommand.
pub(crate) async fn run(connection: &Connection, command: NodeCommand) -> Result<(), CliError> {
    match command {
        NodeCommand::Remove(args) => remove::run(&connect::connect(connection)?, &args).await,
        NodeCommand::Clean(args) => clean::run(&args).await,
    }
}
