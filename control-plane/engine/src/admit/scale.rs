//! The `scale` subresource: the replica count of a workload as an `autoscaling/v1 Scale`.

use serde_json::{Value, json};
use skiff_api::{Cause, Kind, Object, Reason, Resource, Revision, Status, Subresource};
use skiff_objects::{LabelSelector, Workload};

use super::identity::check_same_instance;
use super::{Request, finish_with, text_field};
use crate::kinds::{custom, metadata, pod_selector};
use crate::object::field::{At, Errors};

/// Builds the Scale of an object that has the `scale` subresource.
#[must_use]
pub fn read_scale(of: &Resource, object: &Object) -> Value {
    let (value, paths) = (object.to_value(), of.scale_paths());
    let count = |path: &str| {
        let found = value.pointer(&pointer(path));
        found.and_then(Value::as_i64).unwrap_or(0)
    };
    let revision = (object.revision() > Revision(0)).then(|| object.revision().to_string());
    let selector = paths.label_selector_path.as_deref();
    let selector = selector.and_then(|path| value.pointer(&pointer(path)));
    json!({
        "apiVersion": "autoscaling/v1",
        "kind": "Scale",
        "metadata": {
            "name": object.key().name.as_ref(),
            "namespace": object.key().namespace.as_ref(),
            "uid": object.meta().uid.as_str(),
            "creationTimestamp": object.meta().created.rfc3339(),
            "resourceVersion": revision.unwrap_or_default(),
        },
        "spec": {"replicas": count(&paths.spec_replicas_path)},
        "status": {
            "replicas": count(&paths.status_replicas_path),
            "selector": match object.kind() {
                Kind::ReplicationController => selector_text(LabelSelector::of(&pod_selector(Workload::of(&value)))),
                _ => selector.map(|selector| selector_text(LabelSelector::of(selector))).unwrap_or_default(),
            },
        },
    })
}

/// Admits a Scale and returns the workload with the requested replica count.
///
/// # Errors
/// 400 if the body is not a Scale or is for a different object, 409 if its UID or resourceVersion does not match, 422
/// for a negative count.
pub fn scale(old: &Object, value: Value, request: &Request<'_>) -> Result<Object, Status> {
    let kind = text_field(&value, "kind");
    if !matches!(kind, "" | "Scale") {
        let message = format!("{kind} cannot be handled as a Scale");
        return Err(Status::failure(Reason::BadRequest, message));
    }
    check_same_instance(old, &value)?;
    let name = &old.key().name;
    let asked = value.get("spec").and_then(|spec| spec.get("replicas"));
    let replicas = match asked.filter(|asked| !asked.is_null()) {
        None => 0,
        Some(asked) => asked.as_i64().ok_or_else(|| {
            let message = format!("spec.replicas: expected a number, but received {asked}");
            Status::failure(Reason::BadRequest, message)
        })?,
    };
    if !(0..=i64::from(i32::MAX)).contains(&replicas) {
        return Err(negative(name, replicas));
    }
    let before = old.to_value();
    let mut new = before.clone();
    let of = request.version_of(old.kind());
    of.scale_paths().set_replicas(&mut new, replicas.into());
    let mut errors = Errors::default();
    custom::validate(&of, Some(&before), &At::root(&new), &mut errors);
    errors.into_result(old.kind(), &old.key().name)?;
    let part = Some(Subresource::Scale);
    let owners = request.record(&of, part, Some(&before), &mut new);
    metadata::count_generation(&of, old, &before, &mut new);
    finish_with(old.kind(), new, owners)
}

/// Converts a dotted path to a JSON pointer.
fn pointer(path: &str) -> String {
    path.replace('.', "/")
}

fn negative(name: &str, replicas: i64) -> Status {
    let cause = Cause {
        reason: "FieldValueInvalid".into(),
        message: format!("Invalid value: {replicas}: must be greater than or equal to 0"),
        field: "spec.replicas".into(),
    };
    let message =
        format!("Scale.autoscaling {name:?} is invalid: {}: {}", cause.field, cause.message);
    let mut status = Status::failure(Reason::Invalid, message);
    status.details = Some(skiff_api::Details {
        name: name.into(),
        group: "autoscaling".into(),
        kind: "Scale".into(),
        causes: vec![cause],
        ..skiff_api::Details::default()
    });
    status
}

/// Formats a `metav1.LabelSelector` as a selector string: `app=web,tier in (a,b)`. Custom resources already store a
/// string.
fn selector_text(selector: &LabelSelector) -> String {
    if let Some(text) = selector.as_str() {
        return text.to_owned();
    }
    let labels = selector.match_labels().entries();
    let labels =
        labels.map(|(key, value)| (key, format!("{key}={}", value.as_str().unwrap_or(""))));
    let mut parts: Vec<(&str, String)> = labels.collect();
    for expression in selector.match_expressions() {
        let key = text_field(expression, "key");
        let mut values: Vec<&str> = expression.values().iter().collect();
        values.sort_unstable();
        let values = values.join(",");
        let text = match text_field(expression, "operator") {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "DoesNotExist" => format!("!{key}"),
            _ => key.to_owned(),
        };
        parts.push((key, text));
    }
    parts.sort();
    let parts: Vec<String> = parts.into_iter().map(|(_, text)| text).collect();
    parts.join(",")
}
