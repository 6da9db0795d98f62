//! The first page. It says that all is well, or names the worst finding, and lists the applications.

use futures_util::future::join_all;
use maud::{Markup, html};
use skiff_api::{Key, Kind, protocol};
use skiff_client::{Request, request::about};
use skiff_diagnosis::applications::{Application, Applications, TRAFFIC_WINDOW};
use skiff_diagnosis::risks::{Loss, Risks};
use skiff_diagnosis::status::{Entry, Status};
use skiff_diagnosis::why::Explanation;

use crate::api::{Fetched, key_of, status_of};
use crate::memo::Slow;
use crate::view::View;
use crate::widgets::chart::{self, Capacity};
use crate::widgets::findings::{self, Problems};
use crate::widgets::table::{self, Table, wrap};
use crate::widgets::{self, reference, reports, when};

const FINDINGS_SHOWN: usize = 20;
/// For how many findings a fix is sought. Each takes an explanation.
const EXPLAINED_MAX: usize = 3;
/// With more pods, an explanation is too costly to repeat.
const EXPLAINED_PODS_MAX: usize = 5000;
/// How many of an application's URLs are listed.
const URLS_SHOWN: usize = 2;

pub(super) async fn render(view: View<'_>) -> Fetched<Markup> {
    let View { api, link, .. } = view;
    let applications =
        Request::get(protocol::APPLICATIONS).query_opt("namespace", link.namespace());
    let (report, applications, charts) = tokio::try_join!(
        api.get::<Status>(status_of(link.namespace())),
        api.get::<Applications>(applications),
        Box::pin(charts(view)),
    )?;
    let is_small = report.pods.is_some_and(|pods| pods.total <= EXPLAINED_PODS_MAX);
    let explained = report.findings.iter().take(if is_small { EXPLAINED_MAX } else { 0 });
    let fixes = join_all(explained.map(|entry| fix(view, entry)).collect::<Vec<_>>()).await;
    let risks = Box::pin(risks(view, &report)).await;
    let nothing = html! {};
    let mut found = report.findings.iter().zip(fixes.iter().chain(std::iter::repeat(&nothing)));
    let headline = report.headline(link.namespace().unwrap_or("your namespaces"));
    let worst = if headline.is_some() { None } else { found.next() };
    let mut others = Table::new(&["Finding", "Since", "Object and evidence"]);
    for (entry, fix) in found.take(FINDINGS_SHOWN) {
        let finding = &entry.finding;
        let details = wrap(
            &html! { div { (reference(view, finding.subject())) } (finding.evidence) @for line in &entry.details { div { (line) } } (fix) },
        );
        let since = when(finding.since.as_deref().unwrap_or(""));
        others.row(
            format!("{} {}", finding.cause.title(), finding.subject()),
            [findings::badge(finding), since, details],
        );
    }
    Ok(html! {
        (verdict(view, &report, headline, worst))
        (tiles(view, &report))
        section.card #applications {
            header { h2 { "Applications" } (widgets::filter(link)) }
            (list(view, &applications, &report))
        }
        (others.card("Other findings"))
        (risks)
        (charts)
    })
}

/// What the loss of each machine would cost, and the missing precautions.
async fn risks(view: View<'_>, report: &Status) -> Markup {
    let request = status_of(None).query("risks", "true");
    if report.missing_precautions.is_none() {
        return html! {};
    }
    let risks: Risks = match view.api.slow(request).await {
        Slow::Ready(risks) => risks,
        Slow::Pending => return html! {},
        Slow::Failed(why) => return html! { p.notice.warn { "Risks are not shown: " (why) } },
    };
    let mut losses = Table::new(&["Application", "Without", "Downtime", "Data"]);
    for cells in risks.losses.iter().map(Loss::cells) {
        losses.row(cells.join(" "), cells.map(|cell| wrap(&html! { (cell) })));
    }
    html! { section.card #risks {
        header { h2 { "Risks" } }
        (losses.or("No application runs yet."))
        ul { @for precaution in &risks.precautions { li { (precaution.summary) " " code { (precaution.remedy) } } } }
        @for what in &risks.unchecked { p.muted { "Not checked: " (what) "." } }
    } }
}

/// The whole cluster's traffic, or one namespace's usage.
async fn charts(view: View<'_>) -> Fetched<Markup> {
    match view.link.namespace() {
        Some(name) => {
            chart::usage(
                view.api,
                Some(&[Key::cluster(Kind::Namespace, name)]),
                Capacity::default(),
            )
            .await
        }
        None => chart::traffic(view.api, None).await,
    }
}

/// The fix for the cause of a finding, once it is known.
async fn fix(view: View<'_>, entry: &Entry) -> Markup {
    let Some(key) = key_of(entry.finding.subject()).filter(|_| entry.finding.is_problem()) else {
        return html! {};
    };
    let found = view.api.slow::<Explanation>(about(protocol::WHY, &key)).await.ready();
    let mut problems = found.iter().flat_map(|found| &found.problems);
    let cause = problems.find(|problem| Some(problem.cause) == entry.root_cause);
    html! { @if let Some(repair) = cause.and_then(|problem| problem.repair.as_ref()) { (reports::repair(view, &key, repair)) } }
}

fn verdict(
    view: View<'_>,
    report: &Status,
    headline: Option<String>,
    worst: Option<(&Entry, &Markup)>,
) -> Markup {
    html! { @match worst {
        None => section.notice.(if report.unchecked.is_empty() { "good" } else { "warn" }) {
            h1 { (headline.unwrap_or_default()) }
            @for what in &report.unchecked { p.muted { "Not checked: " (what) "." } }
        },
        Some((Entry { finding: worst, details, .. }, fix)) => section.notice.(findings::tone(worst.severity)) {
            h1 { (worst.cause.title()) ": " (reference(view, worst.subject())) } p { (worst.evidence) }
            @for line in details { p { (line) } }
            @if fix.0.is_empty() { p.muted { (worst.remedy) } } @else { (fix) }
            @for what in &report.unchecked { p.muted { "Not checked: " (what) "." } }
        },
    } }
}

fn tiles(view: View<'_>, report: &Status) -> Markup {
    let link = view.link;
    let all = [
        ("Servers up", report.servers, link.to("nodes")),
        ("Nodes ready", report.nodes, link.to("nodes")),
        ("Pods ready", report.pods, link.to("workloads").with_kind(Kind::Pod)),
    ];
    html! { div.tiles {
        @for (label, count, target) in all { @if let Some(count) = count {
            a.card href=(target) { span.muted { (label) } strong { (count.ready) span.muted { " / " (count.total) } } progress.short[count.ready < count.total] value=(count.ready) max=(count.total.max(1)) {} }
        } }
        div.card { span.muted { "Findings" } strong { (report.findings.len() + report.omitted) } }
    } }
}

/// An image without its registry, and with a short digest.
fn short_image(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    match last.split_once("@sha256:") {
        Some((name, digest)) => format!("{name}@{digest:.7}"),
        None => last.into(),
    }
}

pub(super) fn version(application: &Application) -> Markup {
    let images = &application.images;
    html! { span title=(images.iter().cloned().collect::<Vec<_>>().join(" ")) { @match (&application.version, images.first()) {
        (Some(version), _) => (version),
        (None, Some(image)) => { (short_image(image)) @if images.len() > 1 { span.muted { " +" (images.len() - 1) } } }
        (None, None) => "–",
    } } }
}

pub(super) fn matches(application: &Application, filter: &str) -> bool {
    let urls = application.routes.iter().map(|route| &route.url);
    let mut words = [&application.name, &application.namespace]
        .into_iter()
        .chain(urls)
        .chain(&application.images);
    words.any(|word| word.to_lowercase().contains(filter))
}

fn traffic(application: &Application) -> [Markup; 2] {
    let Some(traffic) = application.traffic else {
        return [(); 2].map(|()| html! { span.muted { "–" } });
    };
    let percent = (100.0 * traffic.errors as f64 / traffic.requests.max(1) as f64).ceil();
    [
        html! { (traffic.requests) },
        html! { @if traffic.errors == 0 { "0" } @else { strong.error { (traffic.errors) " (" (percent) " %)" } } },
    ]
}

/// The applications that match the filter, the worst first.
fn list(view: View<'_>, all: &Applications, report: &Status) -> Markup {
    let problems = Problems::of(report);
    let filter = view.link.get("q").to_lowercase();
    let mut shown: Vec<_> = all
        .items
        .iter()
        .filter(|application| matches(application, &filter))
        .map(|application| (problems.health(application), application))
        .collect();
    shown.sort_by_key(|(health, _)| (*health).min(findings::Health::Unverified));
    let (shown, pager) = table::paged(view.link, &shown);
    let requests = format!("Requests in {} min", TRAFFIC_WINDOW.as_secs() / 60);
    let mut table = Table::new(&["Name", "Health", "URL", "Pods", "Version", &requests, "Errors"]);
    for (health, application) in shown {
        let [requests, errors] = traffic(application);
        table.row(format!("{} {} {}", application.namespace, application.origin, application.name), [
            html! { a.name href=(view.link.to_application(application)) { (application.name) } div.muted.small { (application.origin) @if view.link.namespace().is_none() { " in " (application.namespace) } } },
            html! { (health) },
            html! {
                @for route in application.routes.iter().take(URLS_SHOWN) { div { (widgets::url(&route.url)) } }
                @if application.routes.len() > URLS_SHOWN { span.muted.small { "and " (application.routes.len() - URLS_SHOWN) " more" } }
                @if application.routes.is_empty() { span.muted { "–" } }
            },
            html! { (application.pods.ready) "/" (application.pods.total) },
            html! { span.version { (version(application)) } },
            requests,
            errors,
        ]);
    }
    html! {
        (table.or(if all.items.is_empty() { "Nothing runs here yet. `skiff deploy` ships a directory with a Dockerfile." } else { "No application matches." }))
        @if all.is_cut { p.empty { "There are more applications than can be listed. Choose a namespace." } }
        (pager)
    }
}
