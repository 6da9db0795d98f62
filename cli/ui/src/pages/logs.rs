//! The logs of some workloads' pods, merged by time. Each rendering reads them again, so it follows rollouts.

use std::time::Duration;

use futures_util::future::join_all;
use maud::{Markup, html};
use serde_json::Value;
use skiff_api::{Key, Kind, Millis, json};
use skiff_client::Request;
use skiff_objects::{AnyObject as _, Pod, Workload};
use skiff_operations::objects::logs::{self, Period, Subject};
use skiff_operations::objects::pods::selector;

use super::application;
use crate::api::{Api, Fetched, container_names, now};
use crate::link::Link;
use crate::view::View;
use crate::widgets;

/// The most runs of containers that are read.
const RUNS_MAX: usize = 24;
const LINES_SHOWN: usize = 500;
/// The longest line that is shown, in characters.
const LINE_MAX: usize = 2000;
/// The choices of how far back to read, in minutes.
const PERIODS: [(&str, &str); 6] = [
    ("", "Current pods"),
    ("5", "Last 5 minutes"),
    ("60", "Last hour"),
    ("360", "Last 6 hours"),
    ("1440", "Last 24 hours"),
    ("10080", "Last week"),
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
fn period(link: &Link, now: Millis) -> Period {
    // A browser leaves out the seconds if they are zero.
    let time = |name| {
        [":00Z", "Z"].into_iter().find_map(|end| Millis::parse(&format!("{}{end}", link.get(name))))
    };
    let minutes = link.get("last").parse::<u32>().ok();
    let recent = minutes.map(|minutes| now.before(Duration::from_secs(u64::from(minutes) * 60)));
    Period { from: time("from").or(recent), until: time("until") }
}

/// One run of a container.
struct Run {
    pod_created: Millis,
    /// `POD/CONTAINER`.
    name: String,
    request: Request,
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
    run: &Run,
    from: Option<Millis>,
    limits: Limits,
) -> Option<Fetched<Vec<u8>>> {
    let request = logs::with_times(run.request.clone())
        .query_opt("sinceTime", from.map(Millis::rfc3339))
        .query_opt("tailLines", limits.tail.map(|lines| lines.to_string()))
        .query("limitBytes", limits.bytes.to_string());
    let answer = tokio::time::timeout(limits.timeout, Box::pin(api.client.bytes(request))).await;
    answer.ok().map(|answer| answer.map(Vec::from))
}

impl Merged {
    /// The runs that may have lines in the period, oldest first. Without a period, only the current ones.
    async fn find_runs(
        &mut self,
        api: &Api,
        workloads: &[(Key, Value)],
        period: Period,
    ) -> Fetched<Vec<Run>> {
        let list = |(key, object): &(Key, Value)| {
            let labels = selector(key.kind, Workload::of(object)).map(|labels| labels.to_string());
            let key = key.clone();
            async move {
                let subject = match &labels {
                    Some(labels) if key.kind == Kind::Service => Subject::Selector(labels),
                    Some(_) | None => Subject::Object(key.kind, &key.name),
                };
                logs::ended_runs(&api.client, &key.namespace, subject, period).await
            }
        };
        let lists =
            if period.is_bounded() { workloads.iter().map(list).collect() } else { Vec::new() };
        let mut runs = Vec::new();
        for found in join_all(lists).await {
            let found = found?;
            for node in found.unreachable_nodes {
                self.notes.push(format!(
                    "Node {node} does not answer; the lines of its replaced pods are missing."
                ));
            }
            for (pod, run) in
                found.items.iter().flat_map(|item| item.runs.iter().map(|run| (&item.pod, run)))
            {
                let name = format!("{}/{}", pod.name, run.container);
                runs.push(Run {
                    pod_created: Millis(pod.created_millis),
                    name,
                    request: logs::ended_run(pod, run),
                });
            }
        }
        self.notes.sort();
        self.notes.dedup();
        for pod in api.pods(workloads).await?.iter().rev() {
            let pod_created =
                Millis::parse(pod.metadata().creation_timestamp_text()).unwrap_or_default();
            runs.extend(container_names(Pod::of(pod)).map(|container| Run {
                pod_created,
                name: format!("{}/{container}", json::name(pod)),
                request: logs::current_run(&json::key(Kind::Pod, pod), container),
            }));
        }
        runs.retain(|run| !period.ends_before(run.pod_created));
        runs.sort_by_key(|run| run.pod_created);
        Ok(runs)
    }

    async fn read(
        api: &Api,
        link: &Link,
        workloads: &[(Key, Value)],
        limits: Limits,
    ) -> Fetched<Self> {
        let period = period(link, now());
        let mut merged = Self::default();
        let mut runs = Box::pin(merged.find_runs(api, workloads, period)).await?;
        if period.from.is_some_and(|from| period.ends_before(from)) {
            merged.notes.push("The range ends before it begins.".into());
        }
        if runs.len() > RUNS_MAX {
            let has_start = !link.get("from").is_empty();
            let (which, count) = (if has_start { "oldest" } else { "newest" }, runs.len());
            merged
                .notes
                .push(format!("Only the {RUNS_MAX} {which} of {count} containers were read."));
            runs.drain(if has_start { RUNS_MAX..count } else { 0..count - RUNS_MAX });
        }
        let reads: Vec<_> = runs.iter().map(|run| read(api, run, period.from, limits)).collect();
        let logs = join_all(reads).await;
        let filter = link.get("q").to_lowercase();
        for (Run { name, .. }, log) in runs.into_iter().zip(logs) {
            match log {
                None => merged.notes.push(format!("{name}: its node does not answer.")),
                Some(Err(error)) => merged.notes.push(format!("{name}: {error}")),
                Some(Ok(bytes)) => merged.add(name, &bytes, period, &filter, limits),
            }
        }
        merged.lines.sort_by_key(|line| line.time);
        Ok(merged)
    }

    fn add(&mut self, name: String, log: &[u8], period: Period, filter: &str, limits: Limits) {
        let text = String::from_utf8_lossy(log);
        if let Some(gap) = text.lines().next().and_then(|line| logs::gap(line.as_bytes())) {
            self.notes.push(format!("{name}: {gap}."));
        }
        let (mut last, mut count) = (Millis::default(), 0);
        for (time, text) in text.lines().filter_map(|line| line.split_once(' ')) {
            let Some(time) = Millis::parse(time) else {
                continue;
            };
            (last, count) = (time, count + 1);
            if !period.ends_before(time) && text.to_lowercase().contains(filter) {
                self.lines.push(Line { time, source: self.sources.len(), text: readable(text) });
            }
        }
        if log.len() >= limits.bytes && period.until.is_none_or(|until| last < until) {
            self.notes.push(format!(
                "{name}: too long; it was read until {}. Choose a later start.",
                last.rfc3339()
            ));
        } else if !filter.is_empty() && limits.tail == Some(count) {
            self.notes.push(format!(
                "{name}: only its last {count} lines were searched. Choose a start."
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
            let range = period(&Link::parse(&format!("?{query}")), Millis(0));
            merged.add("p/c".into(), log, range, "", Limits { bytes: log.len(), ..PAGE });
            let texts =
                merged.lines.iter().map(|line| line.text.as_str()).collect::<Vec<_>>().join(" ");
            assert_eq!((&*texts, merged.notes.len()), (expected, notes), "{name}");
        }
    }
}
