//! The `skiff` binary: server, agent and CLI in one. Parses the arguments, runs one command, and turns its error into a
//! one-line message and an exit code.

mod age;
mod agent;
mod annotate;
mod apply;
mod args;
mod autoscale;
mod cluster;
mod compose;
mod connect;
mod create;
mod delete;
mod describe;
mod dev;
mod discover;
mod dns;
mod drain;
mod edit;
mod error;
mod events;
mod explain;
mod expose;
mod gateway;
mod get;
mod history;
mod image;
mod input;
mod logs;
mod merge;
mod node;
mod patch;
mod print;
mod process;
mod progress;
mod ranges;
mod resource;
mod rollout;
mod scale;
mod server;
mod session;
mod set_image;
mod sim;
mod table;
mod token;
mod top;
mod user;
mod version;
mod volume;
mod wait;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use skiff_api::json;

use args::{ApiCommand, Cli, Command, Connection};
use connect::Cluster;
use error::CliError;

/// Objects are often allocated on one thread and freed on another, which is slow with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return print::usage(&error),
    };
    // The DNS server and the watchdog are mostly idle, so one thread is enough and saves memory.
    let mut builder = if matches!(cli.command, Command::Dns(_) | Command::Watchdog) {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    let runtime = builder.enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(Box::pin(run(cli))),
        Err(source) => Err(CliError::Runtime(source)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print::error(&error);
            ExitCode::from(error.exit_code())
        }
    }
}

async fn run(cli: Cli) -> Result<(), CliError> {
    let connection = &cli.connection;
    match cli.command {
        Command::Dev(args) => Box::pin(dev::run(args)).await,
        Command::Server(args) => Box::pin(server::run(args)).await,
        Command::Agent(args) => Box::pin(agent::run(args)).await,
        Command::Dns(args) => dns::run(args).await,
        Command::Watchdog => process::watchdog().await,
        Command::Compose(command) => compose::run(connection, &command).await,
        Command::Cluster(command) => cluster::run(connection, command).await,
        Command::Gateway(command) => gateway::run(connection, command).await,
        Command::Volume(command) => volume::run(connection, command).await,
        Command::Image(command) => image::run(connection, command).await,
        Command::Node(command) => node::run(connection, command).await,
        Command::Token(command) => token::run(connection, command).await,
        Command::User(command) => user::run(connection, command).await,
        Command::Sim(args) => sim::run(args).await,
        Command::Completion { shell } => complete(shell),
        Command::Version(args) => version::run(connection, &args).await,
        Command::Ask(command) => run_with_discovery(connection, command).await,
    }
}

/// Runs a kubectl-style command. If a kind is unknown, runs discovery and retries once.
async fn run_with_discovery(connection: &Connection, command: ApiCommand) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    match dispatch(&cluster, &command).await {
        // Retrying is safe: every command resolves its kinds before it changes anything.
        Err(CliError::UnknownKind(_)) if discover::fetch_kinds(&cluster).await? => {
            dispatch(&cluster, &command).await
        }
        done => done,
    }
}

async fn dispatch(cluster: &Cluster, command: &ApiCommand) -> Result<(), CliError> {
    match command {
        ApiCommand::Apply(args) => apply::run(cluster, args).await,
        ApiCommand::Create(args) => create::create(cluster, args).await,
        ApiCommand::Replace(args) => create::replace(cluster, args).await,
        ApiCommand::Get(args) => get::run(cluster, args).await,
        ApiCommand::Explain(args) => explain::run(cluster, args).await,
        ApiCommand::Describe(args) => describe::run(cluster, args).await,
        ApiCommand::Logs(args) => logs::run(cluster, args).await,
        ApiCommand::Exec(args) => session::exec::run(cluster, &args.to, &args.command).await,
        ApiCommand::Attach(args) => session::exec::run(cluster, args, &[]).await,
        ApiCommand::Cp(args) => session::copy::run(cluster, args).await,
        ApiCommand::PortForward(args) => session::forward::run(cluster, args).await,
        ApiCommand::Debug(args) => session::debug::run(cluster, args).await,
        ApiCommand::Scale(args) => scale::run(cluster, args).await,
        ApiCommand::Autoscale(args) => autoscale::run(cluster, args).await,
        ApiCommand::Top(args) => top::run(cluster, args).await,
        ApiCommand::Expose(args) => expose::run(cluster, args).await,
        ApiCommand::Set(args) => set_image::run(cluster, args).await,
        ApiCommand::Rollout(args) => rollout::run(cluster, args).await,
        ApiCommand::Delete(args) => delete::run(cluster, args).await,
        ApiCommand::Cordon(args) => drain::cordon(cluster, args, drain::Mark::Cordon).await,
        ApiCommand::Uncordon(args) => drain::cordon(cluster, args, drain::Mark::Uncordon).await,
        ApiCommand::Drain(args) => drain::drain(cluster, args).await,
        ApiCommand::Events(args) => events::run(cluster, args).await,
        ApiCommand::History(args) => history::run(cluster, args).await,
        ApiCommand::Wait(args) => wait::run(cluster, args).await,
        ApiCommand::Label(args) => annotate::run(cluster, args, annotate::Field::Labels).await,
        ApiCommand::Annotate(args) => {
            annotate::run(cluster, args, annotate::Field::Annotations).await
        }
        ApiCommand::Edit(args) => edit::run(cluster, args).await,
        ApiCommand::Patch(args) => patch::run(cluster, args).await,
    }
}

fn complete(shell: clap_complete::Shell) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "skiff", &mut script);
    print::bytes(&script)
}
