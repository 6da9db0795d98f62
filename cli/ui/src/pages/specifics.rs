//! The part of an object's summary that depends on its kind.

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::gateway::Heard;
use skiff_api::json::{self, text};
use skiff_api::{Key, Kind, protocol};
use skiff_client::Request;
use skiff_diagnosis::applications::routes;
use skiff_engine::object::owners::WORKLOADS;
use skiff_engine::policy::backup::points::name_of;
use skiff_objects::{AnyObject as _, ConfigMap, Ingress, Node};

use super::{data, machines};
use crate::api::Fetched;
use crate::view::View;
use crate::widgets::table::{Table, wrap};
use crate::widgets::{self, card, chart, when, workload};

/// How much of a ConfigMap's value is shown, in characters.
const VALUE_MAX: usize = 2000;
const RUNS_SHOWN: usize = 10;

pub(super) async fn render(view: View<'_>, key: &Key, object: &Value) -> Fetched<Markup> {
    let own = std::slice::from_ref(key);
    Ok(match key.kind {
        Kind::ConfigMap | Kind::Secret => card("Data", &values(key.kind, object)),
        Kind::Ingress => Box::pin(paths(view, key, Ingress::of(object))).await?,
        Kind::Service => chart::traffic(view.api, Some(own)).await?,
        Kind::Namespace => chart::usage(view.api, Some(own), chart::Capacity::default()).await?,
        Kind::Node => {
            let cluster = Box::pin(machines::Cluster::read(view)).await;
            let meters = Box::pin(machines::card(view, &cluster, Node::of(object), true)).await;
            let capacity = machines::capacity([object].into_iter());
            let usage = chart::usage(view.api, Some(own), capacity).await?;
            html! { (cluster.findings.notice) (meters) (usage) }
        }
        Kind::PersistentVolumeClaim => {
            let catalog = data::Catalog::read(view.api, Some(&key.namespace)).await?;
            let name = name_of(key);
            html! { (catalog.findings.notice) (catalog.claims(view, std::slice::from_ref(object)).card("Data")) (catalog.points(view, |claim| claim == name)) }
        }
        kind if kind == Kind::Pod || WORKLOADS.contains(&kind) => {
            Box::pin(of_workload(view, key, object)).await?
        }
        _ => html! {},
    })
}

fn values(kind: Kind, object: &Value) -> Markup {
    let object = ConfigMap::of(object);
    let mut table = Table::new(&["Key", "Value"]);
    for (name, value) in object.data().entries() {
        let value = text(value, "");
        let shown = html! { @if kind == Kind::Secret { span.muted { "(hidden)" } } @else {
            pre { (value.chars().take(VALUE_MAX).collect::<String>()) @if value.chars().nth(VALUE_MAX).is_some() { "…" } }
        } };
        table.row(name, [html! { code { (name) } }, wrap(&shown)]);
    }
    for (name, _) in object.binary_data().entries() {
        table.row(name, [html! { code { (name) } }, html! { span.muted { "(binary)" } }]);
    }
    table.or("It has no data.")
}

async fn paths(view: View<'_>, key: &Key, ingress: &Ingress) -> Fetched<Markup> {
    let heard: Option<Heard> = view.api.optional(Request::get(protocol::NETWORK_GATEWAYS)).await?;
    let mut table = Table::new(&["URL", "Service"]);
    for route in routes(ingress, &heard.unwrap_or_default().gateways) {
        let service = Key::new(Kind::Service, &key.namespace, &route.service);
        table.row(&route.url, [widgets::url(&route.url), widgets::name(view, &service)]);
    }
    Ok(table.card("Routes"))
}

async fn runs(view: View<'_>, key: &Key, cron_job: &Value) -> Fetched<Markup> {
    let mut table = Table::new(&["Job", "Status", "Started", "Ended"]);
    for job in view.api.jobs(key, cron_job).await?.iter().take(RUNS_SHOWN) {
        let has = |kind: &&str| job.is(kind);
        let state = ["Complete", "Failed", "Suspended"].into_iter().find(has).unwrap_or("Running");
        let key = json::key(Kind::Job, job);
        let times =
            ["/status/startTime", "/status/completionTime"].map(|field| when(text(job, field)));
        table
            .row(&key, [widgets::name(view, &key), widgets::badge(state)].into_iter().chain(times));
    }
    Ok(card("Runs", &table.or("It has not run yet.")))
}

async fn of_workload(view: View<'_>, key: &Key, object: &Value) -> Fetched<Markup> {
    let own = [(key.clone(), object.clone())];
    let mut parts: Vec<_> = workload::rollout(view, key, object)
        .await?
        .map(|shown| card("Rollout", &shown))
        .into_iter()
        .collect();
    if key.kind == Kind::CronJob {
        parts.push(runs(view, key, object).await?);
    }
    // The leader measures only the topmost workload.
    if json::controller(object).is_none_or(|(kind, _)| Kind::by_name(kind).is_none()) {
        parts.push(
            chart::usage(view.api, Some(std::slice::from_ref(key)), workload::capacity(&own))
                .await?,
        );
    }
    Ok(html! { @for part in parts { (part) } (workload::limits(&own).card("Images and limits")) })
}
