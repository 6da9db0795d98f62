//! `skiff compose ps` and `logs`: `skiff get pods` and `skiff logs` for the services of a project.

use clap::{Args, Command};
use skiff_api::Kind;

use super::project::ProjectName;
use super::{marks, text};
use crate::args::{ComposeLogsArgs, LogsArgs, ServicesArgs};
use crate::client::connect::Cluster;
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

/// The arguments of another command, with its defaults.
fn parse<T: Args>(words: &[&str]) -> Result<T, CliError> {
    let command = T::augment_args(Command::new("skiff").no_binary_name(true));
    let parsed = command
        .try_get_matches_from(words)
        .and_then(|found| T::from_arg_matches(&found));
    parsed.map_err(|error| CliError::Usage(error.to_string()))
}

async fn selector(cluster: &Cluster, args: &ServicesArgs) -> Result<String, CliError> {
    let project = ProjectName::of(&args.project)?;
    let mut running = Vec::new();
    for kind in [Kind::Deployment, Kind::Pod] {
        let found = marks::project(cluster, &project).of_kind(kind).await?;
        running.extend(
            found
                .iter()
                .map(|object| crate::json::name(object).to_owned()),
        );
    }
    let asked = Vec::from_iter(args.services.iter().map(|name| text::name(name)));
    let unknown = asked.iter().find(|name| !running.contains(name));
    if running.is_empty() || unknown.is_some() {
        let what = unknown.map_or("services".to_owned(), |name| format!("service {name}"));
        return Err(CliError::Usage(format!(
            "project {} has no {what} in namespace {}",
            project.name, cluster.namespace
        )));
    }
    let names = if asked.is_empty() { running } else { asked };
    Ok(format!("--selector=app in ({})", names.join(",")))
}
