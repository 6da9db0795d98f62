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

use args::{Ask, Cli, Command, Connection};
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
        Command::Compose(verb) => compose::run(connection, &verb).await,
        Command::Cluster(verb) => cluster::run(connection, verb).await,
        Command::Gateway(verb) => gateway::run(connection, verb).await,
        Command::Volume(verb) => volume::run(connection, verb).await,
        Command::Image(verb) => image::run(connection, verb).await,
        Command::Node(verb) => node::run(connection, verb).await,
        Command::Token(verb) => token::run(connection, verb).await,
        Command::User(verb) => user::run(connection, verb).await,
        Command::Sim(args) => sim::run(args).await,
        Command::Completion { shell } => complete(shell),
        Command::Version(args) => version::run(connection, &args).await,
        Command::Ask(verb) => ask(connection, verb).await,
    }
}

/// Runs a kubectl-style command. If a kind is unknown, runs discovery and retries once.
async fn ask(connection: &Connection, verb: Ask) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    match answer(&cluster, &verb).await {
        // Retrying is safe: every command resolves its kinds before it changes anything.
        Err(CliError::UnknownKind(_)) if discover::ask(&cluster).await? => {
            answer(&cluster, &verb).await
        }
        done => done,
    }
}

async fn answer(cluster: &Cluster, verb: &Ask) -> Result<(), CliError> {
    match verb {
        Ask::Apply(args) => apply::run(cluster, args).await,
        Ask::Create(args) => create::create(cluster, args).await,
        Ask::Replace(args) => create::replace(cluster, args).await,
        Ask::Get(args) => get::run(cluster, args).await,
        Ask::Explain(args) => explain::run(cluster, args).await,
        Ask::Describe(args) => describe::run(cluster, args).await,
        Ask::Logs(args) => logs::run(cluster, args).await,
        Ask::Exec(args) => session::exec::run(cluster, &args.to, &args.command).await,
        Ask::Attach(args) => session::exec::run(cluster, args, &[]).await,
        Ask::Cp(args) => session::copy::run(cluster, args).await,
        Ask::PortForward(args) => session::forward::run(cluster, args).await,
        Ask::Debug(args) => session::debug::run(cluster, args).await,
        Ask::Scale(args) => scale::run(cluster, args).await,
        Ask::Autoscale(args) => autoscale::run(cluster, args).await,
        Ask::Top(args) => top::run(cluster, args).await,
        Ask::Expose(args) => expose::run(cluster, args).await,
        Ask::Set(args) => set_image::run(cluster, args).await,
        Ask::Rollout(args) => rollout::run(cluster, args).await,
        Ask::Delete(args) => delete::run(cluster, args).await,
        Ask::Cordon(args) => drain::cordon(cluster, args, drain::Mark::Cordon).await,
        Ask::Uncordon(args) => drain::cordon(cluster, args, drain::Mark::Uncordon).await,
        Ask::Drain(args) => drain::drain(cluster, args).await,
        Ask::Events(args) => events::run(cluster, args).await,
        Ask::History(args) => history::run(cluster, args).await,
        Ask::Wait(args) => wait::run(cluster, args).await,
        Ask::Label(args) => annotate::run(cluster, args, annotate::Field::Labels).await,
        Ask::Annotate(args) => annotate::run(cluster, args, annotate::Field::Annotations).await,
        Ask::Edit(args) => edit::run(cluster, args).await,
        Ask::Patch(args) => patch::run(cluster, args).await,
    }
}

fn complete(shell: clap_complete::Shell) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "skiff", &mut script);
    print::bytes(&script)
}
