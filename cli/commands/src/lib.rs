//! The commands of `skiff` that are clients of the API, with their arguments and their output. Never depends on the
//! server, the agent or an interface that only Linux has: the binary adds the commands that do.

pub mod admin;
pub mod args;
pub mod client;
mod compose;
pub mod output;
pub mod process;
pub mod verbs;

use skiff_api::json;

use args::{ApiCommand, Command, Connection};
use client::connect::Cluster;
use output::error::CliError;
use verbs::annotate::Field;
use verbs::drain::Mark;

/// Runs a command. `root` defines the binary's whole command line, for its completions and man pages.
///
/// # Errors
/// The command's failure. A command that needs the server's or the agent's code is refused.
pub async fn run(
    connection: &Connection,
    command: Command,
    root: fn() -> clap::Command,
) -> Result<(), CliError> {
    let in_project = || compose::meant::in_project(connection);
    match command {
        Command::Deploy(args) => Box::pin(compose::deploy::run(connection, &args)).await,
        Command::Releases(args) => Box::pin(compose::releases::run(connection, &args)).await,
        Command::Rollback(args) => Box::pin(compose::rollback::run(connection, &args)).await,
        Command::Env(args) => Box::pin(compose::env::run(connection, &args)).await,
        Command::Compose(command) => Box::pin(compose::run(connection, &command)).await,
        Command::Cluster(command) => admin::cluster::run(connection, command).await,
        Command::Status(args) => admin::status::run(connection, &args).await,
        Command::Alert(command) => admin::alert::run(connection, command).await,
        Command::Backup(args) => Box::pin(admin::backup::run(&in_project(), args)).await,
        Command::Clone(args) => Box::pin(admin::backup::clone(connection, &args)).await,
        Command::Gateway(command) => admin::gateway::run(connection, command).await,
        Command::Volume(command) => admin::volume::run(&in_project(), command).await,
        Command::Image(command) => admin::image::run(connection, command).await,
        Command::Node(command) => admin::node::run(connection, command).await,
        Command::Token(command) => admin::token::run(connection, command).await,
        Command::Upgrade(args) => admin::upgrade::run(connection, &args).await,
        Command::User(command) => admin::user::run(&in_project(), command).await,
        Command::Completion { shell } => admin::help_files::completion(root(), shell),
        Command::ManPages { directory } => admin::help_files::man_pages(root(), &directory),
        Command::Version(args) => verbs::version::run(connection, &args).await,
        Command::Api(command) => run_with_discovery(&in_project(), command).await,
    }
}

/// Runs a kubectl-style command. If a kind is unknown, runs discovery and retries. So it does if a bare name is a workload's.
async fn run_with_discovery(
    connection: &Connection,
    mut command: ApiCommand,
) -> Result<(), CliError> {
    let cluster = client::connect::connect(connection)?;
    let mut done = dispatch(connection, &cluster, &command).await;
    // Retrying is safe: every command resolves its kinds and names before it changes anything.
    if matches!(done, Err(CliError::UnknownKind(_)))
        && client::discover::fetch_kinds(&cluster).await?
    {
        done = dispatch(connection, &cluster, &command).await;
    }
    if let Err(error) = &done
        && Box::pin(compose::meant::name_workloads(&cluster, &mut command, error)).await
    {
        done = dispatch(connection, &cluster, &command).await;
    }
    done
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
        ApiCommand::Logs(args) => Box::pin(verbs::logs::run(cluster, args)).await,
        ApiCommand::Exec(args) => {
            Box::pin(verbs::session::exec::run(cluster, &args.to, &args.command)).await
        }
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
