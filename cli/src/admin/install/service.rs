//! Stops the installed server for a command that needs its data directory, and starts it again.

use std::fs::File;

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_util::layout::Role;

use super::files;
use super::plan::Machine;
use super::systemd::{self, Unit};
use crate::args::ServerArgs;

/// The installed server, while its service is stopped.
pub(crate) struct StoppedServer {
    /// Its settings.
    pub(crate) args: ServerArgs,
    /// Whether systemd was running it, or trying to.
    pub(crate) was_running: bool,
    _lock: File,
}

impl StoppedServer {
    /// Stops the service.
    pub(crate) async fn stop() -> Result<Self, CliError> {
        let missing =
            || CliError::usage("no server is installed on this machine; specify its --data-dir");
        if !Role::Server.unit_file().exists() {
            return Err(missing());
        }
        let (lock, unit) = (files::lock()?, Role::Server.unit());
        let args = Machine::read().await?.args(Role::Server).ok_or_else(missing)?;
        let was_running = !Unit::read(&unit).await?.is_stopped();
        systemd::systemctl(&["stop", &unit]).await?;
        Ok(Self { args, was_running, _lock: lock })
    }

    /// Starts the service, and waits until it is ready.
    pub(crate) async fn start(&self) -> Result<(), CliError> {
        print::note(&format!("Starting {}", Role::Server.unit()));
        systemd::restart(Role::Server).await
    }
}
