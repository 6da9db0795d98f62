//! The logs of some workloads' pods, merged by time. Each rendering reads them again, so it follows rollouts.

use std::time::Duration;

use futures_util::future::join_all;
use maud::{Markup, html};
use serde_json::Value;
use skiff_api::{Key, Kind, Millis, Subresource, json};
use skiff_client::{Request, request::object_path};
use skiff_objects::Pod;

use super::application;
use crate::api::{Api, Fetched, container_names, now};
use crate::link::Link;
use crate::view::View;
use crate::widgets;

/// The most containers that are read, of the newest pods.
const CONTAINERS_MAX: usize = 12;
const LINES_SHOWN: usize = 500;
/// The longest line that is shown, in characters.
const LINE_MAX: usize = 2000;
/// The choices of how far back to read, in minutes.
const PERIODS: [(&str, &str); 5] = [
    ("", "Any time"),
    ("5", "Last 5 minutes"),
    ("60", "Last hour"),
    ("360", "Last 6 hours"),
    ("1440", "Last 24 hours"),
];

/// How much is read of each container.
#[derive(Clone, Copy)]
struct Limits {
    /// Only this many of its last lines.
    tail: Option<usize>,
    bytes: usize,
    /// An unreachable node must not hold up the other logs.
    timeout: Duration,
}

const PAGE: Limits =
    Limits { tail: Some(LINES_SHOWN), bytes: 2 << 20, timeout: Duration::from_secs(2) };
/// How many of the last lines a filter searches.
const FILTERED_LINES: usize = 5000;
const DOWNLOAD: Limits = Limits { tail: None, bytes: 16 << 20, timeout: Duration::from_secs(30) };

/// The times that the link selects, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Range {
    from: Option<Millis>,
    until: Option<Millis>,
}

impl Range {
    fn of(link: &Link, now: Millis) -> Self {
        // A browser leaves out the seconds if they are zero.
        let time = |name| {
            [":00Z", "Z"]
                .into_iter()
                .find_map(|end| Millis::parse(&format!("{}{end}", link.get(name))))
        };
        let minutes = link.get("last").parse::<u32>().ok();
        let recent =
            minutes.map(|minutes| now.before(Duration::from_secs(u64::from(minutes) * 60)));
        Self { from: time("from").or(recent), until: time("until") }
    }
}

struct Line {
    time: Millis,
    /// The index of its container.
    source: usize,
    text: String,
}

/// The lines of several containers.
#[derive(Default)]
struct Merged {
    /// `POD/CONTAINER`, of those that were read.
    sources: Vec<String>,
    lines: Vec<Line>,
    /// What is missing, for the user.
    notes: Vec<String>,
}

/// Removes colour sequences and control characters.
fn readable(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let first = parts.next();
    let rest = parts.map(|part| {
        part.split_once(|character: char| character.is_ascii_alphabetic())
            .map_or("", |(_, text)| text)
    });
    first
        .into_iter()
        .chain(rest)
        .flat_map(str::chars)
        .filter(|character| !character.is_control() || *character == '\t')
        .collect()
}

async fn read(
    api: &Api,
    pod: &Value,
    container: &str,
    from: Option<Millis>,
    limits: Limits,
) -> Option<Fetched<Vec<u8>>> {
    let request = Request::get(object_path(&json::key(Kind::Pod, pod), Some(Subresource::Log)))
        .accept("*/*")
        .query("container", container)
        .query("timestamps", "true")
        .query_opt("sinceTime", from.map(Millis::rfc3339))
        .query_opt("tailLines", limits.tail.map(|lines| lines.to_string()))
        .query("limitBytes", limits.bytes.to_string());
    let answer = tokio::time::timeout(limits.timeout, Box::pin(api.client.bytes(request))).await;
    answer.ok().map(|answer| answer.map(Vec::from))
}

impl Merged {
    async fn read(
        api: &Api,
        link: &Link,
        workloads: &[(Key, Value)],
        limits: Limits,
    ) -> Fetched<Self> {
        let range = Range::of(link, now());
        let pods = api.pods(workloads).await?;
        let mut containers = Vec::new();
        for pod in &pods {
            containers.extend(container_names(Pod::of(pod)).map(|name| (pod, name)));
        }
        let mut merged = Self::default();
        if range.from.zip(range.until).is_some_and(|(from, until)| until < from) {
            merged.notes.push("The range ends before it begins.".into());
        }
        if containers.len() > CONTAINERS_MAX {
            merged.notes.push(format!(
                "Only the {CONTAINERS_MAX} newest of {} containers were read.",
                containers.len()
            ));
            containers.truncate(CONTAINERS_MAX);
        }
        let reads: Vec<_> =
            containers.iter().map(|(pod, name)| read(api, pod, name, range.from, limits)).collect();
        let logs = join_all(reads).await;
        let filter = link.get("q").to_lowercase();
        for ((pod, container), log) in containers.into_iter().zip(logs) {
            let source = format!("{}/{container}", json::name(pod));
            match log {
                None => merged.notes.push(format!("{source}: its node does not answer.")),
                Some(Err(error)) => merged.notes.push(format!("{source}: {error}")),
                Some(Ok(bytes)) => merged.add(source, &bytes, range, &filter, limits),
            }
        }
        merged.lines.sort_by_key(|line| line.time);
        Ok(merged)
    }

    fn add(&mut self, name: String, log: &[u8], range: Range, filter: &str, limits: Limits) {
        let mut last = Millis::default();
        for (time, text) in
            String::from_utf8_lossy(log).lines().filter_map(|line| line.split_once(' '))
        {
            let Some(time) = Millis::parse(time) else {
                continue;
            };
            last = time;
            if range.until.is_none_or(|until| time <= until) && text.to_lowercase().contains(filter)
            {
                self.lines.push(Line { time, source: self.sources.len(), text: readable(text) });
            }
        }
        if log.len() >= limits.bytes && range.until.is_none_or(|until| last < until) {
            self.notes.push(format!(
                "{name}: too long; it was read until {}. Choose a later start.",
                last.rfc3339()
            ));
        }
        self.sources.push(name);
    }

    fn source(&self, line: &Line) -> &str {
        self.sources.get(line.source).map_or("", String::as_str)
    }
}

/// Shows the last lines, or the first ones if the link has a start.
pub(super) async fn render(view: View<'_>, workloads: &[(Key, Value)]) -> Fetched<Markup> {
    let link = view.link;
    let has_start = !link.get("from").is_empty();
    let tail = if has_start || !link.get("until").is_empty() {
        None
    } else if link.get("q").is_empty() {
        PAGE.tail
    } else {
        Some(FILTERED_LINES)
    };
    let merged = Merged::read(view.api, link, workloads, Limits { tail, ..PAGE }).await?;
    let skipped = if has_start { 0 } else { merged.lines.len().saturating_sub(LINES_SHOWN) };
    Ok(html! {
        div.actions.range {
            select data-parameter="last" aria-label="Period" { @for (minutes, label) in PERIODS { option value=(minutes) selected[link.get("last") == minutes] { (label) } } }
            @for (name, label) in [("from", "From"), ("until", "Until")] { label.muted { (label) " " input type="datetime-local" data-parameter=(name) value=(link.get(name)); } }
            (widgets::filter(link))
            button type="button" data-download { "Download" }
        }
        div.console.log.forward[has_start] data-key="log" tabindex="0" role="log" { div {
            @for line in merged.lines.iter().skip(skipped).take(LINES_SHOWN) {
                @let time = line.time.rfc3339();
                div data-key={ (line.time.0) " " (line.source) } {
                    span.f0 title=(time) { (time.get(11..19).unwrap_or(&time)) } " " span.{ "f" (line.source % 5 + 2) } { (merged.source(line)) } " "
                    (line.text.chars().take(LINE_MAX).collect::<String>())
                }
            }
        } }
        p.muted { "Times are in UTC. At most the " @if has_start { "first " } @else { "last " } (LINES_SHOWN) " lines are shown; a download has more." }
        @for note in &merged.notes { p.muted { (note) } }
    })
}

/// The text of a file with the logs that the page of an object or an application selects.
pub(crate) async fn download(api: &Api, link: &Link) -> Fetched<String> {
    let workloads = match link.key() {
        Some(key) => api.objects(&[key]).await?,
        None => {
            application::load(api, link).await?.map(|loaded| loaded.workloads).unwrap_or_default()
        }
    };
    let merged = Merged::read(api, link, &workloads, DOWNLOAD).await?;
    let notes = merged.notes.iter().map(|note| format!("# {note}\n"));
    let lines = merged.lines.iter().map(|line| {
        format!("{} {} {}\n", line.time.rfc3339_micro(), merged.source(line), line.text)
    });
    Ok(notes.chain(lines).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_selects_lines_and_a_cut_is_named() {
        let log = b"2026-01-01T10:00:00.5Z one\n2026-01-01T10:02:00Z \x1b[31mtwo\n2026-01-01T10:04:00Z three\n";
        let cases = [
            ("all, but too long", "", "one two three", 1),
            ("an end in minutes", "until=2026-01-01T10:02", "one two", 0),
            ("an end in seconds", "until=2026-01-01T10:01:59", "one", 0),
        ];
        for (name, query, expected, notes) in cases {
            let mut merged = Merged::default();
            let range = Range::of(&Link::parse(&format!("?{query}")), Millis(0));
            merged.add("p/c".into(), log, range, "", Limits { bytes: log.len(), ..PAGE });
            let texts =
                merged.lines.iter().map(|line| line.text.as_str()).collect::<Vec<_>>().join(" ");
            assert_eq!((&*texts, merged.notes.len()), (expected, notes), "{name}");
        }
    }
}
