//! `skiff backup`: runs, lists and verifies backups. Servers access the repository; no volume data passes through the
//! CLI.

mod drill;
mod repository;
mod restore;
mod schedule;

use serde_json::json;
use skiff_backup::wire::{Catalog, Operation, Verification};
use skiff_engine::policy::backup::catalog::{Backup, Coverage};
use skiff_operations::data::{Session, by_id};

use crate::args::{BackupCommand, BackupsArgs, Connection, VersionFormat};
use crate::client::connect;
use crate::output::error::CliError;
use crate::output::progress::size;
use crate::output::table::Table;
use crate::output::{age, print};
use crate::verbs::operation;
pub(crate) use restore::{clone, print_report, time};

type Output = Option<VersionFormat>;

/// Runs a `skiff backup` subcommand.
pub(crate) async fn run(connection: &Connection, args: BackupsArgs) -> Result<(), CliError> {
    let cluster = &connect::connect(connection)?;
    let session = &operation::session(cluster);
    let output = args.output;
    match args.command {
        BackupCommand::Schedule(args) => schedule::run(session, &args, output).await,
        BackupCommand::Now { name } => now(session, name.as_deref(), output).await,
        BackupCommand::List { id, source } => {
            let repository = repository::of(session, &source).await?;
            let catalog =
                repository::first_call(&repository, &source.keys, Operation::List).await?;
            list(&catalog, id.as_deref(), output)
        }
        BackupCommand::Verify { quick, source } => {
            let repository = repository::of(session, &source).await?;
            let operation = Operation::Verify { read_data: !quick };
            let found = repository::first_call(&repository, &source.keys, operation).await?;
            report_verification(&found, output)
        }
        BackupCommand::Drill(args) => Box::pin(drill::run(cluster, &args, output)).await,
        BackupCommand::Restore(args) => Box::pin(restore::run(cluster, &args, output)).await,
    }
}

async fn now(session: &Session, name: Option<&str>, output: Output) -> Result<(), CliError> {
    let run = session.back_up(name).await?;
    match (output, &run.backup) {
        (Some(format), _) => print::document(format, &json!(run))?,
        (None, Some(backup)) => show(backup)?,
        (None, None) => {}
    }
    fail_on(&run.errors, "the run failed")
}

/// Prints the errors, and fails if there is one.
fn fail_on(errors: &[String], summary: &str) -> Result<(), CliError> {
    errors.iter().for_each(|error| print::error(&CliError::Failed(error.clone())));
    errors.is_empty().then_some(()).ok_or_else(|| CliError::Failed(summary.into()))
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
            if backup.cluster == catalog.cluster { "this" } else { &backup.cluster }.to_owned(),
            backup.verdict(),
            format!("{}/{}", backup.claims_that_are(Coverage::Saved).count(), backup.claims.len()),
            size(backup.snapshots().map(|data| data.bytes).fold(0, u64::saturating_add)),
            size(backup.snapshots().map(|data| data.added_bytes).fold(0, u64::saturating_add)),
        ]);
    }
    print::table(&table, "No backups found; take one with `skiff backup now`")
}

fn show(backup: &Backup) -> Result<(), CliError> {
    let namespaces = backup.namespaces.iter().cloned().collect::<Vec<_>>().join(", ");
    print::line(&format!(
        "Backup {} is {}. Namespaces: {namespaces}",
        backup.id,
        backup.verdict()
    ))?;
    let mut table = Table::new(&["CLAIM", "DATA", "SIZE", "ADDED", "PAUSE"]);
    for (name, claim) in &backup.claims {
        let figures = claim.data.as_ref().map_or(["-"; 3].map(str::to_owned), |data| {
            let unpaused = if data.hook { "hook" } else { "none" }.to_owned();
            [
                size(data.bytes),
                size(data.added_bytes),
                data.paused_millis.map_or(unpaused, |millis| format!("{millis}ms")),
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
    for omission in backup.omissions() {
        print::warning(&omission);
    }
    print::table(&table, "It has no claims")
}

fn report_verification(found: &Verification, output: Output) -> Result<(), CliError> {
    let damaged = found.damaged_backups.iter().map(|id| format!("backup {id} is damaged"));
    let errors: Vec<String> = found.problems.iter().cloned().chain(damaged).collect();
    let verdict = if errors.is_empty() { "No damage found" } else { "The repository is damaged" };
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
