//! The page of one object: its explanation, what is specific to its kind, its pods and Events, with tabs for logs, a
//! terminal, its history and its YAML. A deleted object keeps its explanation and history.

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::json::{self, entries, items, text};
use skiff_api::{Key, Kind, Subresource, manifest, protocol};
use skiff_client::request::{about, object_path};
use skiff_client::{ListOptions, Request};
use skiff_engine::journal::{EditView, Verb};
use skiff_objects::{Node, Pod, Workload};

use super::{application, logs, specifics};
use crate::action::Write;
use crate::api::{Api, Fetched, Items, TABLE, container_names, listing, pods_of};
use crate::link::Link;
use crate::view::View;
use crate::widgets::{self, card, offer, reports, table, workload};

const EVENTS_SHOWN: usize = 20;
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

pub(super) async fn render(view: View<'_>, key: &Key) -> Fetched<Markup> {
    let object: Value = Box::pin(view.api.client.get_opt(key)).await?.unwrap_or_default();
    let own = [(key.clone(), object.clone())];
    let content = match view.link.get("tab") {
        "logs" => Box::pin(logs::render(view, &own)).await?,
        "terminal" => terminal(view.link, &Box::pin(view.api.pods(&own)).await?),
        "history" => history(view, key).await?,
        "yaml" if object.is_null() => html! { p.empty { "It does not exist." } },
        "yaml" => {
            html! { section.card { pre { (manifest::to_yaml(&for_display(key.kind, object.clone()))) } } }
        }
        _ => Box::pin(summary(view, key, &object)).await?,
    };
    Ok(frame(view, key, &object, &content))
}

fn frame(view: View<'_>, key: &Key, object: &Value, content: &Markup) -> Markup {
    let own = view.link.to_object(key);
    let has_pods = key.kind == Kind::CronJob
        || (key.kind != Kind::Node && pods_of(key, Workload::of(object)).is_some());
    let pods = Key::new(Kind::Pod, &key.namespace, "");
    let tabs = [
        ("Summary", "", true),
        ("Logs", "logs", has_pods && view.access.may("get", &pods, "log")),
        ("Terminal", "terminal", has_pods && view.access.may("create", &pods, "exec")),
        ("History", "history", view.access.may("get", key, "history")),
        ("YAML", "yaml", true),
    ];
    let tabs = tabs.into_iter().filter(|(.., is_offered)| *is_offered);
    let is_cordoned = key.kind == Kind::Node && Node::of(object).spec().unschedulable();
    let actions = [
        (Write::Scale, key.kind.info().has(Subresource::Scale)),
        (Write::Restart, workload::has_rollouts(key.kind)),
        (Write::Run, key.kind == Kind::CronJob),
        (Write::Drain, key.kind == Kind::Node),
        (Write::Uncordon, is_cordoned),
        (Write::Edit, true),
        // `skiff node remove` also takes care of a node's data and of its server.
        (Write::Delete, key.kind != Kind::Node),
    ];
    html! {
        header {
            div { div.muted { (key.kind.info().name) @if !key.namespace.is_empty() { " in " (&*key.namespace) } } h1 { (&*key.name) } }
            div.actions { @for (action, applies) in actions { @if applies && !object.is_null() { (offer(view, action, key, &[])) } } }
        }
        (widgets::tabs(tabs.map(|(label, tab, _)| (label, own.with("tab", tab), view.link.get("tab") == tab))))
        (content)
    }
}

async fn history(view: View<'_>, key: &Key) -> Fetched<Markup> {
    let changes: Items<EditView> = view.api.get(about(protocol::JOURNAL_CHANGES, key)).await?;
    Ok(html! { section.card {
        @if changes.items.is_empty() { p.empty { "The journal has no change to it by a client." } }
        @for change in &changes.items {
            // Undoing a creation deletes all that its command has created. The history of commands offers that.
            @let undo = html! { @if change.action != Verb::Create && !reports::is_helm(&change.program) { (reports::undo_button(view, change.revision, std::slice::from_ref(&change.object))) } };
            (reports::edit(view, change, &undo))
        }
    } })
}

/// The object without bookkeeping. A page may be on a shared screen, so only the editor shows a Secret's values.
fn for_display(kind: Kind, mut object: Value) -> Value {
    for (parent, field) in [("/metadata", "managedFields"), ("/metadata/annotations", LAST_APPLIED)]
    {
        object
            .pointer_mut(parent)
            .and_then(Value::as_object_mut)
            .and_then(|fields| fields.remove(field));
    }
    if let Some(Value::Object(data)) = object.get_mut("data")
        && kind == Kind::Secret
    {
        data.values_mut().for_each(|value| *value = "(hidden)".into());
    }
    object
}

/// A link never starts a shell by itself: the user chooses a container.
fn terminal(link: &Link, pods: &[Value]) -> Markup {
    html! {
        div.actions { @for pod in pods.iter().filter(|pod| Pod::of(pod).status().phase() == "Running") { @for container in container_names(Pod::of(pod)) {
            button type="button" data-terminal=(link.to_object(&json::key(Kind::Pod, pod)).with("container", container)) { (json::name(pod)) "/" (container) }
        } } }
        div #terminal .console data-key="terminal" data-keep tabindex="0" role="application" aria-label="Terminal" { "Choose a running container to open a shell. Shift+Tab leaves the terminal." }
    }
}

async fn summary(view: View<'_>, key: &Key, object: &Value) -> Fetched<Markup> {
    let api = view.api;
    let mut parts =
        vec![reports::explanation(view, key, &api.get(about(protocol::WHY, key)).await?)];
    if !key.namespace.is_empty() {
        let mut all = application::all_in(api, Some(&key.namespace)).await?;
        all.retain(|application| application.members.contains(&key.into()));
        parts.push(html! { @if !all.is_empty() { p.muted.references {
            "Part of the application " @for application in &all { a href=(view.link.to_application(application)) { (application.name) } " " }
        } } });
    }
    if !object.is_null() {
        parts.push(Box::pin(specifics::render(view, key, object)).await?);
    }
    if key.kind != Kind::Pod && pods_of(key, Workload::of(object)).is_some() {
        let pods = Box::pin(api.pods(&[(key.clone(), object.clone())])).await?;
        parts.push(card("Pods", &workload::pods(view, &pods)));
    }
    let row: Option<Value> =
        api.optional(Request::get(object_path(key, None)).accept(TABLE)).await?;
    parts.extend(row.map(|row| card("Details", &details(view, object, &row))));
    let events = events(api, key).await?;
    Ok(
        html! { @for part in parts { (part) } (card("Events", &reports::events(view, events, EVENTS_SHOWN))) },
    )
}

async fn events(api: &Api, key: &Key) -> Fetched<Vec<Value>> {
    let own = ListOptions::field(format!(
        "involvedObject.kind={},involvedObject.name={}",
        key.kind.info().name,
        key.name
    ));
    let namespace = if key.namespace.is_empty() { "default" } else { &key.namespace };
    let events =
        api.first(listing(Kind::Event, namespace, &own), super::activity::EVENTS_MAX).await?;
    Ok(events)
}

fn details(view: View<'_>, object: &Value, row: &Value) -> Markup {
    let cells = items(row, "/columnDefinitions")
        .iter()
        .map(|column| text(column, "/name"))
        .zip(items(row, "/rows/0/cells"));
    html! { dl {
        @for (name, value) in cells.skip(1).filter(|(_, value)| *value != "<none>") { dt { (name) } dd { (table::cell(name, value)) } }
        @if let Some((kind, name)) = json::controller(object) {
            dt { "Controlled by" } dd { (widgets::reference(view, &skiff_api::finding::Reference { kind: kind.into(), namespace: json::namespace(object).into(), name: name.into() })) }
        }
        @for (title, field) in [("Labels", "/metadata/labels"), ("Annotations", "/metadata/annotations")] {
            dt { (title) } dd { @for (name, value) in entries(object, field).filter(|(name, _)| *name != LAST_APPLIED) { code.chip { (name) "=" (text(value, "")) } " " } }
        }
    } }
}
