//! The page of one application: what is wrong with it, and its routes, workloads, pods and data, with tabs for its
//! variables, deployments, backups and logs.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use maud::{Markup, html};
use serde_json::Value;
use skiff_api::finding::Reference;
use skiff_api::{Key, Kind, Subresource, protocol};
use skiff_client::{Request, request::about};
use skiff_diagnosis::applications::{Application, Applications, latest_requests, pod_count};
use skiff_diagnosis::{status::Status, why::Explanation};
use skiff_engine::journal::CommandView;
use skiff_engine::object::owners::WORKLOADS;
use skiff_objects::HorizontalPodAutoscaler;

use super::{backups, data, logs, overview, releases, variables};
use crate::action::Write;
use crate::api::{Api, Fetched, Items, key_of, status_of};
use crate::link::Link;
use crate::view::View;
use crate::widgets::findings::{self, Problems};
use crate::widgets::table::Table;
use crate::widgets::{self, card, chart, offer, reference, reports, workload};

/// The most objects of each group of kinds that are read.
const MEMBERS_MAX: usize = 30;
/// The most objects that are explained.
const EXPLAINED_MAX: usize = 3;

/// The kinds that an application's workloads depend on.
const PART_KINDS: [Kind; 5] =
    [Kind::Service, Kind::Ingress, Kind::ConfigMap, Kind::Secret, Kind::PersistentVolumeClaim];

/// An application, with its workloads.
pub(super) struct Loaded {
    pub(super) application: Application,
    pub(super) workloads: Vec<(Key, Value)>,
}

fn is_workload(kind: Kind) -> bool {
    kind == Kind::Pod || WORKLOADS.contains(&kind)
}

pub(super) fn members(application: &Application, is_wanted: impl Fn(Kind) -> bool) -> Vec<Key> {
    let keys = application.members.iter().filter_map(key_of);
    keys.filter(|key| is_wanted(key.kind)).take(MEMBERS_MAX).collect()
}

/// The applications of a namespace; none if the user may not list them.
pub(super) async fn all_in(api: &Api, namespace: Option<&str>) -> Fetched<Vec<Application>> {
    let request = Request::get(protocol::APPLICATIONS).query_opt("namespace", namespace);
    Ok(api.optional::<Applications>(request).await?.unwrap_or_default().items)
}

pub(super) async fn load(api: &Api, link: &Link) -> Fetched<Option<Loaded>> {
    let is_meant = |application: &Application| {
        application.name == link.get("name") && application.origin == link.get("of")
    };
    let Some(application) = all_in(api, Some(link.get("in"))).await?.into_iter().find(is_meant)
    else {
        return Ok(None);
    };
    let workloads = api.objects(&members(&application, is_workload)).await?;
    Ok(Some(Loaded { application, workloads }))
}

pub(super) async fn render(view: View<'_>) -> Fetched<Markup> {
    let Some(loaded) = load(view.api, view.link).await? else {
        return Ok(
            html! { h1 { (view.link.get("name")) } p.notice.warn { "There is no such application. It may have been deleted." } },
        );
    };
    let application = &loaded.application;
    let namespace = &application.namespace;
    let tab = view.link.get("tab");
    let content = match tab {
        "variables" => Box::pin(variables::render(view, &loaded)).await?,
        "deployments" => Box::pin(deployments(view, &loaded)).await?,
        "backups" => Box::pin(backups::of_namespace(view, namespace)).await?,
        "logs" => Box::pin(logs::render(view, &loaded.workloads)).await?,
        _ => Box::pin(summary(view, &loaded)).await?,
    };
    let tabs = [
        ("Summary", "", true),
        ("Variables", "variables", true),
        ("Deployments", "deployments", true),
        ("Backups", "backups", view.access.is_admin()),
        ("Logs", "logs", view.access.may("get", &Key::new(Kind::Pod, namespace, ""), "log")),
    ];
    let own = view.link.to_application(application);
    let tabs = tabs.into_iter().filter(|(.., is_offered)| *is_offered);
    Ok(html! {
        header {
            div { div.muted { (application.origin) " in " (namespace) } h1 { (application.name) } }
            span.muted { "Version " (overview::version(application)) }
        }
        (widgets::tabs(tabs.map(|(label, path, _)| (label, own.with("tab", path), path == tab))))
        (content)
    })
}

async fn summary(view: View<'_>, loaded: &Loaded) -> Fetched<Markup> {
    let api = view.api;
    let Loaded { application, workloads } = loaded;
    let services = members(application, |kind| kind == Kind::Service);
    let measured: Vec<_> = workloads.iter().map(|(key, _)| key.clone()).collect();
    let others = members(application, |kind| {
        matches!(kind, Kind::HorizontalPodAutoscaler | Kind::PersistentVolumeClaim)
    });
    let (health, traffic, usage, pods, others) = tokio::try_join!(
        Box::pin(health(view, loaded)),
        Box::pin(chart::traffic(api, Some(&services))),
        Box::pin(chart::usage(api, Some(&measured), workload::capacity(workloads))),
        Box::pin(api.pods(workloads)),
        Box::pin(api.objects(&others)),
    )?;
    let (autoscalers, claims): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|(key, _)| key.kind == Kind::HorizontalPodAutoscaler);
    let claims: Vec<_> = claims.into_iter().map(|(_, claim)| claim).collect();
    let catalog = data::Catalog::read(api, Some(&application.namespace)).await?;
    Ok(html! {
        div #why { (health) }
        (routes(view, application).card("Routes"))
        (traffic) (usage)
        (controllers(view, workloads, &autoscalers).card("Workloads"))
        (card("Pods", &workload::pods(view, &pods)))
        (workload::limits(workloads).card("Images and limits"))
        @if !claims.is_empty() { (catalog.findings.notice) }
        (catalog.claims(view, &claims).card("Claims"))
        (card("Objects", &html! { p.references { @for member in &application.members { (reference(view, member)) " " } } }))
    })
}

/// Explains only what the survey has found or what is not ready, because an explanation connects to the pods' ports.
async fn health(view: View<'_>, loaded: &Loaded) -> Fetched<Markup> {
    let application = &loaded.application;
    let status: Status = view.api.get(status_of(Some(&application.namespace))).await?;
    let problems = Problems::of(&status);
    let mut found: Vec<_> =
        application.members.iter().filter_map(|reference| problems.about(reference)).collect();
    found.sort_by_key(|finding| finding.severity);
    let is_unready = |(key, object): &&(Key, Value)| {
        let count = pod_count(key.kind, object);
        count.ready < count.total
    };
    let unready = loaded.workloads.iter().filter(is_unready).map(|(key, _)| key.clone());
    let mut seen = BTreeSet::new();
    let suspects: Vec<_> = found
        .iter()
        .filter_map(|finding| key_of(finding.subject()))
        .chain(unready)
        .filter(|key| seen.insert(key.clone()))
        .take(EXPLAINED_MAX)
        .collect();
    let questions: Vec<_> =
        suspects.iter().map(|key| view.api.get::<Explanation>(about(protocol::WHY, key))).collect();
    let answers = try_join_all(questions).await?;
    let mut seen = BTreeSet::new();
    let causes: Vec<_> = suspects
        .iter()
        .zip(&answers)
        .flat_map(|(key, answer)| {
            answer.problems.iter().chain(&answer.suspicions).map(move |problem| (key, problem))
        })
        .filter(|(_, problem)| seen.insert((problem.cause, &problem.object, &problem.field)))
        .collect();
    Ok(html! {
        @for (key, cause) in &causes { (reports::problem(view, key, cause)) }
        @if causes.is_empty() {
            @let health = problems.health(application);
            section.notice.(health.tone()) {
                h2 { (health.label()) }
                @for finding in found { p { (findings::badge(finding)) " " (finding.evidence) } }
                @for what in &status.unchecked { p.muted { "Not checked: " (what) "." } }
            }
        }
    })
}

fn routes(view: View<'_>, application: &Application) -> Table<'static> {
    let mut table = Table::new(&["URL", "Service", "Latest requests"]);
    for route in &application.routes {
        let service = Key::new(Kind::Service, &application.namespace, &route.service);
        let requests = application.requests.iter().find(|of| of.service == route.service);
        let requests = html! { (requests.map(latest_requests).unwrap_or_default()) };
        table.row(&route.url, [widgets::url(&route.url), widgets::name(view, &service), requests]);
    }
    table
}

fn controllers(
    view: View<'_>,
    workloads: &[(Key, Value)],
    autoscalers: &[(Key, Value)],
) -> Table<'static> {
    let mut table = Table::new(&["Workload", "Ready", "Autoscaler", ""]);
    for (key, object) in workloads {
        let count = pod_count(key.kind, object);
        let autoscaler = autoscalers.iter().find(|(_, autoscaler)| {
            let other = HorizontalPodAutoscaler::of(autoscaler);
            other.spec().scale_target_ref().name() == &*key.name
                && other.spec().scale_target_ref().kind() == key.kind.info().name
        });
        let range = |(key, autoscaler): &(Key, Value)| {
            let other = HorizontalPodAutoscaler::of(autoscaler);
            let range = html! { (other.spec().min_replicas()) " to " (other.spec().max_replicas()) " pods" };
            widgets::linked(view, Some(key), &range)
        };
        table.row(key, [
            reference(view, &key.into()),
            widgets::badge(&format!("{}/{}", count.ready, count.total)),
            autoscaler.map_or_else(|| html! { span.muted { "none" } }, range),
            html! { div.actions {
                @if autoscaler.is_none() && key.kind.info().has(Subresource::Scale) { (offer(view, Write::Scale, key, &[])) }
                @if workload::has_rollouts(key.kind) { (offer(view, Write::Restart, key, &[])) }
                @if key.kind == Kind::CronJob { (offer(view, Write::Run, key, &[])) }
                (offer(view, Write::Edit, key, &[]))
            } },
        ]);
    }
    table
}

async fn deployments(view: View<'_>, loaded: &Loaded) -> Fetched<Markup> {
    let application = &loaded.application;
    let request =
        Request::get(protocol::JOURNAL_COMMANDS).query("namespace", &application.namespace);
    let commands: Option<Items<CommandView>> = view.api.optional(request).await?;
    let mut commands = commands.map(|all| all.items).unwrap_or_default();
    let all = all_in(view.api, Some(&application.namespace)).await?;
    // A deleted object is no member any more, but may be the one that is missing.
    let is_relevant = |object: &Reference| {
        let could_belong = Kind::by_name(&object.kind)
            .is_some_and(|kind| WORKLOADS.contains(&kind) || PART_KINDS.contains(&kind));
        application.members.contains(object)
            || (could_belong && all.iter().all(|other| !other.members.contains(object)))
    };
    commands.retain(|command| command.objects.iter().any(is_relevant));
    let mut rollouts = Vec::new();
    for (key, object) in &loaded.workloads {
        rollouts.extend(
            workload::rollout(view, key, object)
                .await?
                .map(|shown| card(&format!("Rollout of {}", key.name), &shown)),
        );
    }
    let releases = releases::render(view, application).await?;
    Ok(html! {
        @if let Some(releases) = releases { (releases) }
        @if !commands.is_empty() { (card("Commands", &reports::commands(view, &commands))) }
        @for rollout in rollouts { (rollout) }
    })
}
