//! `skiff backup drill`: clones the newest backup of a namespace, tests the clone and deletes it. The leader runs the same
//! command for a scheduled drill. It never deletes a namespace that is not marked as this drill's.

use std::io;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, json};
use skiff_client::{DeleteOptions, ListOptions, Patch, WriteOptions};
use skiff_engine::policy::backup::drill::{self, Check, Drill, Failure, Outcome, Settings};
use skiff_engine::policy::backup::{Damaged, NAMESPACE, clones};
use tokio::time::{Instant, sleep, timeout_at};

use super::restore::clone::{self, Purpose};
use super::{Output, schedule};
use crate::args::{CloneArgs, DrillArgs};
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::{age, print, table::Table};
use crate::verbs::{apply, session::exec};

/// The default of `--timeout`.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The delay before a failed check is repeated. A database without a readiness probe may still be recovering.
const RETRY: Duration = Duration::from_secs(5);
/// How long the clone of the previous drill may take to disappear.
const DELETION_MAX: Duration = Duration::from_secs(600);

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
        cluster
            .client
            .delete(&key, &DeleteOptions::default())
            .await?;
        return list(cluster, output).await;
    }
    let mut settings = with_flags(stored_settings(cluster, namespace).await?, args);
    if let Some(every) = args.every {
        cluster.get(Kind::Namespace, namespace).await?;
        settings.schedule = Some(
            schedule::find(cluster, settings.schedule.as_deref())
                .await?
                .name,
        );
        settings.every_seconds = every.as_secs();
        settings.since = age::now().rfc3339();
        let drill = Drill {
            settings,
            result: None,
        };
        schedule::merge(&cluster.client, &key, drill.data(), false).await?;
        return list(cluster, output).await;
    }
    // The names differ, so that a drill by hand leaves a running scheduled one alone.
    let prefix = if args.scheduled {
        "scheduled-drill"
    } else {
        "drill"
    };
    let name = format!("{:.63}", format!("{prefix}-{namespace}"));
    let clone = Cluster {
        client: cluster.client.clone(),
        namespace: name.trim_end_matches('-').to_owned(),
        namespace_named: true,
    };
    let outcome = tokio::select! {
        outcome = Box::pin(perform(&clone, namespace, &settings)) => outcome,
        () = input_closed(), if args.scheduled => return Err(CliError::Reported),
    };
    if stored_settings(cluster, namespace).await?.as_ref() == Some(&settings) {
        let drill = Drill {
            settings,
            result: Some(outcome.clone()),
        };
        let patch = Patch::Merge(json!({"data": drill.data()}));
        cluster
            .client
            .patch::<Value>(&key, None, &patch, &WriteOptions::default())
            .await?;
    }
    report(&outcome, output)
}

async fn stored_settings(cluster: &Cluster, namespace: &str) -> Result<Option<Settings>, CliError> {
    let config = cluster
        .client
        .get_opt::<Value>(&drill::key(namespace))
        .await?;
    config
        .map(|config| Ok(read(namespace, &config)?.settings))
        .transpose()
}

fn read(namespace: &str, config: &Value) -> Result<Drill, CliError> {
    Drill::read(config).map_err(|Damaged| {
        CliError::Failed(format!(
            "the settings of a drill are damaged; run `skiff backup drill {namespace} --remove`"
        ))
    })
}

fn with_flags(stored: Option<Settings>, args: &DrillArgs) -> Settings {
    let stored = stored.unwrap_or_else(|| Settings {
        timeout_seconds: TIMEOUT.as_secs(),
        ..Settings::default()
    });
    Settings {
        timeout_seconds: args
            .timeout
            .map_or(stored.timeout_seconds, |time| time.as_secs()),
        schedule: args.schedule.clone().or(stored.schedule),
        check: args.check.clone().or(stored.check),
        ..stored
    }
}

/// Uses a thread, because the runtime would wait for a blocking task when the process exits.
async fn input_closed() {
    let (sender, closed) = tokio::sync::oneshot::channel();
    std::thread::spawn(|| sender.send(io::copy(&mut io::stdin(), &mut io::sink())));
    drop(closed.await);
}

/// `clone` has the namespace to create.
async fn perform(clone: &Cluster, original: &str, settings: &Settings) -> Outcome {
    let mut backup = None;
    let failure = match restore(clone, original, settings).await {
        Err(error) => Some(Failure::Restore(error.to_string())),
        Ok(report) => {
            backup = Some(report.backup);
            report.warnings.iter().for_each(|text| print::warning(text));
            match report.errors.into_iter().next() {
                Some(error) => Some(Failure::Restore(error)),
                None => Box::pin(test(clone, &report.workloads, settings))
                    .await
                    .err(),
            }
        }
    };
    if let Err(error) = remove(clone, original).await {
        print::warning(&format!(
            "namespace {} stays until it expires: {error}",
            clone.namespace
        ));
    }
    Outcome {
        ended: age::now().rfc3339(),
        backup,
        failure,
    }
}

async fn restore(
    clone: &Cluster,
    original: &str,
    settings: &Settings,
) -> Result<super::restore::Report, CliError> {
    if let Some(previous) = remove(clone, original).await? {
        skiff_operations::objects::delete::until_gone(
            &clone.client,
            &previous,
            "",
            Some(Instant::now() + DELETION_MAX),
        )
        .await?;
    }
    let args = CloneArgs {
        original: original.to_owned(),
        new: clone.namespace.clone(),
        at: None,
        schedule: settings.schedule.clone(),
        ttl: drill::RUN_MAX,
        allow_egress: false,
        output: None,
    };
    Box::pin(clone::create(clone, &args, Purpose::Drill)).await
}

/// Starts to delete the drill's clone. Returns its key, if there is one.
async fn remove(clone: &Cluster, original: &str) -> Result<Option<Key>, CliError> {
    let key = Key::cluster(Kind::Namespace, &clone.namespace);
    let found: Value = clone.client.get_opt(&key).await?.unwrap_or_default();
    if json::at(&found, "/metadata/labels").get(clones::DRILL_OF) != Some(&json!(original)) {
        return Ok(None);
    }
    if json::text(&found, "/metadata/deletionTimestamp").is_empty() {
        clone.client.delete(&key, &DeleteOptions::default()).await?;
    }
    Ok(Some(key))
}

async fn test(clone: &Cluster, workloads: &[Key], settings: &Settings) -> Result<(), Failure> {
    let limit = Duration::from_secs(settings.timeout_seconds).min(drill::RUN_MAX);
    let Some(check) = &settings.check else {
        return ready(clone, workloads, limit).await;
    };
    let checked = repeat(clone, check, Instant::now() + limit).await;
    if checked.is_err() {
        // This prints why a pod does not start, before the evidence is deleted.
        drop(ready(clone, workloads, Duration::ZERO).await);
    }
    checked
}

async fn ready(clone: &Cluster, workloads: &[Key], limit: Duration) -> Result<(), Failure> {
    let waited = apply::follow(clone, workloads, limit).await;
    waited
        .inspect_err(print::error)
        .map_err(|_| Failure::NotReady)
}

/// Runs a check until it succeeds.
async fn repeat(clone: &Cluster, check: &Check, deadline: Instant) -> Result<(), Failure> {
    print::note(&format!("Running the check in {}", check.target));
    let mut failure = Failure::CheckTimedOut;
    while Instant::now() < deadline {
        let attempt = exec::to_stderr(clone, &check.target, &check.command);
        let began = Instant::now();
        failure = match timeout_at(deadline, Box::pin(attempt)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(CliError::Exited(code))) => Failure::CheckExited(code),
            Ok(Err(error)) => Failure::CheckNotRun(skiff_util::Chain(&error).to_string()),
            // A check that hangs has often failed before, while its pod was starting.
            Err(_) if began.elapsed() > RETRY => return Err(Failure::CheckTimedOut),
            Err(_) => break,
        };
        sleep(RETRY).await;
    }
    Err(failure)
}

fn report(outcome: &Outcome, output: Output) -> Result<(), CliError> {
    if let Some(format) = output {
        print::document(format, &json!(outcome))?;
    }
    match &outcome.failure {
        Some(failure) => Err(CliError::Failed(format!("the drill failed: {failure}"))),
        None if output.is_none() => print::line("The drill passed"),
        None => Ok(()),
    }
}

async fn list(cluster: &Cluster, output: Output) -> Result<(), CliError> {
    let mut table = Table::new(&["NAMESPACE", "EVERY", "LAST RUN", "RESULT"]);
    let mut items = Vec::new();
    for config in cluster
        .list(Kind::ConfigMap, Some(NAMESPACE), &ListOptions::default())
        .await?
    {
        let Some(namespace) = json::name(&config).strip_prefix(drill::PREFIX) else {
            continue;
        };
        let drill = read(namespace, &config)?;
        let last = drill.result.as_ref();
        table.row(vec![
            namespace.to_owned(),
            age::human(drill.every()),
            last.map_or("<none>".into(), |last| {
                format!("{} ago", age::since(&last.ended, age::now()))
            }),
            match last.map(|last| &last.failure) {
                None => "Pending".into(),
                Some(None) => "Passed".into(),
                Some(Some(failure)) => format!("Failed: {failure}"),
            },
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
