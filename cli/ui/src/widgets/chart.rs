//! Line charts of the leader's usage samples, as SVG.

use maud::{Markup, html};
use serde::Deserialize;
use skiff_api::{Key, protocol};
use skiff_client::{Request, request::about};

use crate::api::{Api, Fetched};

/// The width and the height of the drawing, which the style sheet stretches.
const EXTENT: f64 = 100.0;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Series {
    interval_seconds: f64,
    samples: Vec<[f64; 4]>,
}

/// CPU and memory of an object, or of the cluster.
pub(crate) async fn usage(api: &Api, key: Option<&Key>) -> Fetched<Markup> {
    let request = key.map_or_else(
        || Request::get(protocol::USAGE_HISTORY),
        |key| about(protocol::USAGE_HISTORY, key),
    );
    let series: Option<Series> = api.optional(request).await?;
    let cores = |millicores: f64| {
        if millicores < 1000.0 {
            format!("{millicores:.0} m")
        } else {
            format!("{:.2} cores", millicores / 1000.0)
        }
    };
    Ok(html! { @if let Some(series) = series { div.charts {
        (series.chart("CPU", 1, &cores))
        (series.chart("Memory", 2, &|kib| super::size(kib * 1024.0)))
    } } })
}

pub(crate) async fn gateways(api: &Api) -> Fetched<Markup> {
    let series: Option<Series> = api
        .optional(Request::get(protocol::USAGE_HISTORY).query("gateways", "true"))
        .await?;
    Ok(
        html! { @if let Some(series) = series.filter(|series| !series.samples.is_empty()) {
            @let rate = |count: f64| format!("{:.1}/s", count / series.interval_seconds);
            div.charts {
                (series.chart("Gateway requests", 1, &rate))
                (series.chart("Gateway errors (5xx)", 2, &rate))
                (series.chart("Gateway mean latency", 3, &|micros| format!("{:.1} ms", micros / 1000.0)))
            }
        } },
    )
}

impl Series {
    fn chart(&self, title: &str, column: usize, shown: &dyn Fn(f64) -> String) -> Markup {
        let points = Vec::from_iter(
            self.samples
                .iter()
                .filter_map(|sample| Some((sample[0], *sample.get(column)?))),
        );
        let [(first, _), (last, latest)] =
            [points.first(), points.last()].map(|point| point.copied().unwrap_or_default());
        let (peak, span) = (
            points.iter().map(|point| point.1).fold(0.0, f64::max),
            last - first + self.interval_seconds,
        );
        let x = |time: f64| EXTENT * (1.0 - (last - time) / span);
        let y = |value: f64| EXTENT * (0.99 - 0.85 * value / peak.max(1.0));
        // A line is interrupted where samples are missing.
        let lines = points
            .chunk_by(|one, next| next.0 - one.0 < 3.0 * self.interval_seconds)
            .filter_map(|run| {
                let (time, value) = run.first()?;
                let (start, rest) = (
                    x(time - self.interval_seconds),
                    Vec::from_iter(
                        run.iter()
                            .map(|(time, value)| format!("L{:.2} {:.1}", x(*time), y(*value))),
                    ),
                );
                Some((
                    format!("M{start:.2} {:.1}{}", y(*value), rest.concat()),
                    format!("V{EXTENT}H{start:.2}Z"),
                ))
            });
        html! {
            figure.card.chart {
                figcaption { span { (title) } strong { @if points.is_empty() { "–" } @else { (shown(latest)) } } }
                svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label={ (title) ", peak " (shown(peak)) } {
                    path.grid d="M0 14H100M0 56.5H100M0 99H100" {}
                    @for (line, closing) in lines { path.area d={ (line) (closing) } {} path.line d=(line) {} }
                }
                div.axis { @if points.is_empty() { "No samples yet" } @else { span { "last " ((span / 60.0).ceil()) " min" } span { "peak " (shown(peak)) } } }
            }
        }
    }
}
