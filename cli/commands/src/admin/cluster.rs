//! `skiff cluster`: manages the control plane.

mod add;
pub mod backup;
mod change;
mod rotate;
mod status;

pub use add::is_local;
pub use change::post;
pub use status::standby;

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
        ClusterCommand::Backup(args) => {
            backup::run::<skiff_backup::file::ChecksumsOnly>(&cluster()?, &args).await
        }
        ClusterCommand::Restore(_) => {
            Err(CliError::Usage(crate::args::absent::error("cluster restore")))
        }
        ClusterCommand::Recover(_) => {
            Err(CliError::Usage(crate::args::absent::error("cluster recover")))
        }
    }
}
