//! Validates resource requests and limits.

use serde_json::{Map, Value};
use skiff_api::Requests;
use skiff_api::quantity::{self, InvalidQuantity};

use crate::object::edit::{child, fill};
use crate::object::field::{At, Errors};
use crate::object::names;

const STANDARD: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

pub(super) fn validate(resources: &At<'_, '_>, errors: &mut Errors) {
    let (limits, requests) = (resources.field("limits"), resources.field("requests"));
    amounts(&limits, errors);
    amounts(&requests, errors);
    for (name, _) in requests.entries() {
        let (request, limit) = (requests.field(name), limits.field(name));
        if is_extended(name) && !limit.exists() {
            let detail = "Limit must be set for non overcommitable resources";
            errors.required(&limits.key(name), detail);
        }
        let (Ok(asked), Ok(allowed)) = (parse(name, request.text()), parse(name, limit.text()))
        else {
            continue;
        };
        if is_extended(name) && asked != allowed {
            let detail = format!("must be equal to {name} limit of {}", limit.text());
            errors.invalid_as(&requests, request.text(), &detail);
        } else if asked > allowed {
            let detail = format!("must be less than or equal to {name} limit of {}", limit.text());
            errors.invalid_as(&requests, request.text(), &detail);
        }
    }
}

/// Validates a map from resource names to quantities.
pub(in crate::kinds) fn amounts(list: &At<'_, '_>, errors: &mut Errors) {
    for (name, _) in list.entries() {
        let at = list.key(name);
        check_name(&at, name, errors);
        amount(name, &at, errors);
        if is_extended(name) && parse(name, at.text()).is_ok() && !is_integer(at.text()) {
            errors.invalid(&at, "must be an integer");
        }
    }
}

/// If a pod has pod-level limits, its missing pod-level requests default to what its containers request, or else to
/// the limits.
pub(super) fn default_pod_level(spec: &mut Map<String, Value>) {
    let Some(limits) = spec.get("resources").and_then(|whole| whole.get("limits")).cloned() else {
        return;
    };
    let pod = Value::Object(spec.clone());
    for name in ["cpu", "memory"] {
        let request = match Requests::peak(&pod, |container| amount_of(container, "requests", name))
        {
            0 => limits.get(name).cloned(),
            sum if name == "cpu" => Some(quantity::format_millicores(sum).into()),
            sum => quantity::canonical(&quantity::format_bytes(sum)).ok().map(Value::from),
        };
        if let Some(request) = request {
            fill(child(child(spec, "resources"), "requests"), name, request);
        }
    }
}

/// A container's entry in `requests` or `limits`; 0 if it has none.
fn amount_of(container: &Value, list: &str, name: &str) -> i64 {
    let container = At::root(container);
    parse(name, container.field("resources").field(list).key(name).text()).unwrap_or(0)
}

/// Validates pod-level resources. Quotas and the scheduler use them instead of the containers' resources.
pub(super) fn validate_pod_level(spec: &At<'_, '_>, errors: &mut Errors) {
    let (whole, Some(pod)) = (spec.field("resources"), spec.value()) else {
        return;
    };
    validate(&whole, errors);
    for list in ["requests", "limits"] {
        let amounts = whole.field(list);
        for (name, _) in amounts.entries() {
            let of = |container: &Value| amount_of(container, list, name);
            let (needed, what) = if list == "requests" {
                (Requests::peak(pod, of), "aggregate container requests")
            } else {
                let all = ["containers", "initContainers"]
                    .into_iter()
                    .filter_map(|list| pod[list].as_array());
                (all.flatten().map(of).max().unwrap_or(0), "each container's limit")
            };
            let at = amounts.key(name);
            if parse(name, at.text()).is_ok_and(|amount| amount < needed) {
                errors.invalid(&at, &format!("must be greater than or equal to {what}"));
            }
        }
    }
}

/// Whether this is an extended resource, such as a device: allocated in whole units and never shared between pods.
fn is_extended(name: &str) -> bool {
    !STANDARD.contains(&name) && !name.starts_with("hugepages-")
}

/// Whether a quantity is a whole number, such as `2`, `1k` or `1000m`.
fn is_integer(text: &str) -> bool {
    quantity::millicores(text).is_ok_and(|thousandths| thousandths % 1000 == 0)
}

pub(in crate::kinds) fn check_name(at: &At<'_, '_>, name: &str, errors: &mut Errors) {
    if !is_extended(name) {
        return;
    }
    errors.problems(at, name, &names::qualified(name));
    if !name.contains('/') {
        errors.invalid_as(at, name, "must be a standard resource type or fully qualified");
        errors.invalid_as(at, name, "must be a standard resource for containers");
    }
}

/// Validates that a resource quantity is well-formed and not negative.
pub(super) fn amount(name: &str, at: &At<'_, '_>, errors: &mut Errors) {
    match parse(name, at.text()) {
        Ok(amount) if amount < 0 => errors.invalid(at, "must be greater than or equal to 0"),
        Ok(_) => {}
        Err(err) => errors.invalid(at, &err.to_string()),
    }
}

/// Parses a quantity: CPU in millicores, everything else in whole units.
pub(super) fn parse(name: &str, text: &str) -> Result<i64, InvalidQuantity> {
    if name == "cpu" { quantity::millicores(text) } else { quantity::units(text) }
}
