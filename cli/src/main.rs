//! The `skiff` binary: server, agent and CLI in one. Parses the arguments, runs one command, and turns its error into a
//! one-line message and an exit code. Without the feature `node`, it is only the CLI.

mod admin;
mod args;
mod client;
mod compose;
#[cfg(feature = "node")]
mod daemon;
#[cfg(feature = "node")]
mod log;
mod output;
mod process;
mod verbs;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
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

/// When an idle blocking thread ends. They take turns at periodic work, so with a longer time those of a burst all stay.
const IDLE_THREAD_MAX: std::time::Duration = std::time::Duration::from_millis(2500);

fn main() -> ExitCode {
    #[cfg(feature = "node")]
    skiff_util::systemd::inherit_sockets();
    let line = match command_line() {
        Ok(line) => line,
        Err(error) => {
            output::print::error(&error);
            return ExitCode::FAILURE;
        }
    };
    let cli = match parse(line) {
        Ok(cli) => cli,
        Err(error) => return output::print::usage(&error),
    };
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    #[cfg(feature = "node")]
    if matches!(&cli.command, Command::Machine(command) if daemon::needs_one_thread(command)) {
        builder = tokio::runtime::Builder::new_current_thread();
    }
    builder.thread_keep_alive(IDLE_THREAD_MAX);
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

/// The arguments, with those of a configuration file. In a client, fails for a command that it lacks.
fn command_line() -> Result<Vec<OsString>, CliError> {
    let line = Vec::from_iter(std::env::args_os());
    #[cfg(feature = "node")]
    let line = args::config::expand(line)?;
    if !cfg!(feature = "node") {
        let expanded = args::help::expand(line.clone());
        if let Some(refusal) = args::absent::refusal(Cli::command(), &expanded) {
            return Err(CliError::Usage(refusal));
        }
    }
    Ok(line)
}

fn parse(line: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut definition = args::help::definition();
    if line.len() == 1 {
        // clap shows the help only if there is no argument, and counts an environment variable as one.
        definition = args::help::without_env(definition);
    }
    let line = args::reorder(&definition, args::help::expand(line))?;
    let matches = definition.try_get_matches_from(line)?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.connection.command_name = matches
        .subcommand_name()
        .map(|name| format!("skiff {name}"));
    Ok(cli)
}

async fn run(cli: Cli) -> Result<(), CliError> {
    let connection = &cli.connection;
    match cli.command {
        #[cfg(feature = "node")]
        Command::Machine(command) => daemon::run(*command).await,
        Command::Deploy(args) => Box::pin(compose::deploy::run(connection, &args)).await,
        Command::Releases(args) => Box::pin(compose::releases::run(connection, &args)).await,
        Command::Rollback(args) => Box::pin(compose::rollback::run(connection, &args)).await,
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
        #[cfg(feature = "node")]
        Command::UpgradeStep(step) => admin::upgrade::step(step).await,
        Command::User(command) => admin::user::run(connection, command).await,
        #[cfg(feature = "node")]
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
        ApiCommand::Logs(args) => compose::meant::logs(cluster, args).await,
        ApiCommand::Exec(args) => compose::meant::exec(cluster, args).await,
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
        ApiCommand::Why(args) => compose::meant::why(cluster, args).await,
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
