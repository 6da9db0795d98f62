//! `skiff gateway`: shows the gateways and their routes, and manages host names.

pub mod hosts;
pub mod status;

use crate::args::{Connection, GatewayCommand};
use crate::client::connect;
use crate::output::error::CliError;

/// Runs a `skiff gateway` subcommand.
pub(crate) async fn run(connection: &Connection, command: GatewayCommand) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    match command {
        GatewayCommand::Status(args) => status::run(&cluster, &args).await,
        GatewayCommand::Routes(_) => {
            Err(CliError::Usage(crate::args::absent::error("gateway routes")))
        }
        GatewayCommand::Hosts(args) => hosts::list(&cluster, &args).await,
        GatewayCommand::Transfer(args) => hosts::transfer(&cluster, &args).await,
        GatewayCommand::Share(args) => hosts::share(&cluster, &args).await,
    }
}
