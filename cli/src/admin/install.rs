//! `skiff install`: runs a server and an agent as systemd services. It changes nothing until all checks have passed.
//! Each step replaces a file atomically or can be repeated, so the next run finishes an interrupted one.

pub(crate) mod addresses;
mod checks;
mod doctor;
mod exposure;
mod files;
mod firewall;
mod joining;
mod live_restore;
mod plan;
mod ports;
mod ready;
mod running;
mod selinux;
pub(crate) mod service;
mod systemd;
pub(crate) mod uninstall;
pub(crate) mod units;

use std::io::Read;
use std::path::Path;

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_node_agent::identity::token::JoinToken;
use skiff_upgrade::switch::supervisor_unit;
use skiff_util::layout::Role;

pub(crate) use doctor::doctor;

use self::plan::{Machine, Request, Service};
use crate::args::config::{self, CONFIG, Settings};
use crate::args::{DaemonFlags, InstallCommand};

/// Maximum size of a token file. A token has about 100 characters.
const TOKEN_MAX: u64 = 4096;

/// Runs `skiff install`.
pub(crate) async fn run(command: InstallCommand) -> Result<(), CliError> {
    checks::require(&checks::system())?;
    let services = install(request(command)?).await?;
    print::text(&summary(&services))
}

/// Changes settings of this machine's server and agent, as `skiff install server` with these flags does.
pub(crate) async fn reconfigure(flags: Settings) -> Result<(), CliError> {
    install(Request { flags, ..Request::new(Role::Server) }).await.map(drop)
}

async fn install(mut request: Request) -> Result<Vec<Service>, CliError> {
    let _lock = files::lock()?;
    refuse_during_upgrade().await?;
    let machine = Machine::read().await?;
    let draft = plan::plan(&request, &machine).map_err(CliError::Usage)?;
    request.cluster = joining::survey(&request, &draft).await?;
    let services = plan::plan(&request, &machine).map_err(CliError::Usage)?;
    checks::require(&checks::services(&services, &machine).await?)?;
    let agent = services.iter().find(|service| service.role == Role::Agent);
    if let Some(choice) = agent.and_then(|agent| addresses::describe(&request, agent)) {
        print::note(&choice);
    }

    // The agent's settings go first: a server's settings without an agent's mean --no-agent to the next run.
    let mut replaced = Vec::new();
    for service in services.iter().rev() {
        replaced.push(files::write_settings(service, machine.of(service.role))?);
    }
    for service in &services {
        if let Err(error) = start(service, &machine).await {
            return Err(undo(service.role, &replaced, &machine, error).await);
        }
        replaced.pop();
    }
    live_restore::enable(&services).await;
    ready::wait(&services).await?;
    Ok(services)
}

/// A restart would make the upgrade's supervisor take the new version for broken.
async fn refuse_during_upgrade() -> Result<(), CliError> {
    for role in Role::ALL {
        if !systemd::Unit::read(&supervisor_unit(role)).await?.is_stopped() {
            return Err(CliError::Usage(format!(
                "the {role} is being upgraded; repeat this command when `skiff upgrade` has finished"
            )));
        }
    }
    Ok(())
}

/// Collects the flags, the file in `--config` and the token.
fn request(command: InstallCommand) -> Result<Request, CliError> {
    let here = std::env::current_dir().unwrap_or_else(|_| "/".into());
    let (mut request, mut flags) = match command {
        InstallCommand::Agent(flags) => (Request::new(Role::Agent), flags.0),
        InstallCommand::Server(args) => {
            let mut flags = args.flags.0;
            if args.no_gateway {
                flags.set("gateway", config::OFF);
            }
            let directory = args.agent_data_dir.map(|directory| here.join(directory));
            let request = Request {
                no_agent: args.no_agent,
                agent_data_dir: directory.map(|directory| directory.display().to_string()),
                ..Request::new(Role::Server)
            };
            (request, flags)
        }
    };
    if let Some(file) = flags.take(CONFIG) {
        request.flags = config::read(request.role, Path::new(&file))?;
    }
    request.flags.merge(flags);
    let definitions = DaemonFlags::<true>::definitions();
    request.flags.resolve_paths(&definitions, &here);
    read_token(&mut request.flags)?;
    Ok(request)
}

/// Replaces `--token-file` with its token, because the file may be temporary.
fn read_token(flags: &mut Settings) -> Result<(), CliError> {
    let read = |from: &mut dyn Read| std::io::read_to_string(from.take(TOKEN_MAX));
    let token = match (flags.take("token"), flags.take("token-file")) {
        (None, None) => return Ok(()),
        (Some(token), _) => token,
        (None, Some(file)) if file == "-" => read(&mut std::io::stdin())
            .map_err(|source| CliError::process("cannot read the token", source))?,
        (None, Some(file)) => config::read_text(Path::new(&file))?,
    };
    let token = token.trim();
    if token.parse::<JoinToken>().is_err() {
        let why = "the join token is not valid; create one with `skiff token create`";
        return Err(CliError::usage(why));
    }
    flags.set("token", token);
    Ok(())
}

/// Installs a service's binary and unit, and restarts it unless it already runs with them and with its settings.
async fn start(service: &Service, machine: &Machine) -> Result<(), CliError> {
    let role = service.role;
    files::install_binary(role)?;
    files::write_unit(role)?;
    systemd::systemctl(&["daemon-reload"]).await?;
    let running = machine.of(role).running.as_ref();
    if let Some(process) = running {
        print::note(&format!("Taking over the {role} (process {})", process.pid));
        process.stop().await?;
    }
    systemd::systemctl(&["enable", &role.unit()]).await?;
    let unit = systemd::Unit::read(&role.unit()).await?;
    if running.is_none() && unit.is_active() && files::is_applied(role, unit.pid) {
        print::note(&format!("{} is up to date", role.unit()));
        return Ok(());
    }
    print::note(&format!("Starting {}", role.unit()));
    files::mark_unapplied(role)?;
    systemd::restart(role).await?;
    files::mark_applied(role)
}

/// Handles a service that did not start. Services that were running get their previous settings back. A new service
/// that failed is disabled, so that it does not restart for ever.
async fn undo(
    failed: Role,
    replaced: &[files::Replaced],
    machine: &Machine,
    error: CliError,
) -> CliError {
    let before = machine.of(failed);
    let undone = async {
        for files in replaced {
            if machine.of(files.role).is_running_as_service() {
                files.restore()?;
            }
        }
        if before.is_running_as_service() {
            systemd::restart(failed).await?;
            files::mark_applied(failed)?;
            print::note(&format!("The {failed} runs with its previous settings"));
        } else if before.running.is_none() && !files::has_started(failed) {
            systemd::systemctl(&["disable", "--now", &failed.unit()]).await?;
        }
        Ok::<(), CliError>(())
    };
    if let Err(error) = undone.await {
        print::error(&error);
    }
    error
}

fn summary(services: &[Service]) -> String {
    let mut lines = Vec::new();
    for role in services.iter().map(|service| service.role) {
        let file = role.config();
        lines.push(format!("The {role} is ready; its settings are in {}", file.display()));
    }
    let creates = |service: &Service| service.role == Role::Server && !service.settings.has("join");
    if services.iter().any(creates) {
        lines.push(format!(
            "\nAs root on this machine:\n  skiff get nodes\n  skiff node add USER@HOST --server-role    # add a \
             machine\n  export KUBECONFIG={}    # for kubectl and Helm",
            skiff_commands::client::connect::INSTALLED_KUBECONFIG
        ));
    }
    lines.join("\n") + "\n"
}
