//! Line charts of the leader's samples, as SVG. A chart's scale is a capacity or limit where there is one, and otherwise
//! a round number that is large enough for little to look like little.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use maud::{Markup, html};
use serde::Deserialize;
use skiff_api::{Key, protocol};
use skiff_client::{Request, request::about};

use crate::api::{Api, Fetched};

/// The width and the height of the drawing, which the style sheet stretches.
const EXTENT: f64 = 100.0;
/// Without a newer sample than this, there is no current value.
const STOPPED_SECONDS: f64 = 60.0;
/// The lengths of the time axis, in minutes. A chart takes the shortest that holds its samples.
const WINDOWS: [u32; 6] = [10, 20, 30, 60, 120, 240];

/// The leader's response. A sample is a time, then either millicores and KiB, or requests, errors and their mean
/// latency in microseconds.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Samples {
    interval_seconds: u32,
    samples: Vec<[u32; 4]>,
}

/// The sum of several objects' samples, by time. The latency is that of all requests together.
#[derive(Default)]
struct Series {
    interval_seconds: u32,
    sums: BTreeMap<u32, [f64; 3]>,
}

/// The most that something can use.
#[derive(Clone, Copy, Default)]
pub(crate) struct Capacity {
    pub(crate) millicores: Option<f64>,
    pub(crate) bytes: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Millicores,
    Bytes,
    PerSecond,
    ErrorPercent,
    Millis,
}

impl Unit {
    fn show(self, value: f64) -> String {
        let rounded = (value * 10.0).round() / 10.0;
        match self {
            Self::Millicores => super::cores(value),
            Self::Bytes => super::size(value),
            Self::PerSecond => format!("{rounded}/s"),
            Self::ErrorPercent => format!("{rounded} %"),
            Self::Millis => format!("{rounded} ms"),
        }
    }

    /// The top of the scale.
    fn top(self, peak: f64, capacity: Option<f64>) -> f64 {
        let (least, steps): (f64, &[f64]) = match self {
            Self::Millicores | Self::Millis => (100.0, &[2.0, 2.5, 2.0]),
            Self::Bytes => (f64::from(64 << 20), &[2.0]),
            Self::PerSecond => (1.0, &[2.0, 2.5, 2.0]),
            Self::ErrorPercent => (10.0, &[2.0, 2.5, 2.0]),
        };
        let mut top = least;
        for step in steps.iter().cycle() {
            if top >= peak || !top.is_finite() {
                break;
            }
            top *= step;
        }
        capacity.filter(|capacity| *capacity >= peak && *capacity > 0.0).unwrap_or(top)
    }
}

/// `None` if the user may read none of them.
async fn fetch(api: &Api, requests: Vec<Request>) -> Fetched<Option<Series>> {
    let reads: Vec<_> =
        requests.into_iter().map(|request| api.optional::<Samples>(request)).collect();
    let mut sum: Option<Series> = None;
    for samples in try_join_all(reads).await?.into_iter().flatten() {
        let series = sum.get_or_insert_default();
        series.interval_seconds = samples.interval_seconds;
        for [time, first, second, third] in samples.samples {
            let [a, b, c] = series.sums.entry(time).or_default();
            *a += f64::from(first);
            *b += f64::from(second);
            *c += f64::from(third) * f64::from(first);
        }
    }
    Ok(sum)
}

fn requests_about(keys: &[Key]) -> Vec<Request> {
    keys.iter().map(|key| about(protocol::USAGE_HISTORY, key)).collect()
}

/// The CPU and memory of some objects together, or of the cluster.
pub(crate) async fn usage(api: &Api, keys: Option<&[Key]>, capacity: Capacity) -> Fetched<Markup> {
    let requests = keys.map_or_else(|| vec![Request::get(protocol::USAGE_HISTORY)], requests_about);
    let series = fetch(api, requests).await?;
    Ok(html! { @if let Some(series) = series { div.charts {
        (series.chart("CPU", Unit::Millicores, capacity.millicores, |[millicores, ..]| millicores))
        (series.chart("Memory", Unit::Bytes, capacity.bytes, |[_, kib, _]| kib * 1024.0))
    } } })
}

/// The requests at the gateways to some Services, or to all.
pub(crate) async fn traffic(api: &Api, services: Option<&[Key]>) -> Fetched<Markup> {
    let all = || vec![Request::get(protocol::USAGE_HISTORY).query("gateways", "true")];
    let series = fetch(api, services.map_or_else(all, requests_about)).await?;
    Ok(
        html! { @if let Some(series) = series.filter(|series| !series.sums.is_empty()) { div.charts {
            (series.chart("Requests", Unit::PerSecond, None, |[requests, ..]| requests / f64::from(series.interval_seconds.max(1))))
            (series.chart("Errors (5xx)", Unit::ErrorPercent, None, |[requests, errors, _]| (100.0 * errors / requests.max(1.0)).min(100.0)))
            (series.chart("Mean latency", Unit::Millis, None, |[requests, _, micros]| micros / requests.max(1.0) / 1000.0))
        } } },
    )
}

impl Series {
    /// The right end of the time axis: the last sample, unless the samples have stopped.
    fn end(&self) -> f64 {
        let last = self.sums.keys().next_back().map_or(0.0, |time| f64::from(*time));
        let now = (crate::api::now().0 / 1000) as f64;
        if now - last > STOPPED_SECONDS { now } else { last }
    }

    /// The paths of a line and of the area below it, for each run of samples without a gap.
    fn paths(&self, points: &[(f64, f64)], minutes: u32, top: f64) -> Vec<[String; 2]> {
        let interval = f64::from(self.interval_seconds);
        let end = self.end();
        let x = |time: f64| (EXTENT * (1.0 - (end - time) / f64::from(minutes * 60))).max(0.0);
        let y = |value: f64| EXTENT * (1.0 - value / top);
        let runs = points.chunk_by(|point, next| next.0 - point.0 < 3.0 * interval);
        let paths = runs.filter_map(|run| {
            let (time, value) = run.first()?;
            let start = x(time - interval);
            let rest: String = run
                .iter()
                .map(|(time, value)| format!("L{:.2} {:.1}", x(*time), y(*value)))
                .collect();
            let line = format!("M{start:.2} {:.1}{rest}", y(*value));
            let area = format!("{line}V{EXTENT}H{start:.2}Z");
            Some([line, area])
        });
        paths.collect()
    }

    fn chart(
        &self,
        title: &str,
        unit: Unit,
        capacity: Option<f64>,
        value: impl Fn([f64; 3]) -> f64,
    ) -> Markup {
        let points: Vec<_> =
            self.sums.iter().map(|(time, sums)| (f64::from(*time), value(*sums))).collect();
        let peak = points.iter().map(|point| point.1).fold(0.0, f64::max);
        let top = unit.top(peak, capacity);
        let span = points.first().map_or(0.0, |first| self.end() - first.0);
        let latest = points.last().filter(|last| last.0 >= self.end());
        let [.., longest] = WINDOWS;
        let minutes =
            WINDOWS.into_iter().find(|minutes| f64::from(minutes * 60) > span).unwrap_or(longest);
        html! {
            figure.card.chart.errors[unit == Unit::ErrorPercent && peak > 0.0] {
                figcaption {
                    span.muted { (title) }
                    strong {
                        @match latest { Some((_, latest)) => (unit.show(*latest)), None => span.muted { "No current sample" } }
                        @if let Some(capacity) = capacity { span.muted { " of " (unit.show(capacity)) } }
                    }
                }
                div.y-axis { span { (unit.show(top)) } span { (unit.show(top / 2.0)) } span { "0" } }
                svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={ (title) ", peak " (unit.show(peak)) } {
                    path.grid d="M0 0H100M0 50H100M0 100H100M0 0V100M50 0V100M100 0V100" {}
                    @for [line, area] in self.paths(&points, minutes, top) { path.area d=(area) {} path.line d=(line) {} }
                }
                div.x-axis { span { "−" (minutes) " min" } span { "−" (minutes / 2) " min" } span { "now" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_is_the_capacity_or_a_round_number() {
        let cases = [
            ("idle", Unit::Millicores, 3.0, None, "100 m"),
            ("a third of the capacity", Unit::Millicores, 700.0, Some(2000.0), "2 cores"),
            ("above a former limit", Unit::Millicores, 700.0, Some(100.0), "1 core"),
            ("memory", Unit::Bytes, 3e8, None, "512.0 MiB"),
            ("all requests fail", Unit::ErrorPercent, 100.0, None, "100 %"),
        ];
        for (name, unit, peak, capacity, expected) in cases {
            assert_eq!(unit.show(unit.top(peak, capacity)), expected, "{name}");
        }
    }
}
