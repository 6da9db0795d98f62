//! `skiff history`: recent commands and the changes to an object, from the journal, and the requests for an object, from
//! the servers' audit logs.

use serde_json::{Value, json};
use skiff_api::{Key, Millis, protocol};
use skiff_client::request::about;
use skiff_client::{ClientError, Request};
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

fn is_unknown_route(error: &ClientError) -> bool {
    error.status().is_some_and(|status| {
        status.code == 404
            && status
                .message
                .contains("could not find the requested resource")
    })
}

/// Explains the response of a server that does not have a route yet.
pub(super) fn needs_upgrade(error: ClientError) -> CliError {
    match is_unknown_route(&error) {
        true => CliError::usage("the server is too old for this command; upgrade it"),
        false => error.into(),
    }
}

/// A connection that reads the past. Asking for the server's clock also proves that it will not ignore the time.
pub(super) async fn as_of(cluster: &Cluster, moment: Moment) -> Result<Cluster, CliError> {
    let clock: Value = cluster
        .client
        .json(Request::get(protocol::JOURNAL_TIME))
        .await
        .map_err(needs_upgrade)?;
    let now = Millis::parse(json::text(&clock, "/time")).unwrap_or_default();
    let time = match moment {
        Moment::Ago(duration) => now.before(duration).max(Millis(0)),
        Moment::At(time) if time <= now => time,
        Moment::At(_) => {
            return Err(CliError::Usage(format!(
                "--at is in the future; the server's time is {}",
                now.rfc3339()
            )));
        }
    };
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
    let target = resource::parse_slashed(&args.object.join("/"))?;
    let key = cluster.key(target.kind, &target.names.concat());
    let request =
        about(protocol::JOURNAL_CHANGES, &key).query("showSecrets", args.show_secrets.to_string());
    let changes: Vec<EditView> = match cluster.client.json(request).await {
        Ok(Items { items }) => items,
        // The audit log needs neither a leader nor a recent server.
        Err(error)
            if args.output.is_none()
                && (is_unknown_route(&error)
                    || error.is(skiff_api::Reason::ServiceUnavailable)) =>
        {
            Vec::new()
        }
        Err(error) => return Err(needs_upgrade(error)),
    };
    if let Some(format) = args.output {
        return print::document(format, &json!({"items": changes}));
    }
    requests(cluster, &key).await?;
    for change in changes.iter().rev() {
        print::line(&format!(
            "\nRevision {}, {}: {}d by {} with {}",
            change.revision,
            change.time,
            change.action.word(),
            change.user,
            change.program
        ))?;
        change
            .fields
            .iter()
            .try_for_each(|field| print::line(&format!("  {field}")))?;
    }
    Ok(())
}

async fn commands(cluster: &Cluster, args: &HistoryArgs) -> Result<(), CliError> {
    let request = Request::get(protocol::JOURNAL_COMMANDS).query_opt(
        "namespace",
        cluster.namespace_named.then_some(&cluster.namespace),
    );
    let Items::<CommandView> { items } =
        cluster.client.json(request).await.map_err(needs_upgrade)?;
    if let Some(format) = args.output {
        return print::document(format, &json!({"items": items}));
    }
    let mut table = Table::new(&["ID", "TIME", "USER", "COMMAND", "OBJECTS"]);
    for one in items.into_iter().take(COMMANDS_SHOWN).rev() {
        let undoes = one.undoes.map(|id| format!(" {id}")).unwrap_or_default();
        let program = format!(
            "{}{undoes}{}",
            one.program,
            if one.undone { " (undone)" } else { "" }
        );
        let mut objects = Vec::from_iter(one.objects.iter().take(2).map(ToString::to_string));
        let more = one.objects.len() + one.more_objects - objects.len();
        objects.extend((more > 0).then(|| format!("{more} more")));
        table.row(vec![
            one.id.to_string(),
            one.time,
            one.user,
            program,
            objects.join(", "),
        ]);
    }
    print::table(&table, "The journal has no command that you may see")
}

async fn requests(cluster: &Cluster, key: &Key) -> Result<(), CliError> {
    let request = about(protocol::HISTORY, key);
    let history: Value = cluster.client.json(request).await?;
    for server in json::texts(&history, "/silentServers") {
        print::warning(&format!(
            "server {server} is unreachable; its audit records are missing from this list"
        ));
    }
    let mut table = Table::new(&["TIME", "USER", "FROM", "VERB", "CHANGED"]);
    for change in json::items(&history, "/items") {
        table.row(row(change));
    }
    let if_empty = format!("No changes to {key} by a client found in the audit log");
    print::table(&table, &if_empty)
}

fn row(change: &Value) -> Vec<String> {
    // Clients control these strings, so replace control characters before they reach the terminal.
    let text = |at| json::text(change, at).replace(char::is_control, "?");
    let user = match &*text("/as") {
        "" => text("/user"),
        other => format!("{} as {other}", text("/user")),
    };
    let mut verb = format!("{} {}", text("/verb"), text("/subresource"))
        .trim_end()
        .to_owned();
    if let code @ 400.. = json::int(change, "/code") {
        verb = format!("{verb} (unconfirmed: {code})");
    }
    let time = Millis::parse(&text("/time")).unwrap_or_default().rfc3339();
    vec![time, user, text("/from"), verb, text("/changed")]
}
