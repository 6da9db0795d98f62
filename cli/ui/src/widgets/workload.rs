//! What a workload's template and status say: its limits, variables, pods and revisions.

use std::cmp::Reverse;

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::json::{self, at, entries, int, text};
use skiff_api::{Key, Kind, quantity};
use skiff_diagnosis::applications::{pod_count, template_of};
use skiff_objects::{ConfigMap, Container, Pod, SecretKeySelector, Workload};

use super::chart::Capacity;
use super::table::{Table, wrap};
use super::{badge, name, reference, when};
use crate::api::{Fetched, RELATED_MAX, listing, pods_of};
use crate::view::View;

const REVISIONS_SHOWN: usize = 5;
const PODS_SHOWN: usize = 50;

pub(crate) type Workloads = [(Key, Value)];

fn containers<'a>(key: &Key, workload: &'a Value) -> &'a [Container] {
    Pod::of(at(workload, template_of(key.kind))).spec().containers()
}

/// The sum of the limits of all pods, where every container has one.
pub(crate) fn capacity(workloads: &Workloads) -> Capacity {
    let sum = |pointer: &str, parse: fn(&str) -> Result<i64, quantity::InvalidQuantity>| {
        let mut total = 0.0;
        for (key, workload) in workloads {
            let pods = pod_count(key.kind, workload).total.max(1) as f64;
            for container in containers(key, workload) {
                total += pods * parse(text(container, pointer)).ok()? as f64;
            }
        }
        Some(total).filter(|total| *total > 0.0)
    };
    Capacity {
        millicores: sum("/resources/limits/cpu", quantity::millicores),
        bytes: sum("/resources/limits/memory", quantity::units),
    }
}

fn amounts(container: &Value, resource: &str) -> Markup {
    let [request, limit] = ["requests", "limits"]
        .map(|part| text(container, &format!("/resources/{part}/{resource}")));
    html! { @if request.is_empty() { span.muted { "none" } } @else { (request) } " / " @if limit.is_empty() { span.muted { "none" } } @else { (limit) } }
}

/// Each container with its image, requests and limits.
pub(crate) fn limits(workloads: &Workloads) -> Table<'static> {
    let mut table =
        Table::new(&["Container", "Image", "CPU request / limit", "Memory request / limit"]);
    for (key, workload) in workloads {
        for container in containers(key, workload) {
            let own = container.name();
            table.row(
                format!("{key}/{own}"),
                [
                    html! { span.muted { (&*key.name) "/" } (own) },
                    wrap(&html! { (container.image()) }),
                    amounts(container, "cpu"),
                    amounts(container, "memory"),
                ],
            );
        }
    }
    table
}

/// The variables of a workload's containers. `configs` has the ConfigMaps and Secrets that the user may read; a Secret's
/// values are never shown.
pub(crate) fn variables(
    view: View<'_>,
    key: &Key,
    workload: &Value,
    configs: &Workloads,
) -> Table<'static> {
    let mut table = Table::new(&["Variable", "Value", "From"]);
    let source = |field: &Value, suffix: &str| {
        [(Kind::ConfigMap, "configMap"), (Kind::Secret, "secret")].into_iter().find_map(
            |(kind, word)| {
                let reference = field.get(format!("{word}{suffix}"))?;
                let reference = SecretKeySelector::of(reference);
                let source = Key::new(kind, &key.namespace, reference.name());
                let found = configs
                    .iter()
                    .find(|(own, _)| *own == source)
                    .map_or(&Value::Null, |(_, object)| ConfigMap::of(object).data());
                Some((source, found, reference.key().to_owned()))
            },
        )
    };
    let mut add = |container: &Container, variable: &str, value: &Value, source: Option<&Key>| {
        let is_secret = source.is_some_and(|source| source.kind == Kind::Secret);
        table.row(format!("{}/{variable}", container.name()), [
            html! { code { (variable) } },
            wrap(&html! { @if is_secret { span.muted { "(hidden)" } } @else { code { (text(value, "")) } } }),
            html! { @match source { Some(source) => (reference(view, &source.into())), None => span.muted { "container " (container.name()) } } },
        ]);
    };
    for container in containers(key, workload) {
        for field in container.env_from() {
            let Some((source, data, _)) = source(field, "Ref") else {
                continue;
            };
            for (name, value) in entries(data, "").chain(data.is_null().then_some(("*", data))) {
                add(container, &format!("{}{name}", field.prefix()), value, Some(&source));
            }
        }
        for variable in container.env() {
            let name = variable.name();
            match source(variable.value_from(), "KeyRef") {
                Some((source, data, entry)) => {
                    add(container, name, data.get(&entry).unwrap_or(&Value::Null), Some(&source))
                }
                None => {
                    let fields = [
                        "/value",
                        "/valueFrom/fieldRef/fieldPath",
                        "/valueFrom/resourceFieldRef/resource",
                    ];
                    let value = fields.into_iter().find_map(|field| variable.pointer(field));
                    add(container, name, value.unwrap_or(&Value::Null), None);
                }
            }
        }
    }
    table
}

fn state_of(pod: &Pod) -> &str {
    let reasons =
        pod.status().container_statuses().iter().map(|status| status.state().waiting().reason());
    let is_deleted = pod.metadata().has_deletion_timestamp();
    let all = is_deleted.then_some("Terminating").into_iter().chain(reasons);
    match all.chain([pod.status().reason(), pod.status().phase()]).find(|word| !word.is_empty()) {
        Some("Succeeded") => "Completed",
        state => state.unwrap_or_default(),
    }
}

pub(crate) fn pods(view: View<'_>, pods: &[Value]) -> Markup {
    let mut table = Table::new(&["Pod", "Status", "Ready", "Restarts", "Node", "Created"]);
    for pod in pods.iter().take(PODS_SHOWN) {
        let pod = Pod::of(pod);
        let key = json::key(Kind::Pod, pod);
        let statuses = pod.status().container_statuses();
        let node = pod.spec().node_name();
        table.row(&key, [
            html! { @if !["", view.link.get("in")].contains(&&*key.namespace) { span.muted { (&*key.namespace) "/" } } (name(view, &key)) },
            badge(state_of(pod)),
            html! { (statuses.iter().filter(|status| status.ready()).count()) "/" (pod.spec().containers().len()) },
            html! { (statuses.iter().map(|status| status.restart_count()).fold(0, i64::saturating_add)) },
            html! { @if !node.is_empty() { (name(view, &Key::cluster(Kind::Node, node))) } },
            when(pod.metadata().creation_timestamp_text()),
        ]);
    }
    html! { (table.or("No pods found.")) @if pods.len() > PODS_SHOWN { p.empty { "These are the " (PODS_SHOWN) " newest of those that were read." } } }
}

pub(crate) fn has_rollouts(kind: Kind) -> bool {
    matches!(kind, Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet)
}

/// The progress of a rollout, and a Deployment's newest revisions; `None` for a kind without rollouts.
pub(crate) async fn rollout(view: View<'_>, key: &Key, object: &Value) -> Fetched<Option<Markup>> {
    let Some(selector) = pods_of(key, Workload::of(object)).filter(|_| has_rollouts(key.kind))
    else {
        return Ok(None);
    };
    let mut sets =
        view.api.first(listing(Kind::ReplicaSet, &key.namespace, &selector), RELATED_MAX).await?;
    sets.retain(|set| json::controls(object, set));
    let either = |first, other| int(object, first).max(int(object, other));
    let wanted = either("/spec/replicas", "/status/desiredNumberScheduled");
    let bars = [
        ("Up to date", either("/status/updatedReplicas", "/status/updatedNumberScheduled")),
        ("Ready", either("/status/readyReplicas", "/status/numberReady")),
    ];
    let revision = |set: &Value| {
        json::annotation(set, "deployment.kubernetes.io/revision").parse::<i64>().unwrap_or(0)
    };
    sets.sort_by_key(|set| Reverse(revision(set)));
    let mut table = Table::new(&["Revision", "Ready", "Images", "Created"]);
    for set in sets.iter().take(REVISIONS_SHOWN) {
        let set = Workload::of(set);
        table.row(json::name(set), [
            html! { (revision(set)) },
            badge(&format!("{}/{}", set.status().ready_replicas(), set.spec().replicas())),
            wrap(&html! { @for container in set.spec().template().spec().containers() { (container.image()) " " } }),
            when(set.metadata().creation_timestamp_text()),
        ]);
    }
    Ok(Some(html! {
        div.rollout.bars { @for (label, count) in bars { label { (label) " " strong { (count) " / " (wanted) } progress.short[count < wanted] value=(count) max=(wanted.max(1)) {} } } }
        @if !table.is_empty() { (table.or("")) }
    }))
}
