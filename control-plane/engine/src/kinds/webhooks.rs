//! MutatingWebhookConfigurations and ValidatingWebhookConfigurations: defaults and validation. `crate::admit::webhook` decides
//! when the webhooks are called.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::json::{len, text};
use skiff_api::webhook::REVIEW_VERSIONS;

use super::column::{AGE, Column, NAME};
use super::warnings::Warnings;
use super::{Conditions, PLAIN, Rules, pod, with_budget};
use crate::object::edit::{fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;

/// Resources that Skiff's controllers write without calling webhooks.
pub(super) const BYPASSED_BY_CONTROLLERS: [&str; 4] =
    ["replicasets", "endpoints", "endpointslices", "pods/binding"];

pub(super) static RULES: Rules = Rules {
    default,
    validate,
    warn,
    counts_generations: true,
    columns: &[NAME, Column::number("Webhooks", |all, _| len(all, "/webhooks").into()), AGE],
    ..PLAIN
};

fn default(configuration: &mut Value) {
    let is_mutating = text(configuration, "/kind").starts_with("Mutating");
    for hook in each(configuration, "webhooks") {
        each(hook, "rules").for_each(|rule| fill(map(rule), "scope", "*"));
        if let Some(service) = hook.pointer_mut("/clientConfig/service") {
            fill(map(service), "port", 443);
        }
        let hook = map(hook);
        fill(hook, "failurePolicy", "Fail");
        fill(hook, "matchPolicy", "Equivalent");
        fill(hook, "namespaceSelector", json!({}));
        fill(hook, "objectSelector", json!({}));
        fill(hook, "timeoutSeconds", 10);
        if is_mutating {
            fill(hook, "reinvocationPolicy", "Never");
        }
    }
}

pub(super) fn each<'a>(value: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> {
    value.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

fn validate(configuration: &At<'_, '_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for hook in configuration.field("webhooks").each() {
        let name = hook.field("name");
        errors.check(&name, names::dns_subdomain);
        if name.text().split('.').count() < 3 {
            errors.invalid(
                &name,
                "should be a domain with at least three segments separated by dots",
            );
        }
        errors.unique(&name, &mut seen);
        errors.one_of_if_set(&hook.field("failurePolicy"), &["Fail", "Ignore"]);
        errors.one_of_if_set(&hook.field("matchPolicy"), &["Equivalent", "Exact"]);
        errors.one_of_if_set(&hook.field("reinvocationPolicy"), &["IfNeeded", "Never"]);
        let effects = hook.field("sideEffects");
        errors.one_of_if_set(&effects, &["None", "NoneOnDryRun"]);
        if !effects.exists() {
            errors.required(&effects, "must specify one of None, NoneOnDryRun");
        }
        let timeout = hook.field("timeoutSeconds");
        if !matches!(timeout.int(), Some(1..=30)) {
            errors.invalid(&timeout, "the timeout value must be between 1 and 30 seconds");
        }
        let versions = hook.field("admissionReviewVersions");
        let mut listed = BTreeSet::new();
        versions.each().for_each(|version| errors.unique(&version, &mut listed));
        if !versions.each().any(|version| REVIEW_VERSIONS.contains(&version.text())) {
            errors.required(&versions, "must specify one of v1, v1beta1");
        }
        pod::selector_problems(&hook.field("namespaceSelector"), errors);
        pod::selector_problems(&hook.field("objectSelector"), errors);
        hook.field("rules").each().for_each(|entry| rule(&entry, errors));
        client(&hook.field("clientConfig"), errors);
    }
    with_budget(errors, |budget, errors| {
        for hook in configuration.field("webhooks").each() {
            Conditions::compile(&hook, false, budget, errors);
        }
    });
}

pub(super) fn rule(rule: &At<'_, '_>, errors: &mut Errors) {
    for list in ["apiGroups", "apiVersions", "operations", "resources"] {
        if rule.field(list).len() == 0 {
            errors.required(&rule.field(list), "");
        }
    }
    for list in ["apiGroups", "apiVersions", "operations"].map(|name| rule.field(name)) {
        if list.len() > 1 && list.each().any(|item| item.text() == "*") {
            errors.invalid(&list, "if '*' is present, must not specify other values");
        }
    }
    for list in ["apiVersions", "resources"] {
        rule.field(list).each().for_each(|item| errors.non_empty(&item));
    }
    for operation in rule.field("operations").each() {
        errors.one_of_if_set(&operation, &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"]);
    }
    errors.one_of_if_set(&rule.field("scope"), &["*", "Cluster", "Namespaced"]);
}

pub(super) fn client(config: &At<'_, '_>, errors: &mut Errors) {
    let (url, service) = (config.field("url"), config.field("service"));
    if url.exists() == service.exists() {
        return errors.required(config, "exactly one of url or service is required");
    }
    if url.exists() {
        let rest = url.text().strip_prefix("https://").unwrap_or("");
        let host = rest.split('/').next().unwrap_or("");
        if host.is_empty() || host.contains('@') || rest.contains(['?', '#']) {
            errors.invalid(&url, "desired format: https://host[/path]");
        }
        return;
    }
    for field in ["name", "namespace"] {
        errors.non_empty(&service.field(field));
    }
    let (port, path) = (service.field("port"), service.field("path"));
    if !matches!(port.int(), Some(1..=65535)) {
        errors.invalid(&port, "port is not valid: must be between 1 and 65535, inclusive");
    }
    if !path.text().is_empty() && !path.text().starts_with('/') {
        errors.invalid(&path, "must start with a '/'");
    }
}

fn warn(configuration: &At<'_, '_>, found: &mut Warnings) {
    for hook in configuration.field("webhooks").each() {
        for rule in hook.field("rules").each() {
            let resources = rule.field("resources");
            for resource in resources
                .each()
                .filter(|resource| BYPASSED_BY_CONTROLLERS.contains(&resource.text()))
            {
                found.add(&resource, "the webhook is called when clients write this resource, but not when Skiff's controllers \
                     do");
            }
        }
    }
}
