//! The state of objects under the names that kube-state-metrics uses. `table` lists the metrics, and this module
//! evaluates it. No metric contains the data of a Secret or ConfigMap, or an annotation.

mod table;

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::json::{self, at, entries, items, text};
use skiff_api::{Kind, Millis, quantity};
use skiff_engine::State;
use skiff_objects::{AnyObject as _, Container, Node, Pod};

use super::page::{Labels, Page, Sample};
use super::report::named;

/// Maximum number of an object's labels, conditions, resources or taints that are exported.
const ENTRIES_MAX: usize = 32;

/// A metric's name, its help text and the source of its series.
type Metric = (&'static str, &'static str, Derivation);

/// How series are derived from an object. Paths are JSON pointers.
#[derive(Clone, Copy)]
enum Derivation {
    /// 1, with a label for each pair of label name and path.
    Info(&'static [(&'static str, &'static str)]),
    /// The number or boolean at a path; 0 if it is missing.
    Number(&'static str),
    /// The number at a path; no series if it is missing.
    Optional(&'static str),
    /// The quantity at a path; no series if it is missing.
    Quantity(&'static str),
    /// The timestamp at a path; no series if it is missing.
    Time(&'static str),
    /// Whether a path exists.
    Exists(&'static str),
    /// 1, with the text at a path in the named label; no series if it is missing.
    Text(&'static str, &'static str),
    /// A series for each possible value of the named label, which is 1 for the value at a path.
    OneOf(&'static str, &'static str, &'static [&'static str]),
    /// The status of the condition of this type, in the label `condition`.
    Condition(&'static str),
    /// All conditions, in the labels `condition` and `status`.
    Conditions,
    /// The quantities in the map at a path, with the labels `resource` and `unit`.
    Resources(&'static str),
    /// A ResourceQuota's limits and usage.
    Quota,
    /// A node's taints.
    Taints,
    /// 1, with the object's labels.
    ObjectLabels,
    /// 1, with the object's controlling owner.
    Owner,
    /// 1, with a pod's addresses, node and creator.
    PodInfo,
}

/// Receives each series of a metric.
type Emit<'a> = &'a mut dyn FnMut(Labels, Sample);

pub(super) fn page(state: &State) -> Page {
    let mut page = Page::default();
    for (kind, label, metrics) in table::KINDS {
        for object in state.list(*kind, None) {
            let key = object.key();
            let mut labels = Labels::of([(*label, &*key.name)]);
            if !key.namespace.is_empty() {
                labels = labels.with([("namespace", &*key.namespace)]);
            }
            let has_data = [Kind::ConfigMap, Kind::Secret].contains(kind);
            let value = if has_data { Value::Null } else { object.to_value() };
            if *kind == Kind::Pod {
                labels = labels.with([("uid", object.meta().uid.as_str())]);
                containers(&mut page, &labels, Pod::of(&value));
            }
            add(&mut page, metrics, &labels, &value);
        }
    }
    page
}

fn containers(page: &mut Page, labels: &Labels, pod: &Pod) {
    for (specs, statuses, of_spec, of_status) in table::CONTAINERS {
        for spec in items(pod, specs) {
            let spec = Container::of(spec);
            let name = spec.name();
            let labels = labels.with([("container", name)]);
            let status = named(items(pod, statuses), name);
            let container = serde_json::json!({
                "image": spec.image_json(),
                "resources": spec.resources(),
                "status": status,
            });
            let on_node = labels.with([("node", pod.spec().node_name())]);
            add(page, of_spec, &on_node, &container);
            if !status.is_null() {
                add(page, of_status, &labels, &container);
            }
        }
    }
}

fn add(page: &mut Page, metrics: &[Metric], labels: &Labels, object: &Value) {
    for (name, help, source) in metrics {
        let mut emit = |labels: Labels, value: Sample| page.add(name, help, &labels, value);
        source.evaluate(object, labels, &mut emit);
    }
}

impl Derivation {
    fn evaluate(self, object: &Value, labels: &Labels, emit: Emit<'_>) {
        let mut plain = |value: Option<Sample>| {
            if let Some(value) = value {
                emit(labels.clone(), value);
            }
        };
        match self {
            Self::Number(path) => plain(number(at(object, path)).or(Some(Sample::Integer(0)))),
            Self::Optional(path) => plain(number(at(object, path))),
            Self::Quantity(path) => plain(amount("", at(object, path))),
            Self::Time(path) => plain(Millis::parse(text(object, path)).map(Sample::from)),
            Self::Exists(path) => plain(Some((!at(object, path).is_null()).into())),
            Self::Info(fields) => {
                let fields = fields.iter().map(|(name, path)| (*name, text(object, path)));
                emit(labels.with(fields), true.into());
            }
            Self::Text(_, path) if text(object, path).is_empty() => {}
            Self::Text(name, path) => emit(labels.with([(name, text(object, path))]), true.into()),
            Self::OneOf(name, path, values) => {
                one_of(labels, name, values, text(object, path), emit)
            }
            Self::Condition(kind) => {
                if let Some(condition) = object.condition(kind) {
                    status(labels, "condition", condition, emit);
                }
            }
            Self::Conditions => {
                let by_type: BTreeMap<_, _> = object
                    .status_conditions()
                    .iter()
                    .take(ENTRIES_MAX)
                    .map(|condition| (condition.type_(), condition))
                    .collect();
                for (kind, condition) in by_type {
                    status(&labels.with([("condition", kind)]), "status", condition, emit);
                }
            }
            Self::Resources(path) => resources(labels, at(object, path), emit),
            Self::Quota => quota(labels, object, emit),
            Self::Taints => {
                for taint in Node::of(object).spec().taints().iter().take(ENTRIES_MAX) {
                    let fields = [
                        ("key", taint.key()),
                        ("value", taint.value()),
                        ("effect", taint.effect()),
                    ];
                    emit(labels.with(fields), true.into());
                }
            }
            Self::ObjectLabels => {
                let own = object
                    .metadata()
                    .labels()
                    .iter()
                    .take(ENTRIES_MAX)
                    .map(|(name, value)| (format!("label_{}", snake_case(name)), value));
                emit(labels.with(own), true.into());
            }
            Self::Owner => emit(owner(labels, object), true.into()),
            Self::PodInfo => emit(pod_info(labels, Pod::of(object)), true.into()),
        }
    }
}

fn number(value: &Value) -> Option<Sample> {
    let flag = || value.as_bool().map(Sample::from);
    value.as_i64().map(Sample::from).or_else(flag)
}

/// The quantity of a resource: cores for CPU, whole units otherwise.
fn amount(resource: &str, quantity: &Value) -> Option<Sample> {
    let quantity = quantity.as_str()?;
    if resource.rsplit('.').next() == Some("cpu") {
        return Some(Sample::Float(quantity::millicores(quantity).ok()? as f64 / 1000.0));
    }
    quantity::units(quantity).ok().map(Sample::from)
}

fn one_of(labels: &Labels, name: &'static str, values: &[&str], actual: &str, emit: Emit<'_>) {
    for value in values {
        emit(labels.with([(name, *value)]), value.eq_ignore_ascii_case(actual).into());
    }
}

fn status(
    labels: &Labels,
    name: &'static str,
    condition: &skiff_objects::Condition,
    emit: Emit<'_>,
) {
    let values = ["true", "false", "unknown"];
    one_of(labels, name, &values, condition.status(), emit);
}

fn resources(labels: &Labels, list: &Value, emit: Emit<'_>) {
    let by_label: BTreeMap<_, _> =
        entries(list, "").take(ENTRIES_MAX).map(|entry| (snake_case(entry.0), entry)).collect();
    for (label, (name, quantity)) in by_label {
        let unit = match name {
            "cpu" => "core",
            "memory" | "storage" | "ephemeral-storage" => "byte",
            _ if name.starts_with("hugepages-") => "byte",
            _ => "integer",
        };
        if let Some(value) = amount(name, quantity) {
            emit(labels.with([("resource", label.as_str()), ("unit", unit)]), value);
        }
    }
}

fn quota(labels: &Labels, quota: &Value, emit: Emit<'_>) {
    for (kind, path) in [("hard", "/status/hard"), ("used", "/status/used")] {
        for (name, quantity) in entries(quota, path).take(ENTRIES_MAX) {
            if let Some(value) = amount(name, quantity) {
                emit(labels.with([("resource", name), ("type", kind)]), value);
            }
        }
    }
}

fn owner(labels: &Labels, object: &Value) -> Labels {
    let controller = json::controller(object);
    let (kind, name) = controller.unwrap_or_default();
    labels.with([
        ("owner_kind", kind),
        ("owner_name", name),
        ("owner_is_controller", controller.map_or("", |_| "true")),
    ])
}

fn pod_info(labels: &Labels, pod: &Pod) -> Labels {
    let (kind, name) = json::controller(pod).unwrap_or_default();
    let host_network = pod.spec().host_network().to_string();
    labels.with([
        ("created_by_kind", kind),
        ("created_by_name", name),
        ("host_ip", pod.status().host_ip()),
        ("host_network", host_network.as_str()),
        ("node", pod.spec().node_name()),
        ("pod_ip", pod.status().pod_ip()),
        ("priority_class", pod.spec().priority_class_name()),
    ])
}

/// Converts a name to the characters of a Prometheus label name: `app.io/partOf` becomes `app_io_part_of`.
fn snake_case(name: &str) -> String {
    let (mut converted, mut previous) = (String::new(), '_');
    for letter in name.chars() {
        if letter.is_ascii_uppercase()
            && (previous.is_ascii_lowercase() || previous.is_ascii_digit())
        {
            converted.push('_');
        }
        let is_valid = letter.is_ascii_alphanumeric();
        converted.push(if is_valid { letter.to_ascii_lowercase() } else { '_' });
        previous = letter;
    }
    converted
}
