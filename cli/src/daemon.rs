//! The commands that run until they are stopped, and `skiff sim`.

pub(crate) mod agent;
mod clones;
pub(crate) mod dev;
pub(crate) mod dns;
mod gateway;
mod helpers;
pub(crate) mod ranges;
pub(crate) mod server;
pub(crate) mod sim;

use skiff_commands::output::error::CliError;

use crate::admin;
use crate::args::MachineCommand;

/// Runs a command that sets up this machine, or runs a part of Skiff on it.
pub(crate) async fn run(command: MachineCommand) -> Result<(), CliError> {
    match command {
        MachineCommand::Dev(args) => Box::pin(dev::run(args)).await,
        MachineCommand::BackupWorker => helpers::backup_worker(),
        MachineCommand::PackVolume { dir } => helpers::pack_volume(&dir),
        MachineCommand::Doctor(args) => Box::pin(admin::install::doctor(&args)).await,
        MachineCommand::Install(command) => Box::pin(admin::install::run(command)).await,
        MachineCommand::Uninstall(args) => Box::pin(admin::install::uninstall::run(&args)).await,
        MachineCommand::Server(args) => Box::pin(server::run(args)).await,
        MachineCommand::Agent(args) => Box::pin(agent::run(args)).await,
        MachineCommand::Sim(args) => sim::run(args).await,
        MachineCommand::UpgradeStep(step) => admin::upgrade_step::run(step).await,
        MachineCommand::Dns(args) => dns::run(args).await,
        MachineCommand::Watchdog => helpers::watchdog().await,
        MachineCommand::HaltPods => Box::pin(admin::install::uninstall::halt_pods()).await,
        MachineCommand::VolumeProcess { dir } => helpers::volume(&dir),
        MachineCommand::FlushVolume => helpers::flush_volume(),
        MachineCommand::ResumeContainers { docker, millis, ids } => {
            helpers::resume(&docker, millis, ids).await
        }
    }
}

/// Whether a command is mostly idle, like the DNS server and the watchdog. One thread is then enough and saves memory.
pub(crate) const fn needs_one_thread(command: &MachineCommand) -> bool {
    matches!(
        command,
        MachineCommand::BackupWorker
            | MachineCommand::Dns(_)
            | MachineCommand::FlushVolume
            | MachineCommand::Watchdog
            | MachineCommand::VolumeProcess { .. }
    )
}
