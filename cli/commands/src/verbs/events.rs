//! `skiff events`, and fetching one object's events for `describe`.

use serde_json::Value;
use skiff_api::{Key, Kind, Millis};
use skiff_client::{ClientError, Event, ListOptions, Watcher};

use crate::args::EventsArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::table::Table;
use crate::output::{age, print};

/// Runs `skiff events`.
pub(crate) async fn run(cluster: &Cluster, args: &EventsArgs) -> Result<(), CliError> {
    let mut options = ListOptions::default();
    if let Some(about) = &args.about {
        let target = resource::parse_slashed(about)?;
        let kind = target.kind.info().name;
        let name = target.names.concat();
        options =
            ListOptions::field(format!("involvedObject.kind={kind},involvedObject.name={name}"));
    }
    let scope = cluster.scope(args.all_namespaces);
    let list = cluster.client.list::<Value>(Kind::Event, scope, &options).await?;
    let mut events = wanted(list.items, &args.types);
    events.sort_by_key(last_seen);
    let mut widths = Vec::new();
    if events.is_empty() && !args.watch {
        match scope {
            None => print::note("No events found."),
            Some(namespace) => print::note(&format!("No events found in {namespace} namespace.")),
        }
        return Ok(());
    }
    print::text(&table(&events, args.all_namespaces).text_at_least(true, &mut widths))?;
    if !args.watch {
        return Ok(());
    }
    let mut watcher = cluster.watch(Kind::Event, scope, options).from_revision(list.revision);
    loop {
        let more = match next_event(&mut watcher).await {
            Event::Applied(event) => vec![event],
            Event::Restarted(events) => events,
            Event::Deleted(_) => Vec::new(),
        };
        let rows = table(&wanted(more, &args.types), args.all_namespaces);
        print::text(&rows.text_at_least(false, &mut widths))?;
    }
}

/// The next watch event. Errors are printed as warnings and retried.
pub(crate) async fn next_event(watcher: &mut Watcher) -> Event {
    loop {
        match watcher.next().await {
            Ok(event) => return event,
            Err(error) => print::warning(&format!("{}; retrying", CliError::from(error).line())),
        }
    }
}

fn wanted(mut events: Vec<Value>, types: &[String]) -> Vec<Value> {
    events.retain(|event| {
        let kind = skiff_objects::Event::of(event).type_();
        types.is_empty() || types.iter().any(|wanted| wanted.eq_ignore_ascii_case(kind))
    });
    events
}

fn table(events: &[Value], with_namespace: bool) -> Table {
    let headings = ["NAMESPACE", "LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"];
    let skipped = usize::from(!with_namespace);
    let mut table = Table::new(headings.get(skipped..).unwrap_or_default());
    let now = age::now();
    for event in events {
        let event = skiff_objects::Event::of(event);
        let involved = |field| json::text(event.involved_object(), field);
        let object = format!("{}/{}", involved("/kind"), involved("/name"));
        let cells = [
            json::namespace(event).to_owned(),
            seen(event, now),
            event.type_().to_owned(),
            event.reason().to_owned(),
            object,
            event.message().trim().replace('\n', " "),
        ];
        table.row(cells.into_iter().skip(skipped).collect());
    }
    table
}

/// The events of one object, oldest first.
pub(crate) async fn about(
    cluster: &Cluster,
    key: &Key,
    uid: &str,
) -> Result<Vec<Value>, ClientError> {
    let (kind, name) = (key.kind.info().name, &key.name);
    let mut selector = format!("involvedObject.kind={kind},involvedObject.name={name}");
    if !uid.is_empty() && key.kind != Kind::Node {
        selector.push_str(&format!(",involvedObject.uid={uid}"));
    }
    let scope = Some(&*key.namespace).filter(|namespace| !namespace.is_empty());
    let options = ListOptions::field(selector);
    let mut events = cluster.list(Kind::Event, scope, &options).await?;
    events.sort_by_key(last_seen);
    Ok(events)
}

/// Formats an event's age, as in `3m` or `3m (x5 over 10m)`.
pub(crate) fn seen(event: &skiff_objects::Event, now: Millis) -> String {
    let last = age::since(last_text(event), now);
    let count = event.count().max(event.series().count());
    let first = event.first_timestamp_text();
    if count > 1 && !first.is_empty() {
        format!("{last} (x{count} over {})", age::since(first, now))
    } else {
        last
    }
}

fn last_seen(event: &Value) -> Millis {
    Millis::parse(last_text(event)).unwrap_or_default()
}

fn last_text(event: &Value) -> &str {
    ["/series/lastObservedTime", "/lastTimestamp", "/eventTime", "/metadata/creationTimestamp"]
        .iter()
        .map(|pointer| json::text(event, pointer))
        .find(|text| !text.is_empty())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn repeated_events_say_how_often() {
        let now = Millis::parse("2026-11-23T01:10:00Z").unwrap();
        let once = json!({"lastTimestamp": "2026-11-23T01:09:00Z", "count": 1});
        let often = json!({"lastTimestamp": "2026-11-23T01:09:00Z", "count": 5,
            "firstTimestamp": "2026-11-23T01:00:00Z"});
        let new_form = json!({"eventTime": "2026-11-23T01:09:50.000000Z", "lastTimestamp": null});
        assert_eq!(seen(skiff_objects::Event::of(&once), now), "60s");
        assert_eq!(seen(skiff_objects::Event::of(&often), now), "60s (x5 over 10m)");
        assert_eq!(seen(skiff_objects::Event::of(&new_form), now), "10s");
    }
}
