//! The page of one object: its explanation, rollout, pods, charts and Events, with tabs for logs, a terminal, its
//! history and its YAML. A deleted object keeps its explanation and history.

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::json::{self, entries, flag, int, items, text};
use skiff_api::{Key, Kind, Subresource, manifest, protocol};
use skiff_client::request::{about, object_path};
use skiff_client::{ListOptions, Request};
use skiff_engine::journal::EditView;
use skiff_engine::object::owners::WORKLOADS;

use crate::api::{Api, Fetched, Items, TABLE, container_names, listing, pods_of};
use crate::link::Link;
use crate::widgets::{self, action, card, chart, reports, table, when};

/// The most pods or ReplicaSets that are read.
const RELATED_MAX: usize = 100;
const EVENTS_SHOWN: usize = 20;
const REVISIONS_SHOWN: usize = 4;
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

pub(super) async fn render(api: &Api, link: &Link, key: &Key) -> Fetched<Markup> {
    let object: Value = api
        .optional(Request::get(object_path(key, None)))
        .await?
        .unwrap_or_default();
    let selector = pods_of(key, &object).filter(|_| key.kind != Kind::Node);
    let content = match (link.get("tab"), &selector) {
        (tab @ ("logs" | "terminal"), Some(selector)) => {
            let mut pods = api
                .first(listing(Kind::Pod, &key.namespace, selector), RELATED_MAX)
                .await?;
            pods.sort_by(|one, other| {
                text(other, "/metadata/creationTimestamp")
                    .cmp(text(one, "/metadata/creationTimestamp"))
            });
            if tab == "logs" {
                Box::pin(super::logs::render(api, link, &pods)).await
            } else {
                terminal(link, &pods)
            }
        }
        ("history", _) => {
            let changes: Option<Items<EditView>> =
                api.optional(about(protocol::JOURNAL_CHANGES, key)).await?;
            html! { section.card { @match changes {
                Some(all) if all.items.is_empty() => p.empty { "The journal has no change to it by a client." },
                Some(all) => { @for change in &all.items { (reports::edit(link, change)) } }
                None => p.empty { "You may not read its history." },
            } } }
        }
        ("yaml", _) => {
            html! { section.card { pre { (manifest::to_yaml(&for_display(key.kind, object.clone()))) } } }
        }
        _ => Box::pin(summary(api, link, key, &object)).await?,
    };
    Ok(frame(link, key, &object, selector.is_some(), &content))
}

fn frame(link: &Link, key: &Key, object: &Value, has_pods: bool, content: &Markup) -> Markup {
    let own = link.to_object(key);
    let tabs = [
        ("Summary", ""),
        ("Logs", "logs"),
        ("Terminal", "terminal"),
        ("History", "history"),
        ("YAML", "yaml"),
    ];
    let tabs = tabs
        .into_iter()
        .filter(|(_, tab)| has_pods || !["logs", "terminal"].contains(tab));
    let actions = [
        ("Scale", key.kind.info().has(Subresource::Scale)),
        (
            "Restart",
            matches!(
                key.kind,
                Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet
            ),
        ),
        ("Drain", key.kind == Kind::Node),
        ("Uncordon", flag(object, "/spec/unschedulable")),
        ("Edit", true),
    ];
    html! {
        header {
            div { div.muted { (key.kind.info().name) @if !key.namespace.is_empty() { " in " (&*key.namespace) } } h1 { (&*key.name) } }
            div.actions { @for (label, applies) in actions { @if applies && !object.is_null() { (action(label, &own)) } } }
        }
        (widgets::tabs(tabs.map(|(label, tab)| (label, own.with("tab", tab), link.get("tab") == tab))))
        (content)
    }
}

/// The object without bookkeeping. A page may be on a shared screen, so only the editor shows a Secret's values.
fn for_display(kind: Kind, mut object: Value) -> Value {
    for (parent, field) in [
        ("/metadata", "managedFields"),
        ("/metadata/annotations", LAST_APPLIED),
    ] {
        object
            .pointer_mut(parent)
            .and_then(Value::as_object_mut)
            .and_then(|fields| fields.remove(field));
    }
    if let Some(Value::Object(data)) = object.get_mut("data").filter(|_| kind == Kind::Secret) {
        data.values_mut()
            .for_each(|value| *value = "(hidden)".into());
    }
    object
}

/// A link never starts a shell by itself: the user chooses a container.
fn terminal(link: &Link, pods: &[Value]) -> Markup {
    html! {
        div.actions { @for pod in pods.iter().filter(|pod| text(pod, "/status/phase") == "Running") { @for container in container_names(pod) {
            button type="button" data-terminal=(link.to_object(&json::key(Kind::Pod, pod)).with("container", container)) { (json::name(pod)) "/" (container) }
        } } }
        div #terminal .console data-key="terminal" data-keep tabindex="0" role="application" aria-label="Terminal" { "Choose a running container to open a shell. Shift+Tab leaves the terminal." }
    }
}

async fn summary(api: &Api, link: &Link, key: &Key, object: &Value) -> Fetched<Markup> {
    let mut parts = vec![reports::explanation(
        link,
        &api.get(about(protocol::WHY, key)).await?,
    )];
    let selector = pods_of(key, object).filter(|_| key.kind != Kind::Pod);
    if let Some(selector) = selector.as_ref().filter(|_| {
        matches!(
            key.kind,
            Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet
        )
    }) {
        let mut sets = api
            .first(
                listing(Kind::ReplicaSet, &key.namespace, selector),
                RELATED_MAX,
            )
            .await?;
        sets.retain(|set| json::controls(object, set));
        parts.push(card("Rollout", &rollout(object, sets)));
    }
    let is_measured = WORKLOADS.contains(&key.kind)
        || matches!(key.kind, Kind::Node | Kind::Namespace | Kind::Pod);
    if is_measured
        && !object.is_null()
        && json::controller(object).is_none_or(|(kind, _)| Kind::by_name(kind).is_none())
    {
        parts.push(chart::usage(api, Some(key)).await?);
    }
    if let Some(selector) = &selector {
        parts.extend(
            table::objects(api, link, Kind::Pod, &key.namespace, selector)
                .await
                .map(|pods| card("Pods", &pods)),
        );
    }
    if key.kind == Kind::PersistentVolumeClaim {
        parts.push(super::storage::data(api, link, Some(key)).await?);
    }
    let row: Option<Value> = api
        .optional(Request::get(object_path(key, None)).accept(TABLE))
        .await?;
    parts.extend(row.map(|row| card("Details", &details(link, object, &row))));
    let events = events(api, key).await?;
    Ok(
        html! { @for part in parts { (part) } (card("Events", &reports::events(link, events, EVENTS_SHOWN))) },
    )
}

async fn events(api: &Api, key: &Key) -> Fetched<Vec<Value>> {
    let own = ListOptions::field(format!(
        "involvedObject.kind={},involvedObject.name={}",
        key.kind.info().name,
        key.name
    ));
    let namespace = if key.namespace.is_empty() {
        "default"
    } else {
        &key.namespace
    };
    let events = api
        .first(
            listing(Kind::Event, namespace, &own),
            super::activity::EVENTS_MAX,
        )
        .await?;
    Ok(events)
}

fn rollout(object: &Value, mut sets: Vec<Value>) -> Markup {
    let either = |one, other| int(object, one).max(int(object, other));
    let wanted = either("/spec/replicas", "/status/desiredNumberScheduled");
    let bars = [
        (
            "Up to date",
            either("/status/updatedReplicas", "/status/updatedNumberScheduled"),
        ),
        (
            "Ready",
            either("/status/readyReplicas", "/status/numberReady"),
        ),
    ];
    let revision = |set: &Value| {
        json::annotation(set, "deployment.kubernetes.io/revision")
            .parse::<i64>()
            .unwrap_or(0)
    };
    sets.sort_by_key(|set| std::cmp::Reverse(revision(set)));
    let rows = html! { @for set in sets.iter().take(REVISIONS_SHOWN) { tr {
        td { (revision(set)) } td { (widgets::badge(&format!("{}/{}", int(set, "/status/readyReplicas"), int(set, "/spec/replicas")))) }
        td.wrap { @for container in items(set, "/spec/template/spec/containers") { (text(container, "/image")) " " } }
        td { (when(text(set, "/metadata/creationTimestamp"))) }
    } } };
    html! {
        div #rollout .bars { @for (label, count) in bars { label { (label) " " strong { (count) " / " (wanted) } progress.short[count < wanted] value=(count) max=(wanted.max(1)) {} } } }
        @if !sets.is_empty() { (table::plain(&["Revision", "Ready", "Images", "Created"], &rows, "")) }
    }
}

fn details(link: &Link, object: &Value, row: &Value) -> Markup {
    let cells = items(row, "/columnDefinitions")
        .iter()
        .map(|column| text(column, "/name"))
        .zip(items(row, "/rows/0/cells"));
    html! { dl {
        @for (name, value) in cells.skip(1).filter(|(_, value)| *value != "<none>") { dt { (name) } dd { (table::cell(name, value)) } }
        @if let Some((kind, name)) = json::controller(object) {
            dt { "Controlled by" } dd { (widgets::reference(link, &skiff_api::finding::Reference { kind: kind.into(), namespace: json::namespace(object).into(), name: name.into() })) }
        }
        @for (title, field) in [("Labels", "/metadata/labels"), ("Annotations", "/metadata/annotations")] {
            dt { (title) } dd { @for (name, value) in entries(object, field).filter(|(name, _)| *name != LAST_APPLIED) { code.chip { (name) "=" (text(value, "")) } " " } }
        }
    } }
}
