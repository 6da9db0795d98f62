//! Events: validation, table columns and selectable fields.

use serde_json::Value;
use skiff_api::json::{at, text};
use skiff_api::{Object, Resource, Status};
use skiff_objects::{AnyObject as _, Event};

use super::column::Column;
use super::{PLAIN, Rules, age};
use crate::object::field::{At, Errors};
use crate::object::names;

/// Kubernetes' size limits for the fields of an Event that has an `eventTime`.
const WORD_BYTES_MAX: usize = 128;
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) static RULES: Rules = Rules {
    // Clients derive the name from that of the object, such as `system:node`.
    name: names::path_segment,
    validate,
    columns: &[
        Column::text("Last Seen", |event, now| age::since(last(event), now).into()),
        Column::text_at("Type", "/type"),
        Column::text_at("Reason", "/reason"),
        Column::text("Object", |event, _| about(Event::of(event)).into()),
        Column::text_at("Subobject", "/involvedObject/fieldPath").wide(),
        Column::text("Source", |event, _| source(Event::of(event)).into()).wide(),
        Column::text("Message", |event, _| Event::of(event).message().trim().into()),
        Column::text("First Seen", |event, now| age::since(first(event), now).into()).wide(),
        Column::text("Count", |event, _| count(Event::of(event)).into()).wide(),
        Column::text_at("Name", "/metadata/name").wide(),
    ],
    selectable: &[
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.resourceVersion",
        "involvedObject.fieldPath",
        "reason",
        "reportingComponent",
        "source",
        "type",
    ],
    ..PLAIN
};

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let (meta, about) = (object.field("metadata"), object.field("involvedObject"));
    let (own, other) = (meta.field("namespace"), about.field("namespace"));
    // Events about cluster-scoped objects are stored in `default` or `kube-system`.
    let cluster_wide = other.text().is_empty() && matches!(own.text(), "default" | "kube-system");
    if own.text() != other.text() && !cluster_wide {
        errors.invalid(&other, "does not match event.namespace");
    }
    if object.field("eventTime").exists() {
        errors.check_required(&object.field("reportingComponent"), names::qualified);
        for name in ["reportingInstance", "action", "reason"] {
            errors.non_empty(&object.field(name));
            errors.at_most_bytes(&object.field(name), WORD_BYTES_MAX);
        }
        errors.at_most_bytes(&object.field("message"), MESSAGE_BYTES_MAX);
    }
}

/// Applies the additional rules for an Event that is written as `events.k8s.io/v1`. `value` is in the stored form.
pub(crate) fn validate_events_v1(
    of: &Resource,
    old: Option<&Object>,
    value: &Value,
) -> Result<(), Status> {
    if *of != Resource::EVENTS {
        return Ok(());
    }
    let (old, event, mut errors) = (old.map(Object::to_value), At::root(value), Errors::default());
    errors.ratchet(validate_series, old.as_ref(), &event);
    if let Some(old) = &old {
        let names = [
            "action",
            "involvedObject",
            "message",
            "reason",
            "related",
            "reportingComponent",
            "reportingInstance",
            "type",
        ];
        errors.immutable(&At::root(old), &event, &names);
    } else {
        errors.check_unless_empty(&event.field("metadata").field("name"), names::dns_subdomain);
        errors.non_empty(&event.field("eventTime"));
        errors.one_of(&event.field("type"), &["Normal", "Warning"]);
    }
    errors.into_result(of.kind(), value.metadata().name())
}

fn validate_series(event: &At<'_, '_>, errors: &mut Errors) {
    let series = event.field("series");
    if series.exists() {
        errors.non_empty(&series.field("lastObservedTime"));
        if series.field("count").int() < Some(2) {
            errors.invalid(&series.field("count"), "should be at least 2");
        }
    }
}

/// The first non-null value at any of these JSON pointers.
fn first_present<'a>(event: &'a Value, pointers: &[&str]) -> &'a Value {
    let mut found = pointers.iter().map(|pointer| at(event, pointer));
    found.find(|value| !value.is_null()).unwrap_or(&Value::Null)
}

fn first(event: &Value) -> &Value {
    first_present(event, &["/firstTimestamp", "/eventTime"])
}

fn last(event: &Value) -> &Value {
    let pointers = ["/series/lastObservedTime", "/lastTimestamp", "/firstTimestamp", "/eventTime"];
    first_present(event, &pointers)
}

fn count(event: &Event) -> i64 {
    match event.series().count() {
        0 => event.count().max(1),
        count => count,
    }
}

fn about(event: &Event) -> String {
    let kind = event.involved_object().kind().to_lowercase();
    match event.involved_object().name() {
        "" => kind,
        name => format!("{kind}/{name}"),
    }
}

fn source(event: &Event) -> String {
    let parts = match event.source().component() {
        "" => ["/reportingComponent", "/reportingInstance"],
        _ => ["/source/component", "/source/host"],
    };
    let parts: Vec<&str> =
        parts.map(|part| text(event, part)).into_iter().filter(|part| !part.is_empty()).collect();
    parts.join(", ")
}
