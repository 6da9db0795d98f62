//! `skiff history`: recent commands and the changes to an object, from the journal, and the requests for an object, from
//! the servers' audit logs.

mod erase;
mod list;

use serde_json::{Value, json};
use skiff_api::{Key, Millis, protocol};
use skiff_client::Request;
use skiff_client::request::about;
use skiff_engine::journal::{CommandView, EditView};

use crate::args::{HistoryArgs, Moment};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::Table;

/// How many commands the table shows.
const COMMANDS_SHOWN: usize = 30;

#[derive(serde::Deserialize)]
struct Items<T> {
    items: Vec<T>,
}

/// A moment on the server's clock.
pub(super) async fn server_time(cluster: &Cluster, moment: Moment) -> Result<Millis, CliError> {
    let clock: Value = cluster.client.json(Request::get(protocol::JOURNAL_TIME)).await?;
    let now = Millis::parse(json::text(&clock, "/time")).unwrap_or_default();
    match moment.time(now) {
        time if time <= now => Ok(time),
        _ => Err(CliError::Usage(format!(
            "that time is in the future; the server's time is {}",
            now.rfc3339()
        ))),
    }
}

/// The object that is given as TYPE/NAME or TYPE NAME.
pub(super) fn object_key(cluster: &Cluster, words: &[String]) -> Result<Key, CliError> {
    let target = resource::parse_slashed(&words.join("/"))?;
    Ok(cluster.key(target.kind, &target.names.concat()))
}

/// A connection that reads the past.
pub(super) async fn as_of(cluster: &Cluster, moment: Moment) -> Result<Cluster, CliError> {
    let time = server_time(cluster, moment).await?;
    Ok(Cluster {
        client: cluster.client.with_query("at", time.rfc3339_micro()),
        namespace: cluster.namespace.clone(),
        ..*cluster
    })
}

/// Prints commands or changes, oldest first.
pub(crate) async fn run(cluster: &Cluster, args: &HistoryArgs) -> Result<(), CliError> {
    if args.object.is_empty() {
        return commands(cluster, args).await;
    }
    let key = object_key(cluster, &args.object)?;
    if let Some(revision) = args.erase {
        return erase::run(cluster, &key, revision, args).await;
    }
    let request =
        about(protocol::JOURNAL_CHANGES, &key).query("showSecrets", args.show_secrets.to_string());
    let changes: Vec<EditView> = match cluster.client.json(request).await {
        Ok(Items { items }) => items,
        // The audit log needs no leader.
        Err(error) if args.output.is_none() && error.is(skiff_api::Reason::ServiceUnavailable) => {
            print::warning(
                "the journal is unavailable; this list lacks undos, revisions and values",
            );
            Vec::new()
        }
        Err(error) => return Err(error.into()),
    };
    if let Some(format) = args.output {
        return print::document(format, &json!({"items": changes}));
    }
    let audit: Value = cluster.client.json(about(protocol::HISTORY, &key)).await?;
    for server in json::texts(&audit, "/silentServers") {
        print::warning(&format!(
            "server {server} is unreachable; its audit records are missing from this list"
        ));
    }
    let requests = json::items(&audit, "/items");
    if changes.is_empty() && requests.is_empty() {
        print::note(&format!("No changes to {key} by a client found"));
        return Ok(());
    }
    list::lines(&changes, requests).iter().try_for_each(|line| print::line(line))
}

async fn commands(cluster: &Cluster, args: &HistoryArgs) -> Result<(), CliError> {
    let request = Request::get(protocol::JOURNAL_COMMANDS)
        .query_opt("namespace", cluster.namespace_named.then_some(&cluster.namespace));
    let Items::<CommandView> { items } = cluster.client.json(request).await?;
    if let Some(format) = args.output {
        return print::document(format, &json!({"items": items}));
    }
    let mut table = Table::new(&["ID", "TIME", "USER", "COMMAND", "OBJECTS"]);
    for command in items.into_iter().take(COMMANDS_SHOWN).rev() {
        let undoes = command.undoes.map(|id| format!(" {id}")).unwrap_or_default();
        let program =
            format!("{}{undoes}{}", command.program, if command.undone { " (undone)" } else { "" });
        let mut objects: Vec<_> = command.objects.iter().take(2).map(ToString::to_string).collect();
        let more = command.objects.len() + command.more_objects - objects.len();
        if more > 0 {
            objects.push(format!("{more} more"));
        }
        table.row(vec![
            command.id.to_string(),
            command.time,
            command.user,
            program,
            objects.join(", "),
        ]);
    }
    print::table(&table, "The journal has no command that you may see")
}
