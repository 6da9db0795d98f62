//! `skiff alert`: manages the targets to which the leader sends alerts. Never prints a target's URL.

use std::time::Duration;

use serde_json::json;
use skiff_api::alert::{Format, Target, TargetStatus};
use skiff_api::protocol;
use skiff_client::Request;

use crate::admin::cluster::post;
use crate::args::{AddAlertArgs, AlertCommand, AlertFormat, Connection};
use crate::client::connect;
use crate::json;
use crate::output::error::CliError;
use crate::output::table::Table;
use crate::output::{age, print};

/// The default of `--after` and `--every`.
const DELAY: Duration = Duration::from_secs(60);

/// Runs a `skiff alert` subcommand.
pub(crate) async fn run(connection: &Connection, command: AlertCommand) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    match command {
        AlertCommand::Add(args) => {
            let target = target(args)?;
            post(&cluster, protocol::ALERTS, &json!(target)).await?;
            let (name, format) = (&target.name, target.format.word());
            print::line(&format!(
                "alert target {name} added, with the format {format}; try it with `skiff alert test {name}`"
            ))
        }
        AlertCommand::List { output } => {
            let targets: Vec<TargetStatus> =
                cluster.client.json(Request::get(protocol::ALERTS)).await?;
            match output {
                Some(format) => print::document(format, &json!({"items": targets})),
                None => print::table(
                    &table(targets),
                    "No alert targets found; add one with `skiff alert add`",
                ),
            }
        }
        AlertCommand::Test { name } => {
            let outcome = post(&cluster, protocol::ALERT_TEST, &json!({"name": name})).await?;
            match json::text(&outcome, "/error") {
                "" => print::line(&format!("alert target {name} accepted the test message")),
                why => Err(CliError::Failed(format!(
                    "cannot deliver to the alert target {name}: {why}"
                ))),
            }
        }
        AlertCommand::Remove { name } => {
            post(&cluster, protocol::ALERT_REMOVE, &json!({"name": name})).await?;
            print::line(&format!("alert target {name} removed"))
        }
    }
}

fn target(args: AddAlertArgs) -> Result<Target, CliError> {
    let mut url = args.url;
    if url == "-" {
        url.clear();
        let read = std::io::stdin().read_line(&mut url);
        read.map_err(|error| CliError::process("cannot read the URL from standard input", error))?;
    }
    let url = url.trim().to_owned();
    let uri = url.parse::<http::Uri>().unwrap_or_default();
    let format = match (args.format, uri.host()) {
        (Some(AlertFormat::Slack), _) | (None, Some("hooks.slack.com")) => Format::Slack,
        (Some(AlertFormat::Ntfy), _) | (None, Some("ntfy.sh")) => Format::Ntfy,
        (Some(AlertFormat::Heartbeat), _) => Format::Heartbeat,
        (Some(AlertFormat::Json) | None, _) => Format::Json,
    };
    let delay = match (format == Format::Heartbeat, args.after, args.every) {
        (true, None, delay) | (false, delay, None) => delay.unwrap_or(DELAY),
        (true, Some(_), _) => {
            return Err(CliError::usage(
                "a heartbeat has no --after; set its interval with --every",
            ));
        }
        (false, _, Some(_)) => {
            return Err(CliError::usage("--every needs --format heartbeat; alerts are sent once"));
        }
    };
    let ca = args
        .ca_file
        .map(|path| std::fs::read_to_string(&path).map_err(CliError::file("read", &path)));
    Ok(Target {
        name: args.name,
        url,
        format,
        delay_seconds: delay.as_secs().try_into().unwrap_or(u32::MAX),
        logs: args.logs,
        ca: ca.transpose()?,
    })
}

fn table(targets: Vec<TargetStatus>) -> Table {
    let mut table =
        Table::new(&["NAME", "FORMAT", "HOST", "TIMING", "LOGS", "FIRING", "LAST ERROR"]);
    for target in targets {
        let when = if target.format == Format::Heartbeat { "every" } else { "after" };
        let delay = age::human(Duration::from_secs(target.delay_seconds.into()));
        table.row(vec![
            target.name,
            target.format.word().to_owned(),
            target.origin,
            format!("{when} {delay}"),
            target.logs.to_string(),
            target.firing.to_string(),
            target.error.unwrap_or_else(|| "<none>".to_owned()),
        ]);
    }
    table
}
