//! `skiff backup schedule`: edits a schedule's ConfigMap and Secret. A repository or a password is stored only after a
//! server has opened the one with the other.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use skiff_backup::wire::{Access, Operation, ScheduleView};
use skiff_client::DeleteOptions;
use skiff_engine::policy::backup as policy;
use skiff_objects::ConfigMap;
use skiff_operations::data::{Repository, Session};

use super::Output;
use super::repository;
use crate::args::ScheduleArgs;
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print};

const CREATE: &str =
    "create one with `skiff backup schedule NAME --to LOCATION --password-file FILE`";

pub(super) async fn run(
    session: &Session,
    args: &ScheduleArgs,
    output: Output,
) -> Result<(), CliError> {
    let settings = settings(args);
    let is_change =
        !settings.is_empty() || args.keys.password_file.is_some() || args.keys.s3_from_env;
    let views = match (args.name.as_deref(), is_change, args.remove) {
        (None, false, false) => session.schedules().await?,
        (None, ..) => {
            return Err(CliError::usage(
                "name the schedule, as in `skiff backup schedule daily …`",
            ));
        }
        (_, true, true) => return Err(CliError::usage("--remove takes no other settings")),
        (Some(name), false, true) => return remove(session, name, output).await,
        (Some(name), ..) => {
            if is_change {
                change(session, name, args, settings.into()).await?;
            }
            vec![session.schedule(Some(name)).await?]
        }
    };
    match output {
        Some(format) => print::document(format, &json!({"items": views})),
        None => print::table(&table(&views), &format!("No backup schedules found; {CREATE}")),
    }
}

/// The flags as a merge patch of the ConfigMap's data.
fn settings(args: &ScheduleArgs) -> Map<String, Value> {
    let count = |count: Option<u32>| count.map(|count| count.to_string());
    let given = [
        ("to", args.to.as_ref().map(|to| to.trim().trim_end_matches('/').to_owned())),
        ("every", args.every.clone()),
        ("cron", args.cron.clone()),
        ("time-zone", args.time_zone.clone()),
        ("namespaces", args.namespaces.clone()),
        ("max-pause", args.max_pause.clone()),
        ("max-hook-time", args.max_hook_time.clone()),
        ("on-hook-failure", args.on_hook_failure.clone()),
        ("keep-last", count(args.keep_last)),
        ("keep-hourly", count(args.keep_hourly)),
        ("keep-daily", count(args.keep_daily)),
        ("keep-weekly", count(args.keep_weekly)),
        ("keep-monthly", count(args.keep_monthly)),
        ("keep-yearly", count(args.keep_yearly)),
        ("images", (args.images || args.no_images).then(|| args.images.to_string())),
        ("suspend", args.suspend.then(|| "true".to_owned())),
    ];
    let removed =
        [("every", args.cron.is_some()), ("cron", args.every.is_some()), ("suspend", args.resume)];
    let removed =
        removed.into_iter().filter(|(_, is)| *is).map(|(key, _)| (key.to_owned(), Value::Null));
    given
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?.into())))
        .chain(removed)
        .collect()
}

async fn change(
    session: &Session,
    name: &str,
    args: &ScheduleArgs,
    mut settings: Value,
) -> Result<(), CliError> {
    let key = policy::schedule_key(name);
    let is_new = session.client.get_opt::<Value>(&key).await?.is_none();
    if args.to.is_none() && is_new {
        return Err(CliError::Usage(format!("backup schedule {name:?} not found; {CREATE}")));
    }
    if is_new && let Some(settings) = settings.as_object_mut() {
        // A namespace's hooks must neither hold up nor fail a run.
        settings.entry("max-hook-time").or_insert_with(|| "10m".into());
        settings.entry("on-hook-failure").or_insert_with(|| "pause".into());
    }
    let checked = session.merge(&key, settings.clone(), true).await?;
    if args.to.is_some() || args.keys.password_file.is_some() || args.keys.s3_from_env {
        let access = Access {
            repository: ConfigMap::of(&checked)
                .data()
                .text("to")
                .trim()
                .trim_end_matches('/')
                .to_owned(),
            password: match repository::given_password(&args.keys)? {
                Some(given) => given,
                None => session.password(name).await?,
            },
        };
        let secret = json!({"password": STANDARD.encode(&access.password)});
        let repository = Repository { session: session.clone(), access, schedule: None };
        repository::first_call::<()>(&repository, &args.keys, Operation::Prepare).await?;
        session.merge(&policy::password_key(name), secret, false).await?;
        print::note(
            "Keep the password outside the cluster too. No backup can be restored without it.",
        );
    }
    session.merge(&key, settings, false).await?;
    Ok(())
}

async fn remove(session: &Session, name: &str, output: Output) -> Result<(), CliError> {
    let view = session.schedule(Some(name)).await?;
    session.client.delete(&policy::schedule_key(name), &DeleteOptions::default()).await?;
    match output {
        Some(format) => print::document(format, &json!({"items": [view]})),
        None => print::line(&format!(
            "backup schedule {name} removed; its backups stay in {}, and their password in the Secret kube-system/{}",
            view.status.repository,
            policy::password_key(name).name
        )),
    }
}

fn table(views: &[ScheduleView]) -> Table {
    let mut table = Table::new(&[
        "NAME",
        "REPOSITORY",
        "WHEN",
        "NAMESPACES",
        "KEEP",
        "LAST COMPLETE",
        "STATUS",
    ]);
    for view in views {
        let setting = |key: &str| view.settings.get(key).map_or("", |text| text.trim());
        let rules = view.settings.iter().filter(|(_, count)| *count != "0");
        let keep: Vec<_> = rules
            .filter_map(|(key, count)| Some(format!("{}={count}", key.strip_prefix("keep-")?)))
            .collect();
        let error = view.status.last_run.as_ref().and_then(|run| run.errors.first());
        table.row(vec![
            view.name.clone(),
            setting("to").to_owned(),
            non_empty_or(
                setting("cron"),
                &format!("every {}", non_empty_or(setting("every"), "24h")),
            )
            .to_owned(),
            non_empty_or(setting("namespaces"), "<all>").replace('\n', ","),
            non_empty_or(&keep.join(","), "<all>").to_owned(),
            view.status
                .last_complete
                .as_ref()
                .map_or("<none>".to_owned(), |at| format!("{} ago", age::since(at, age::now()))),
            match (&view.step, error, &view.next_run) {
                (Some(step), ..) => step.clone(),
                (None, Some(error), _) => format!("Failed: {error}"),
                (None, None, Some(next)) => format!("Next at {next}"),
                (None, None, None) => "Suspended".to_owned(),
            },
        ]);
    }
    table
}
