//! `skiff compose ps`, `logs` and `exec`: `skiff get pods`, `skiff logs` and `skiff exec` for the services of a project.

use std::io::{self, IsTerminal as _};

use clap::{Args, Command};
use skiff_api::Kind;
use skiff_operations::release::Stored;

use super::project::ProjectName;
use super::{marks, text};
use crate::args::{
    ComposeExecArgs, ComposeLogsArgs, LogsArgs, ProjectArgs, ServiceCommand, ServicesArgs,
};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::verbs;

pub(super) async fn ps(cluster: &Cluster, args: &ServicesArgs) -> Result<(), CliError> {
    let selector = selector(cluster, args).await?;
    verbs::get::run(cluster, &parse(&["pods", "--output=wide", &selector])?).await
}

pub(super) async fn logs(cluster: &Cluster, args: &ComposeLogsArgs) -> Result<(), CliError> {
    let selector = selector(cluster, &args.of).await?;
    let args = LogsArgs {
        follow: args.follow,
        tail: args.tail.or(Some(-1)),
        since: args.since,
        timestamps: args.timestamps,
        ..parse(&["--prefix", &selector])?
    };
    Box::pin(verbs::logs::run(cluster, &args)).await
}

pub(super) async fn exec(cluster: &Cluster, args: &ComposeExecArgs) -> Result<(), CliError> {
    let ((key, _), command) = service_and_command(cluster, &args.of).await?;
    if command.is_empty() {
        return Err(CliError::usage("specify a command after the service"));
    }
    if key.kind == Kind::CronJob {
        let name = &key.name;
        return Err(CliError::Usage(format!(
            "{name} runs only on its schedule; use `skiff compose run {name}`"
        )));
    }
    let streams = if wants_terminal(&args.of) {
        "-qit"
    } else {
        "-qi"
    };
    let to = parse(&[streams, &resource::display(key.kind, &key.name)])?;
    verbs::session::exec::run(cluster, &to, command).await
}

pub(super) fn wants_terminal(args: &ServiceCommand) -> bool {
    !args.no_tty && io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// The workload of the service that the first word names, and the other words.
pub(super) async fn service_and_command<'a>(
    cluster: &Cluster,
    args: &'a ServiceCommand,
) -> Result<(Stored, &'a [String]), CliError> {
    let (service, command) = args.words.split_at_checked(1).unwrap_or_default();
    let found = workloads(cluster, &args.project, service).await?.pop();
    let found = found.ok_or_else(|| CliError::usage("specify a service"))?;
    match command {
        [separator, command @ ..] if separator == "--" => Ok((found, command)),
        _ => Ok((found, command)),
    }
}

/// The arguments of another command, with its defaults.
pub(super) fn parse<T: Args>(words: &[&str]) -> Result<T, CliError> {
    let command = T::augment_args(Command::new("skiff").no_binary_name(true));
    let parsed = command
        .try_get_matches_from(words)
        .and_then(|found| T::from_arg_matches(&found));
    parsed.map_err(|error| CliError::Usage(error.to_string()))
}

/// The workloads of the named services, or of all.
pub(super) async fn workloads(
    cluster: &Cluster,
    project: &ProjectArgs,
    services: &[String],
) -> Result<Vec<Stored>, CliError> {
    let project = ProjectName::of(project)?;
    let mut found = marks::project(cluster, &project).workloads().await?;
    let asked = text::names(services);
    let exists = |name: &&String| found.iter().any(|(key, _)| *key.name == ***name);
    let unknown = asked.iter().find(|name| !exists(name));
    if found.is_empty() || unknown.is_some() {
        let what = unknown.map_or("services".to_owned(), |name| format!("service {name}"));
        return Err(CliError::Usage(format!(
            "project {} has no {what} in namespace {}",
            project.name, cluster.namespace
        )));
    }
    found.retain(|(key, _)| asked.is_empty() || asked.contains(&*key.name));
    Ok(found)
}

async fn selector(cluster: &Cluster, args: &ServicesArgs) -> Result<String, CliError> {
    let found = workloads(cluster, &args.project, &args.services).await?;
    let names = Vec::from_iter(found.iter().map(|(key, _)| &*key.name));
    Ok(format!("--selector=app in ({})", names.join(",")))
}
