//! The `skiff` binary: server, agent and CLI in one. Parses the arguments, runs one command, and turns its error into a
//! one-line message and an exit code. Without the feature `node`, it is only the CLI.

#[cfg(feature = "node")]
mod admin;
#[cfg(feature = "node")]
mod args;
#[cfg(feature = "node")]
mod daemon;
#[cfg(feature = "node")]
mod log;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
#[cfg(not(feature = "node"))]
use skiff_commands::args::Cli;
use skiff_commands::args::{absent, help, reorder};
use skiff_commands::output::{self, error::CliError};

#[cfg(feature = "node")]
use args::{Cli, Command};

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
    let line: Vec<_> = std::env::args_os().collect();
    #[cfg(feature = "node")]
    let line = args::config::expand(line)?;
    if !cfg!(feature = "node") {
        let expanded = help::expand(line.clone());
        if let Some(refusal) = absent::refusal(Cli::command(), &expanded) {
            return Err(CliError::Usage(refusal));
        }
    }
    Ok(line)
}

fn parse(line: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut definition = help::definition(Cli::command());
    if line.len() == 1 {
        // clap shows the help only if there is no argument, and counts an environment variable as one.
        definition = help::without_env(definition);
    }
    let line = reorder(&definition, help::expand(line))?;
    let matches = definition.try_get_matches_from(line)?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.connection.command_name = matches.subcommand_name().map(|name| format!("skiff {name}"));
    Ok(cli)
}

async fn run(cli: Cli) -> Result<(), CliError> {
    #[cfg(feature = "node")]
    match cli.command {
        Command::Machine(command) => daemon::run(*command).await,
        Command::Client(command) => admin::run(&cli.connection, *command).await,
    }
    #[cfg(not(feature = "node"))]
    skiff_commands::run(&cli.connection, cli.command, Cli::command).await
}
