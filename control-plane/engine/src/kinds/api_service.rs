//! APIServices: defaults, validation and columns. An APIService cannot take over a group that Skiff serves itself.

use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::usage;
use skiff_objects::AnyObject as _;

use super::column::{AGE, Column, NAME};
use super::warnings::Warnings;
use super::{PLAIN, Rules, webhooks};
use crate::object::edit::{fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;
use crate::policy::extension::{AVAILABLE, is_built_in};

pub(super) static RULES: Rules = Rules {
    name: names::path_segment,
    default: |value| {
        if let Some(service) = value.pointer_mut("/spec/service") {
            fill(map(service), "port", 443);
        }
    },
    first_status: |_| Some(json!({})),
    validate,
    validate_status: |object, errors| {
        for condition in object.field("status").field("conditions").each() {
            errors.one_of(&condition.field("status"), &["True", "False", "Unknown"]);
        }
    },
    warn,
    kept_beside_status: &["labels", "annotations", "finalizers", "ownerReferences"],
    columns: &[
        NAME,
        Column::text("Service", |object, _| service(object).into()),
        Column::text("Available", |object, _| available(object).into()),
        AGE,
    ],
    ..PLAIN
};

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let (spec, meta) = (object.field("spec"), object.field("metadata"));
    let (group, version) = (spec.field("group"), spec.field("version"));
    let name = format!("{}.{}", version.text(), group.text());
    if meta.field("name").text() != name {
        errors.invalid(
            &meta.field("name"),
            &format!("must be `spec.version+\".\"+spec.group`: {name:?}"),
        );
    }
    if name != "v1." {
        errors.check_required(&group, names::dns_subdomain);
    }
    errors.check(&version, names::dns_1035_label);
    for (field, max) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1000)] {
        if !(1..=max).contains(&spec.field(field).int().unwrap_or(0)) {
            errors.invalid(&spec.field(field), &format!("must be between 1 and {max}, inclusive"));
        }
    }
    let (service, skips) = (spec.field("service"), spec.field("insecureSkipTLSVerify"));
    let has_bundle = !spec.field("caBundle").text().is_empty();
    if !service.exists() {
        if has_bundle || skips.is_true() {
            errors.required(&service, "caBundle and insecureSkipTLSVerify apply only to a Service");
        }
        return;
    }
    webhooks::client(&spec, errors);
    if has_bundle && skips.is_true() {
        errors.invalid(&skips, "may not be true if caBundle is present");
    }
    if is_built_in(group.text()) && group.text() != usage::GROUP {
        errors.forbidden(&service, "Skiff serves this API group itself");
    }
}

fn warn(object: &At<'_, '_>, found: &mut Warnings) {
    let spec = object.field("spec");
    if spec.field("group").text() == usage::GROUP && spec.field("service").exists() {
        let what = "Skiff serves metrics.k8s.io itself and sends no requests to this Service; metrics-server is not needed";
        found.add(&spec.field("service"), what);
    }
}

fn service(object: &Value) -> String {
    match object.pointer("/spec/service") {
        Some(service) => format!("{}/{}", text(service, "/namespace"), text(service, "/name")),
        None => "Local".to_owned(),
    }
}

fn available(object: &Value) -> String {
    match object.condition(AVAILABLE).map(|condition| (condition.status(), condition.reason())) {
        None => "Unknown".to_owned(),
        Some((status @ "True", _) | (status, "")) => status.to_owned(),
        Some((status, reason)) => format!("{status} ({reason})"),
    }
}

#[cfg(test)]
mod tests {
    use skiff_api::Kind;

    use super::*;

    #[test]
    fn invalid_api_services_are_refused() {
        for (name, changed, words) in [
            ("v1.a.test", json!({}), ""),
            ("v1.a.test", json!({"caBundle": "Cg=="}), ""),
            ("v1.metrics.k8s.io", json!({"group": "metrics.k8s.io"}), ""),
            ("v1.apps", json!({"group": "apps", "service": null}), ""),
            ("v1.apps", json!({"group": "apps"}), "serves this API group itself"),
            ("v1.", json!({"group": ""}), "serves this API group itself"),
            ("v1.authorization.k8s.io", json!({"group": "authorization.k8s.io"}), "itself"),
            ("v2.a.test", json!({}), "metadata.name"),
            ("v1.a.test", json!({"version": "v1.a", "group": "test"}), "spec.version"),
            ("v1.a.test", json!({"versionPriority": 1001}), "spec.versionPriority"),
            ("v1.a.test", json!({"service": {"name": "a"}}), "spec.service.namespace"),
            (
                "v1.a.test",
                json!({"caBundle": "Cg==", "insecureSkipTLSVerify": true}),
                "may not be true",
            ),
            ("v1.a.test", json!({"caBundle": "Cg==", "service": null}), "only to a Service"),
        ] {
            let mut spec = json!({"group": "a.test", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
                "service": {"namespace": "d", "name": "a"}});
            map(&mut spec).extend(changed.as_object().unwrap().clone());
            map(&mut spec).retain(|_, value| !value.is_null());
            let (mut value, mut errors) =
                (json!({"metadata": {"name": name}, "spec": spec}), Errors::default());
            (RULES.default)(&mut value);
            validate(&At::root(&value), &mut errors);
            let why = errors
                .into_result(Kind::APIService, name)
                .err()
                .map(|status| status.message)
                .unwrap_or_default();
            assert!(why.contains(words) && why.is_empty() == words.is_empty(), "{changed}: {why}");
        }
    }
}
