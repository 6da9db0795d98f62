//! Merges an object's changes from the journal with its requests from the audit logs. Either may lack what the other
//! has, and nothing is left out or listed twice.

use std::time::Duration;

use serde_json::Value;
use skiff_api::Millis;
use skiff_engine::journal::{EditView, Verb};

use crate::json::{self, text};
use crate::output::table::Table;

/// How long after a change its request may have ended.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

struct Row<'a> {
    change: Option<&'a EditView>,
    /// Null if the audit logs have none.
    request: &'a Value,
}

fn time(text: &str) -> Millis {
    Millis::parse(text).unwrap_or_default()
}

/// Whether a request can have made a change. The audit log has no revisions, and lists no undo under its objects.
fn has_made(request: &Value, change: &EditView) -> bool {
    let action = match (text(request, "/verb"), text(request, "/subresource")) {
        ("delete" | "deletecollection", "") | (_, "eviction") => Verb::Delete,
        (_, part) if part != "status" && !text(request, "/changed").is_empty() => Verb::Update,
        (_, "") => Verb::Create,
        _ => return false,
    };
    let made = time(&change.time);
    action == change.action
        && !change.program.starts_with("skiff undo")
        && [text(request, "/user"), text(request, "/as")].contains(&&*change.user)
        && (made..=made.after(RESPONSE_MAX)).contains(&time(text(request, "/time")))
}

/// The table, oldest first, with the values below each row. `changes` are newest first, and `requests` oldest first.
pub(super) fn lines(changes: &[EditView], mut requests: &[Value]) -> Vec<String> {
    let alone = |request| Row { change: None, request };
    let mut rows = Vec::new();
    for change in changes {
        let own = requests.iter().rposition(|request| has_made(request, change));
        let next_second = time(&change.time).after(Duration::from_secs(1));
        let by_time =
            || requests.partition_point(|request| time(text(request, "/time")) < next_second);
        let (earlier, later) = requests.split_at(own.unwrap_or_else(by_time));
        let mut later = later.iter();
        let request = own.and_then(|_| later.next()).unwrap_or(&Value::Null);
        rows.extend(later.rev().map(alone));
        rows.push(Row { change: Some(change), request });
        requests = earlier;
    }
    rows.extend(requests.iter().rev().map(alone));
    rows.reverse();
    let mut table = Table::new(&["TIME", "REVISION", "COMMAND", "USER", "FROM", "VERB", "CHANGED"]);
    rows.iter().for_each(|row| table.row(row.cells()));
    let table = table.text(true);
    let mut table = table.lines().map(str::to_owned);
    let mut lines: Vec<_> = table.next().into_iter().collect();
    for (line, row) in table.zip(rows) {
        lines.push(line);
        let fields = row.change.iter().flat_map(|change| &change.fields);
        lines.extend(fields.map(|field| printable(&format!("  {field}"))));
    }
    lines
}

/// Clients control these strings, so control characters must not reach the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}

impl Row<'_> {
    fn cells(&self) -> Vec<String> {
        let text = |at| text(self.request, at);
        let mut user = match text("/as") {
            "" => text("/user").to_owned(),
            other => format!("{} as {other}", text("/user")),
        };
        let mut verb = format!("{} {}", text("/verb"), text("/subresource"));
        match (self.change, json::int(self.request, "/code")) {
            (Some(change), _) if self.request.is_null() => {
                user.clone_from(&change.user);
                change.action.word().clone_into(&mut verb);
            }
            (None, code @ 400..) => verb = format!("{} (unconfirmed: {code})", verb.trim_end()),
            _ => {}
        }
        let when = time(self.change.map_or(text("/time"), |edit| &edit.time)).rfc3339();
        let revision = self.change.map_or_else(|| "-".to_owned(), |edit| edit.revision.to_string());
        let program = self.change.map_or("-", |edit| &edit.program);
        let from = Some(text("/from")).filter(|from| !from.is_empty()).unwrap_or("-");
        [&when, &revision, program, &user, from, verb.trim_end(), text("/changed")]
            .map(printable)
            .into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_change_and_request_is_listed_once_and_in_order() {
        let at = |second: u64| format!("2026-01-01T00:00:{second}Z");
        let change = |(second, program, action)| {
            let object = json!({"kind": "Pod", "namespace": "d", "name": "p"});
            let view = json!({"revision": second, "time": at(second), "user": "ann", "program": program, "action": action, "object": object, "fields": []});
            serde_json::from_value(view).unwrap()
        };
        let request = |(second, verb, part, changed)| json!({"time": at(second), "user": "ann", "from": "ip", "verb": verb, "subresource": part, "changed": changed});
        let changes =
            [(40, "kubectl", "delete"), (21, "skiff undo", "update"), (20, "kubectl", "update")]
                .map(change);
        let requests =
            [(10, "create", "", ""), (21, "patch", "", "spec"), (30, "create", "exec", "")]
                .map(request);
        let shown = lines(&changes, &requests);
        let words = |line: &String| line.split_whitespace().skip(1).collect::<Vec<_>>().join(" ");
        let expected = [
            "- - ann ip create",
            "20 kubectl ann ip patch spec",
            "21 skiff undo ann - update",
            "- - ann ip create exec",
            "40 kubectl ann - delete",
        ];
        assert_eq!(shown[1..].iter().map(words).collect::<Vec<_>>(), expected);
    }
}
