//! `skiff cluster`: manages the control plane.

mod add;
mod backup;
mod change;
#[cfg(feature = "node")]
mod recover;
#[cfg(feature = "node")]
mod restore;
mod rotate;
mod status;

#[cfg(feature = "node")]
pub(crate) use add::is_local;
pub(crate) use change::post;

use crate::args::{ClusterCommand, Connection};
use crate::client::connect;
use crate::output::error::CliError;

/// Runs a `skiff cluster` subcommand.
pub(crate) async fn run(connection: &Connection, command: ClusterCommand) -> Result<(), CliError> {
    let cluster = || connect::connect(connection);
    match command {
        ClusterCommand::Status(args) => status::run(&cluster()?, &args).await,
        ClusterCommand::Add(args) => add::run(&cluster()?, &args).await,
        ClusterCommand::Remove(args) => change::remove(&cluster()?, &args).await,
        ClusterCommand::Promote(args) => change::promote(&cluster()?, &args).await,
        ClusterCommand::Transfer(args) => change::transfer(&cluster()?, &args).await,
        ClusterCommand::RotateCa(args) => rotate::run(connection, &args).await,
        ClusterCommand::Backup(args) => backup::run(&cluster()?, &args).await,
        #[cfg(feature = "node")]
        ClusterCommand::Restore(args) => restore::run(&args),
        #[cfg(feature = "node")]
        ClusterCommand::Recover(args) => recover::run(&args),
    }
}
