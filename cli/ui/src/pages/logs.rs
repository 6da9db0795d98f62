//! The last lines of an object's pods, merged by time. Each rendering reads them again, so it follows rollouts.

use futures_util::future::join_all;
use maud::{Markup, html};
use serde_json::Value;
use skiff_api::{Kind, Millis, Subresource, json};
use skiff_client::{Request, request::object_path};

use crate::api::{Api, container_names};
use crate::link::Link;

/// The most containers that are read, of the newest pods.
const CONTAINERS_MAX: usize = 12;
const LINES_MAX: usize = 500;
const BYTES_PER_CONTAINER: usize = 1 << 20;
/// The longest line that is shown, in characters.
const LINE_MAX: usize = 2000;
/// An unreachable node must not hold up the other logs.
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Removes colour sequences and control characters.
fn readable(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let first = parts.next();
    let rest = parts.map(|part| {
        part.split_once(|one: char| one.is_ascii_alphabetic())
            .map_or("", |(_, text)| text)
    });
    first
        .into_iter()
        .chain(rest)
        .flat_map(str::chars)
        .filter(|one| !one.is_control() || *one == '\t')
        .take(LINE_MAX)
        .collect()
}

async fn read(api: &Api, pod: &Value, container: &str) -> Result<String, String> {
    let request = Request::get(object_path(
        &json::key(Kind::Pod, pod),
        Some(Subresource::Log),
    ))
    .accept("*/*")
    .query("container", container);
    let request = request
        .query("timestamps", "true")
        .query("tailLines", LINES_MAX.to_string())
        .query("limitBytes", BYTES_PER_CONTAINER.to_string());
    let bytes = tokio::time::timeout(TIMEOUT, Box::pin(api.0.bytes(request)))
        .await
        .map_err(|_| "its node does not answer")?;
    Ok(String::from_utf8_lossy(&bytes.map_err(|error| error.to_string())?).into_owned())
}

pub(super) async fn render(api: &Api, link: &Link, pods: &[Value]) -> Markup {
    let sources = Vec::from_iter(
        pods.iter()
            .flat_map(|pod| container_names(pod).map(move |name| (pod, name))),
    );
    let reads = Vec::from_iter(
        sources
            .iter()
            .take(CONTAINERS_MAX)
            .map(|(pod, container)| read(api, pod, container)),
    );
    let (logs, filter) = (join_all(reads).await, link.get("q").to_lowercase());
    let mut lines = Vec::new();
    for (index, ((pod, container), log)) in sources.iter().zip(&logs).enumerate() {
        let stamped = log
            .iter()
            .flat_map(|log| log.lines())
            .filter_map(|line| line.split_once(' '));
        lines.extend(
            stamped
                .filter(|(_, text)| text.to_lowercase().contains(&filter))
                .map(|(time, text)| (time, index, json::name(pod), container, text)),
        );
    }
    lines.sort_by_cached_key(|(time, ..)| Millis::parse(time));
    html! {
        div.row { span.muted { (logs.len()) " of " (sources.len()) " containers; times in UTC" } (super::filter(link)) }
        div.console.log data-key="log" tabindex="0" role="log" { div {
            @for (time, index, pod, container, text) in lines.iter().skip(lines.len().saturating_sub(LINES_MAX)) {
                div data-key={ (time) (pod) } { span.f0 { (time.get(11..19).unwrap_or(time)) } " " span.{ "f" (index % 5 + 2) } { (pod) "/" (container) } " " (readable(text)) }
            }
        } }
        @for ((pod, _), log) in sources.iter().zip(&logs) { @if let Err(why) = log { p.muted { (json::name(pod)) ": " (why) } } }
    }
}
