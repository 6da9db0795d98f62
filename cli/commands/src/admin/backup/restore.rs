//! `skiff backup restore` and `skiff clone`: reads the flags, asks before pods are replaced, and prints the report.

use std::io::IsTerminal as _;

use serde_json::json;
use skiff_api::Millis;
use skiff_backup::wire::{Catalog, Operation};
use skiff_operations::Error;
use skiff_operations::data::DataFailure;
use skiff_operations::data::restore::clone::Request;
use skiff_operations::data::restore::{Options, Report, Scope};
use skiff_operations::release::{create_clone, restore};

use super::{Output, fail_on, repository};
use crate::args::{BackupRestoreArgs, CloneArgs, Connection, parse_duration};
use crate::client::connect::{self, Cluster};
use crate::output::error::CliError;
use crate::output::{age, print};
use crate::verbs::operation;

pub(super) async fn run(
    cluster: &Cluster,
    args: &BackupRestoreArgs,
    output: Output,
) -> Result<(), CliError> {
    let namespace = cluster.scope(false).unwrap_or_default();
    let scope = Scope::parse(args.what.as_deref(), args.new_name.as_deref(), namespace);
    let scope = &scope.map_err(Error::from)?;
    check_target(cluster, args, scope)?;
    let mut options = Options {
        at: parse_at(args.at.as_deref())?,
        id: args.id.clone(),
        overwrite: args.overwrite,
        restarts_pods: args.restart_pods,
        map_node: args.map_node.clone(),
        uses_tags: args.use_tags,
        dry_run: args.dry_run,
        timeout: args.timeout,
        accepted: args.accept.hazards.clone(),
        ..Options::default()
    };
    let repository = &repository::of(&operation::session(cluster), &args.source).await?;
    if args.source.keys.s3_from_env {
        repository::first_call::<Catalog>(repository, &args.source.keys, Operation::List).await?;
    }
    let report = match Box::pin(restore(repository, scope, &options)).await {
        Err(Error::Data(DataFailure::InUse(claim, pod))) if std::io::stdin().is_terminal() => {
            let question = format!(
                "{claim} is used by pod {pod}. Replace the data, and restart the pods that use it?"
            );
            if !print::confirm(&question, "nothing was restored")? {
                return Err(Error::Data(DataFailure::InUse(claim, pod)).into());
            }
            options.restarts_pods = true;
            Box::pin(restore(repository, scope, &options)).await?
        }
        report => report?,
    };
    print_report(&report, output)
}

/// Prints the result of a restore, and fails if it has errors.
pub(crate) fn print_report(report: &Report, output: Output) -> Result<(), CliError> {
    let advice = "the restore is incomplete; repair the causes, and run the same command again";
    print_with(report, output, advice)
}

fn print_with(report: &Report, output: Output, advice: &str) -> Result<(), CliError> {
    match output {
        Some(format) => print::document(format, &json!(report))?,
        None => report.lines().iter().try_for_each(|line| print::line(line))?,
    }
    for warning in &report.warnings {
        print::warning(warning);
    }
    fail_on(&report.errors, advice)
}

/// Refuses to overwrite anything outside the namespace of `--namespace`, unless `--as` names the target.
fn check_target(
    cluster: &Cluster,
    args: &BackupRestoreArgs,
    scope: &Scope,
) -> Result<(), CliError> {
    let namespace = &cluster.namespace;
    let is_limited = cluster.namespace_named && args.new_name.is_none();
    if args.overwrite && is_limited && !scope.stays_in(namespace) {
        return Err(CliError::Usage(format!(
            "this restore would overwrite objects outside namespace {namespace}; leave out --namespace, or name the target with --as"
        )));
    }
    Ok(())
}

/// Runs `skiff clone`.
pub(crate) async fn clone(connection: &Connection, args: &CloneArgs) -> Result<(), CliError> {
    let session = operation::session(&connect::connect(connection)?);
    let new = &args.new;
    let request = Request {
        original: args.original.clone(),
        new: new.clone(),
        at: parse_at(args.at.as_deref())?,
        schedule: args.schedule.clone(),
        ttl: args.ttl,
        allow_egress: args.allow_egress,
        is_published: args.publish,
        ..Request::default()
    };
    let remedy = format!("run `skiff delete namespace {new}`, and clone again");
    // Before this check, the namespace may be somebody else's.
    request.check(&session).await?;
    let report = tokio::select! {
        report = Box::pin(create_clone(&session, &request)) => report?,
        Ok(()) = crate::process::until_stopped() => {
            return Err(CliError::Failed(format!("the clone was interrupted; {remedy}")));
        }
    };
    let advice = format!("the clone is incomplete; repair the causes, {remedy}");
    print_with(&report, args.output, &advice)?;
    print::note(&format!(
        "Namespace {new} and its data will be deleted in {}",
        age::human(args.ttl)
    ));
    Ok(())
}

fn parse_at(text: Option<&str>) -> Result<Option<Millis>, CliError> {
    text.map(|text| time(text, age::now())).transpose()
}

/// Parses `--at`. A time needs an offset: a guessed time zone could select a backup from after the accident.
pub(crate) fn time(text: &str, now: Millis) -> Result<Millis, CliError> {
    if let Some(time) = Millis::parse(text) {
        return Ok(time);
    }
    let is_age = text.ends_with(char::is_alphabetic) && !text.starts_with('-');
    match parse_duration(text) {
        Ok(age) if is_age => Ok(now.before(age)),
        _ => Err(CliError::Usage(format!(
            "cannot read --at {text:?}; write 2026-03-01T14:00Z, 2026-03-01T15:00+01:00, or an age such as 2h"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ambiguous_time_is_refused() {
        let now = Millis::parse("2026-03-02T14:00:00Z").unwrap();
        for text in ["1d", "24h", "2026-03-01T14:00Z", "2026-03-01 15:00:00+01:00"] {
            assert_eq!(time(text, now).unwrap().rfc3339(), "2026-03-01T14:00:00Z");
        }
        for text in ["", "-1h", "20260301", "2026-03-01", "2026-03-01 14:00", "yesterday"] {
            assert!(time(text, now).is_err(), "{text}");
        }
    }
}
