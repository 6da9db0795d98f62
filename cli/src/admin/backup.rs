//! `skiff backup`: runs, lists and verifies backups. Servers access the repository; no volume data passes through the
//! CLI.

mod drill;
mod repository;
mod restore;
mod schedule;

use std::time::{Duration, Instant};

use serde_json::json;
use skiff_api::{json, protocol};
use skiff_backup::wire::{Catalog, Operation, Verification};
use skiff_client::ClientError;
use skiff_engine::policy::backup::Run;
use skiff_engine::policy::backup::catalog::{Backup, Coverage};

use crate::admin::cluster::post;
use crate::args::{BackupCommand, BackupRestoreArgs, BackupsArgs, Connection, VersionFormat};
use crate::client::connect::{self, Cluster};
use crate::output::error::CliError;
use crate::output::progress::Meter;
use crate::output::progress::size;
use crate::output::table::Table;
use crate::output::{age, print};
use repository::Repository;
pub(crate) use restore::clone::run as clone;

/// Interval at which `now` asks for the progress.
const POLL: Duration = Duration::from_millis(500);
/// How long `now` keeps asking while there is no leader.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

type Output = Option<VersionFormat>;

/// Runs a `skiff backup` subcommand.
pub(crate) async fn run(connection: &Connection, args: BackupsArgs) -> Result<(), CliError> {
    let (cluster, output) = (&connect::connect(connection)?, args.output);
    match args.command {
        BackupCommand::Schedule(args) => schedule::run(cluster, &args, output).await,
        BackupCommand::Now { name } => now(cluster, name.as_deref(), output).await,
        BackupCommand::List { id, source } => {
            let repository = Repository::of(cluster, &source).await?;
            list(
                &repository.first_call(&source.keys, Operation::List).await?,
                id.as_deref(),
                output,
            )
        }
        BackupCommand::Verify { quick, source } => {
            let repository = Repository::of(cluster, &source).await?;
            let operation = Operation::Verify { read_data: !quick };
            report_verification(
                &repository.first_call(&source.keys, operation).await?,
                output,
            )
        }
        BackupCommand::Drill(args) => Box::pin(drill::run(cluster, &args, output)).await,
        BackupCommand::Restore(args) => Box::pin(restore::run(cluster, &args, output)).await,
    }
}

/// Restores one claim from the newest backup of a schedule that has it.
pub(super) async fn restore_claim(
    cluster: &Cluster,
    schedule: &str,
    claim: &str,
    node: Option<String>,
) -> Result<(), CliError> {
    let mut args = BackupRestoreArgs {
        what: Some(format!("pvc/{claim}")),
        timeout: OUTAGE_MAX,
        node,
        takes_newest: true,
        ..BackupRestoreArgs::default()
    };
    args.source.schedule = Some(schedule.into());
    Box::pin(restore::run(cluster, &args, None)).await
}

async fn now(cluster: &Cluster, name: Option<&str>, output: Output) -> Result<(), CliError> {
    let name = schedule::find(cluster, name).await?.name;
    let status = post(cluster, protocol::BACKUP_NOW, &json!({"name": name})).await?;
    let run = follow(
        cluster,
        &name,
        json::int(&status, "/requested").unsigned_abs(),
    )
    .await?;
    match (output, &run.backup) {
        (Some(format), _) => print::document(format, &json!(run))?,
        (None, Some(backup)) => show(backup)?,
        (None, None) => {}
    }
    if run.removed_backups > 0 {
        print::note(&format!("Expired backups removed: {}", run.removed_backups));
    }
    run.warnings
        .iter()
        .for_each(|warning| print::warning(warning));
    for (pod, text) in run.hook_output.iter().filter(|(_, text)| !text.is_empty()) {
        print::note(&format!("The hook of pod {pod} wrote: {text}"));
    }
    fail_on(&run.errors, "the run failed")
}

/// Shows the progress of a schedule until a run has served the request with this number.
async fn follow(cluster: &Cluster, name: &str, request: u64) -> Result<Run, CliError> {
    let (mut shown, mut meter, mut answered) = (String::new(), Meter::new(None), Instant::now());
    loop {
        tokio::time::sleep(POLL).await;
        let view = match schedule::find(cluster, Some(name)).await {
            Err(CliError::Client(error))
                if is_temporary(&error) && answered.elapsed() < OUTAGE_MAX =>
            {
                continue;
            }
            view => view?,
        };
        answered = Instant::now();
        if view.status.requested < request {
            return Err(CliError::Failed(format!(
                "backup schedule {name} was replaced; run the command again"
            )));
        }
        if let Some(run) = view
            .status
            .last_run
            .filter(|_| view.status.served >= request)
        {
            return Ok(run);
        }
        if let Some(step) = view.step.filter(|step| *step != shown) {
            meter = Meter::new(None);
            print::note(&step);
            shown = step;
        }
        meter.report(&view.progress.unwrap_or_default());
    }
}

/// Whether the same request may succeed later.
fn is_temporary(error: &ClientError) -> bool {
    error
        .status()
        .is_none_or(|status| matches!(status.code, 409 | 429 | 500..))
}

/// Prints the errors, and fails if there is one.
fn fail_on(errors: &[String], summary: &str) -> Result<(), CliError> {
    errors
        .iter()
        .for_each(|error| print::error(&CliError::Failed(error.clone())));
    errors
        .is_empty()
        .then_some(())
        .ok_or_else(|| CliError::Failed(summary.into()))
}

fn by_id<'a>(catalog: &'a Catalog, id: &str) -> Result<&'a Backup, CliError> {
    let found = catalog.items.iter().find(|backup| backup.id == id);
    found.ok_or_else(|| {
        CliError::Failed(format!(
            "the repository has no backup {id:?}; see `skiff backup list`"
        ))
    })
}

fn list(catalog: &Catalog, id: Option<&str>, output: Output) -> Result<(), CliError> {
    match (id, output) {
        (Some(id), Some(format)) => return print::document(format, &json!(by_id(catalog, id)?)),
        (Some(id), None) => return show(by_id(catalog, id)?),
        (None, Some(format)) => return print::document(format, &json!(catalog)),
        (None, None) => {}
    }
    let mut table = Table::new(&[
        "ID", "FINISHED", "AGE", "SCHEDULE", "CLUSTER", "STATUS", "CLAIMS", "SIZE", "ADDED",
    ]);
    for backup in &catalog.items {
        table.row(vec![
            backup.id.clone(),
            backup.ended.clone(),
            age::since(&backup.time, age::now()),
            backup.schedule.clone(),
            if backup.cluster == catalog.cluster {
                "this"
            } else {
                &backup.cluster
            }
            .to_owned(),
            status_of(backup).to_owned(),
            format!(
                "{}/{}",
                backup.claims_that_are(Coverage::Saved).count(),
                backup.claims.len()
            ),
            size(
                backup
                    .snapshots()
                    .map(|data| data.bytes)
                    .fold(0, u64::saturating_add),
            ),
            size(
                backup
                    .snapshots()
                    .map(|data| data.added_bytes)
                    .fold(0, u64::saturating_add),
            ),
        ]);
    }
    print::table(&table, "No backups found; take one with `skiff backup now`")
}

fn status_of(backup: &Backup) -> &'static str {
    if backup.complete {
        "complete"
    } else {
        "partial"
    }
}

fn show(backup: &Backup) -> Result<(), CliError> {
    let namespaces = Vec::from_iter(backup.namespaces.iter().cloned()).join(", ");
    print::line(&format!(
        "Backup {} is {}. Namespaces: {namespaces}",
        backup.id,
        status_of(backup)
    ))?;
    let mut table = Table::new(&["CLAIM", "DATA", "SIZE", "ADDED", "PAUSE"]);
    for (name, claim) in &backup.claims {
        let figures = claim
            .data
            .as_ref()
            .map_or(["-"; 3].map(str::to_owned), |data| {
                let unpaused = if data.hook { "hook" } else { "none" }.to_owned();
                [
                    size(data.bytes),
                    size(data.added_bytes),
                    data.paused_millis
                        .map_or(unpaused, |millis| format!("{millis}ms")),
                ]
            });
        table.row(
            [name.clone(), format!("{:?}", claim.state).to_lowercase()]
                .into_iter()
                .chain(figures)
                .collect(),
        );
        for warning in claim.data.iter().flat_map(|data| &data.warnings) {
            print::warning(&format!("claim {name}: {warning}"));
        }
    }
    for name in backup.claims_that_are(Coverage::Unsupported) {
        print::warning(&format!(
            "the data of claim {name} is not backed up, because Skiff does not manage its volume; \
             back it up in another way, and annotate the claim with skiff.io/backup=false"
        ));
    }
    print::table(&table, "It has no claims")
}

fn report_verification(found: &Verification, output: Output) -> Result<(), CliError> {
    let damaged = found
        .damaged_backups
        .iter()
        .map(|id| format!("backup {id} is damaged"));
    let errors: Vec<String> = found.problems.iter().cloned().chain(damaged).collect();
    let verdict = if errors.is_empty() {
        "No damage found"
    } else {
        "The repository is damaged"
    };
    match output {
        Some(format) => print::document(format, &json!(found))?,
        None => print::line(&format!(
            "{verdict}. Backups: {}; data read: {}",
            found.backups,
            size(found.read_bytes)
        ))?,
    }
    fail_on(&errors, "the verification failed")
}
