//! `skiff backup drill`: runs a drill, or edits and lists the scheduled ones.

use serde_json::json;
use skiff_api::{Kind, json};
use skiff_client::{DeleteOptions, ListOptions};
use skiff_engine::policy::backup::NAMESPACE;
use skiff_engine::policy::backup::drill::{self, Drill, Outcome, Settings};
use skiff_objects::ConfigMap;
use skiff_operations::data::drill::{self as operation, Runner, read};

use super::Output;
use crate::args::DrillArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::{age, print, table::Table};
use crate::verbs::operation::session;

pub(super) async fn run(
    cluster: &Cluster,
    args: &DrillArgs,
    output: Output,
) -> Result<(), CliError> {
    let Some(namespace) = &args.original else {
        return list(cluster, output).await;
    };
    let key = drill::key(namespace);
    if args.remove {
        cluster.client.delete(&key, &DeleteOptions::default()).await?;
        return list(cluster, output).await;
    }
    let session = &session(cluster);
    let mut settings = with_flags(operation::settings(session, namespace).await?, args);
    let Some(every) = args.every else {
        let outcome = Box::pin(operation::run(session, namespace, settings, Runner::User)).await?;
        return report(&outcome, output);
    };
    cluster.get(Kind::Namespace, namespace).await?;
    settings.schedule = Some(session.schedule(settings.schedule.as_deref()).await?.name);
    settings.every_seconds = every.as_secs();
    settings.since = age::now().rfc3339();
    let drill = Drill { settings, result: None };
    session.merge(&key, drill.data(), false).await?;
    list(cluster, output).await
}

fn with_flags(stored: Settings, args: &DrillArgs) -> Settings {
    Settings {
        timeout_seconds: args.timeout.map_or(stored.timeout_seconds, |time| time.as_secs()),
        schedule: args.schedule.clone().or(stored.schedule),
        check: args.check.clone().or(stored.check),
        ..stored
    }
}

fn report(outcome: &Outcome, output: Output) -> Result<(), CliError> {
    if let Some(format) = output {
        print::document(format, &json!(outcome))?;
    }
    match &outcome.failure {
        Some(failure) => Err(CliError::Failed(format!("the drill failed: {failure}"))),
        None if output.is_some() => Ok(()),
        None if outcome.untested.is_empty() => print::line("The drill passed"),
        None => print::line(&format!("The drill passed, without {}", outcome.untested.join("; "))),
    }
}

async fn list(cluster: &Cluster, output: Output) -> Result<(), CliError> {
    let mut table = Table::new(&["NAMESPACE", "EVERY", "LAST RUN", "RESULT"]);
    let mut items = Vec::new();
    for config in cluster.list(Kind::ConfigMap, Some(NAMESPACE), &ListOptions::default()).await? {
        let Some(namespace) = json::name(&config).strip_prefix(drill::PREFIX) else {
            continue;
        };
        let drill = read(namespace, ConfigMap::of(&config))?;
        let last = drill.result.as_ref();
        table.row(vec![
            namespace.to_owned(),
            age::human(drill.every()),
            last.map_or("<none>".into(), |last| {
                format!("{} ago", age::since(&last.ended, age::now()))
            }),
            last.map_or_else(|| "Pending".to_owned(), Outcome::verdict),
        ]);
        items.push(json!({"namespace": namespace, "settings": drill.settings, "result": last}));
    }
    match output {
        Some(format) => print::document(format, &json!({"items": items})),
        None => print::table(
            &table,
            "No drills are scheduled; add one with `skiff backup drill NAMESPACE --every 7d`",
        ),
    }
}
