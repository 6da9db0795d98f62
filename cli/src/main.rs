//! The `skiff` binary: server, agent and CLI in one. Parses the arguments, runs one command, and turns its error into a
//! one-line message and an exit code.

mod admin;
mod args;
mod client;
mod compose;
mod daemon;
mod output;
mod process;
mod verbs;

use std::process::ExitCode;

use clap::FromArgMatches as _;
use skiff_api::json;

use args::{ApiCommand, Cli, Command, Connection};
use client::connect::Cluster;
use output::error::CliError;
use verbs::annotate::Field;
use verbs::drain::Mark;

/// Use mimalloc, because objects are often allocated on one thread and freed on another, which is slow with glibc's
/// allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    skiff_util::systemd::inherit_sockets();
    let line = match args::config::expand(std::env::args_os().collect()) {
        Ok(line) => line,
        Err(error) => {
            output::print::error(&error.into());
            return ExitCode::FAILURE;
        }
    };
    let cli = match parse(line) {
        Ok(cli) => cli,
        Err(error) => return output::print::usage(&error),
    };
    // The DNS server and the watchdog are mostly idle, so one thread is enough and saves memory.
    let mut builder = if matches!(
        cli.command,
        Command::BackupWorker | Command::Dns(_) | Command::Watchdog | Command::VolumeProcess { .. }
    ) {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    let runtime = builder.enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(Box::pin(run(cli))),
        Err(source) => Err(CliError::process("cannot start the async runtime", source)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::print::error(&error);
            ExitCode::from(error.exit_code())
        }
    }
}

fn parse(line: Vec<std::ffi::OsString>) -> Result<Cli, clap::Error> {
    let mut definition = args::help::definition();
    if line.len() == 1 {
        // clap shows the help only if there is no argument, and counts an environment variable as one.
        definition = args::config::without_env(definition);
    }
    let matches = definition.try_get_matches_from(args::help::expand(line))?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.connection.command_name = matches
        .subcommand_name()
        .map(|name| format!("skiff {name}"));
    Ok(cli)
}

async fn run(cli: Cli) -> Result<(), CliError> {
    let connection = &cli.connection;
    match cli.command {
        Command::Dev(args) => Box::pin(daemon::dev::run(args)).await,
        Command::BackupWorker => process::backup_worker(),
        Command::Doctor(args) => Box::pin(admin::install::doctor(&args)).await,
        Command::Install(command) => Box::pin(admin::install::run(command)).await,
        Command::Uninstall(args) => Box::pin(admin::install::uninstall::run(&args)).await,
        Command::Server(args) => Box::pin(daemon::server::run(args)).await,
        Command::Agent(args) => Box::pin(daemon::agent::run(args)).await,
        Command::Dns(args) => daemon::dns::run(args).await,
        Command::Watchdog => process::watchdog().await,
        Command::HaltPods => Box::pin(admin::install::uninstall::halt_pods()).await,
        Command::VolumeProcess { dir } => process::volume(&dir),
        Command::ResumeContainers {
            docker,
            millis,
            ids,
        } => process::resume(&docker, millis, ids).await,
        Command::Deploy(args) => Box::pin(compose::deploy::run(connection, &args)).await,
        Command::Compose(command) => Box::pin(compose::run(connection, &command)).await,
        Command::Cluster(command) => admin::cluster::run(connection, command).await,
        Command::Status(args) => admin::status::run(connection, &args).await,
        Command::Alert(command) => admin::alert::run(connection, command).await,
        Command::Backup(args) => Box::pin(admin::backup::run(connection, args)).await,
        Command::Clone(args) => Box::pin(admin::backup::clone(connection, &args)).await,
        Command::Gateway(command) => admin::gateway::run(connection, command).await,
        Command::Volume(command) => admin::volume::run(connection, command).await,
        Command::Image(command) => admin::image::run(connection, command).await,
        Command::Node(command) => admin::node::run(connection, command).await,
        Command::Token(command) => admin::token::run(connection, command).await,
        Command::Upgrade(args) => admin::upgrade::run(connection, &args).await,
        Command::UpgradeStep(step) => admin::upgrade::step(step).await,
        Command::User(command) => admin::user::run(connection, command).await,
        Command::Sim(args) => daemon::sim::run(args).await,
        Command::Completion { shell } => admin::help_files::completion(shell),
        Command::ManPages { directory } => admin::help_files::man_pages(&directory),
        Command::Version(args) => verbs::version::run(connection, &args).await,
        Command::Ask(command) => run_with_discovery(connection, command).await,
    }
}

/// Runs a kubectl-style command. If a kind is unknown, runs discovery and retries once.
async fn run_with_discovery(connection: &Connection, command: ApiCommand) -> Result<(), CliError> {
    let cluster = client::connect::connect(connection)?;
    match dispatch(connection, &cluster, &command).await {
        // Retrying is safe: every command resolves its kinds before it changes anything.
        Err(CliError::UnknownKind(_)) if client::discover::fetch_kinds(&cluster).await? => {
            dispatch(connection, &cluster, &command).await
        }
        done => done,
    }
}

async fn dispatch(
    connection: &Connection,
    cluster: &Cluster,
    command: &ApiCommand,
) -> Result<(), CliError> {
    match command {
        ApiCommand::Apply(args) => verbs::apply::run(cluster, args).await,
        ApiCommand::Create(args) => verbs::create::create(cluster, args).await,
        ApiCommand::Replace(args) => verbs::create::replace(cluster, args).await,
        ApiCommand::Get(args) => verbs::get::run(cluster, args).await,
        ApiCommand::Explain(args) => verbs::explain::run(cluster, args).await,
        ApiCommand::Describe(args) => verbs::describe::run(cluster, args).await,
        ApiCommand::Logs(args) => verbs::logs::run(cluster, args).await,
        ApiCommand::Exec(args) => verbs::session::exec::run(cluster, &args.to, &args.command).await,
        ApiCommand::Attach(args) => verbs::session::exec::run(cluster, args, &[]).await,
        ApiCommand::Cp(args) => verbs::session::copy::run(cluster, args).await,
        ApiCommand::PortForward(args) => verbs::session::forward::run(cluster, args).await,
        ApiCommand::Debug(args) => verbs::session::debug::run(cluster, args).await,
        ApiCommand::Scale(args) => verbs::scale::run(cluster, args).await,
        ApiCommand::Autoscale(args) => verbs::autoscale::run(cluster, args).await,
        ApiCommand::Top(args) => verbs::top::run(cluster, args).await,
        ApiCommand::Expose(args) => verbs::expose::run(cluster, args).await,
        ApiCommand::Set(args) => verbs::set_image::run(cluster, args).await,
        ApiCommand::Rollout(args) => verbs::rollout::run(cluster, args).await,
        ApiCommand::Delete(args) => verbs::delete::run(cluster, args).await,
        ApiCommand::Cordon(args) => verbs::drain::cordon(cluster, args, Mark::Cordon).await,
        ApiCommand::Uncordon(args) => verbs::drain::cordon(cluster, args, Mark::Uncordon).await,
        ApiCommand::Drain(args) => verbs::drain::drain(cluster, args).await,
        ApiCommand::Events(args) => verbs::events::run(cluster, args).await,
        ApiCommand::History(args) => verbs::history::run(cluster, args).await,
        ApiCommand::Why(args) => verbs::why::run(cluster, args).await,
        ApiCommand::Plan(args) => verbs::plan::run(cluster, args).await,
        ApiCommand::Undo(args) => verbs::undo::run(cluster, args).await,
        ApiCommand::Ui(args) => verbs::ui::run(connection, cluster, args).await,
        ApiCommand::Wait(args) => verbs::wait::run(cluster, args).await,
        ApiCommand::Label(args) => verbs::annotate::run(cluster, args, Field::Labels).await,
        ApiCommand::Annotate(args) => verbs::annotate::run(cluster, args, Field::Annotations).await,
        ApiCommand::Edit(args) => verbs::edit::run(cluster, args).await,
        ApiCommand::Patch(args) => verbs::patch::run(cluster, args).await,
    }
}
