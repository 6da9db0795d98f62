//! `skiff backup schedule`: edits a schedule's ConfigMap and Secret. A repository or a password is stored only after a
//! server has opened the one with the other.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use skiff_api::{Key, json, protocol};
use skiff_backup::wire::{Access, Operation, ScheduleView};
use skiff_client::{Client, DeleteOptions, Patch, Request, WriteOptions};
use skiff_engine::policy::backup as policy;

use super::Output;
use super::repository::{self, Repository};
use crate::args::{ScheduleArgs, parse_duration};
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print};

const CREATE: &str =
    "create one with `skiff backup schedule NAME --to LOCATION --password-file FILE`";

pub(super) async fn run(
    cluster: &Cluster,
    args: &ScheduleArgs,
    output: Output,
) -> Result<(), CliError> {
    let settings = settings(args);
    let is_change =
        !settings.is_empty() || args.keys.password_file.is_some() || args.keys.s3_from_env;
    let views = match (args.name.as_deref(), is_change, args.remove) {
        (None, false, false) => all(cluster).await?,
        (None, ..) => {
            return Err(CliError::usage(
                "name the schedule, as in `skiff backup schedule daily …`",
            ));
        }
        (_, true, true) => return Err(CliError::usage("--remove takes no other settings")),
        (Some(name), false, true) => return remove(cluster, name, output).await,
        (Some(name), ..) => {
            if is_change {
                change(&cluster.client, name, args, settings.into()).await?;
            }
            vec![find(cluster, Some(name)).await?]
        }
    };
    match output {
        Some(format) => print::document(format, &json!({"items": views})),
        None => print::table(
            &table(&views),
            &format!("No backup schedules found; {CREATE}"),
        ),
    }
}

async fn all(cluster: &Cluster) -> Result<Vec<ScheduleView>, CliError> {
    Ok(cluster
        .client
        .json(Request::get(protocol::BACKUP_SCHEDULES))
        .await?)
}

/// The schedule with this name, or the only one.
pub(super) async fn find(cluster: &Cluster, name: Option<&str>) -> Result<ScheduleView, CliError> {
    let mut views = all(cluster).await?;
    views.retain(|view| name.is_none_or(|name| view.name == name));
    let names = Vec::from_iter(views.iter().map(|view| view.name.as_str())).join(", ");
    Err(CliError::Failed(match (views.pop(), name) {
        (Some(view), _) if views.is_empty() => return Ok(view),
        (Some(_), _) => format!("there are several backup schedules; name one of {names}"),
        (None, Some(name)) => {
            format!("backup schedule {name:?} not found; see `skiff backup schedule`")
        }
        (None, None) => {
            format!("there is no backup schedule; {CREATE}, or read a repository with --from")
        }
    }))
}

/// The flags as a merge patch of the ConfigMap's data.
fn settings(args: &ScheduleArgs) -> Map<String, Value> {
    let count = |count: Option<u32>| count.map(|count| count.to_string());
    // Only the CLI has a unit for days.
    let in_hours = |text: String| match parse_duration(&text) {
        Ok(every) if text.ends_with('d') && !text.starts_with('-') => {
            format!("{}h", every.as_secs() / 3600)
        }
        Ok(_) | Err(_) => text,
    };
    let given = [
        (
            "to",
            args.to
                .as_ref()
                .map(|to| to.trim().trim_end_matches('/').to_owned()),
        ),
        ("every", args.every.clone().map(in_hours)),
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
        ("images", args.images.then(|| "true".to_owned())),
        ("suspend", args.suspend.then(|| "true".to_owned())),
    ];
    let removed = [
        ("every", args.cron.is_some()),
        ("cron", args.every.is_some()),
        ("images", args.no_images),
        ("suspend", args.resume),
    ];
    let removed = removed
        .into_iter()
        .filter(|(_, is)| *is)
        .map(|(key, _)| (key.to_owned(), Value::Null));
    given
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?.into())))
        .chain(removed)
        .collect()
}

/// Merges `data` into a ConfigMap or Secret, which is created if necessary.
pub(super) async fn merge(
    client: &Client,
    key: &Key,
    mut data: Value,
    dry_run: bool,
) -> Result<Value, CliError> {
    let options = WriteOptions {
        dry_run,
        ..WriteOptions::default()
    };
    match client
        .patch(key, None, &Patch::Merge(json!({"data": data})), &options)
        .await
    {
        Err(error) if error.is_not_found() => {
            if let Some(data) = data.as_object_mut() {
                data.retain(|_, value| !value.is_null());
            }
            let object = json!({"metadata": {"name": key.name}, "data": data});
            Ok(client
                .create(key.kind, Some(&key.namespace), &object, &options)
                .await?)
        }
        patched => Ok(patched?),
    }
}

/// Adds the settings that keep a namespace's hooks from holding up or failing a run. An older server refuses them.
async fn with_hook_limits(client: &Client, key: &Key, settings: Value) -> Result<Value, CliError> {
    let mut limited = settings.as_object().cloned().unwrap_or_default();
    limited
        .entry("max-hook-time")
        .or_insert_with(|| "10m".into());
    limited
        .entry("on-hook-failure")
        .or_insert_with(|| "pause".into());
    match merge(client, key, limited.clone().into(), true).await {
        Err(CliError::Client(error)) if error.is(skiff_api::Reason::Invalid) => Ok(settings),
        checked => checked.map(|_| limited.into()),
    }
}

async fn change(
    client: &Client,
    name: &str,
    args: &ScheduleArgs,
    mut settings: Value,
) -> Result<(), CliError> {
    let key = policy::schedule_key(name);
    let is_new = client.get_opt::<Value>(&key).await?.is_none();
    if args.to.is_none() && is_new {
        return Err(CliError::Usage(format!(
            "backup schedule {name:?} not found; {CREATE}"
        )));
    }
    if is_new {
        settings = with_hook_limits(client, &key, settings).await?;
    }
    let checked = merge(client, &key, settings.clone(), true).await?;
    if args.to.is_some() || args.keys.password_file.is_some() || args.keys.s3_from_env {
        let access = Access {
            repository: json::text(&checked, "/data/to")
                .trim()
                .trim_end_matches('/')
                .to_owned(),
            password: repository::password(client, &args.keys, name).await?,
        };
        let secret = json!({"password": STANDARD.encode(&access.password)});
        let repository = Repository {
            client,
            access,
            schedule: None,
        };
        repository
            .first_call::<()>(&args.keys, Operation::Prepare)
            .await?;
        merge(client, &policy::password_key(name), secret, false).await?;
        print::note(
            "Keep the password outside the cluster too. No backup can be restored without it.",
        );
    }
    merge(client, &key, settings, false).await.map(drop)
}

async fn remove(cluster: &Cluster, name: &str, output: Output) -> Result<(), CliError> {
    let view = find(cluster, Some(name)).await?;
    cluster
        .client
        .delete(&policy::schedule_key(name), &DeleteOptions::default())
        .await?;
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
        let keep =
            Vec::from_iter(rules.filter_map(|(key, count)| {
                Some(format!("{}={count}", key.strip_prefix("keep-")?))
            }));
        let error = view
            .status
            .last_run
            .as_ref()
            .and_then(|run| run.errors.first());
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
                .map_or("<none>".to_owned(), |at| {
                    format!("{} ago", age::since(at, age::now()))
                }),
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
