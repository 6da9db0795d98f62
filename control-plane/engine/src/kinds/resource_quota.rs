//! ResourceQuotas: validation and table columns. Enforcement is in the `quota` module.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::json::text;
use skiff_objects::ResourceQuota;

use super::column::{AGE, Column, NAME};
use super::{PLAIN, Rules, quantities};
use crate::object::edit::entry;
use crate::object::field::{At, Errors};
use crate::policy::quota::{Measure, SCOPES};

pub(super) static RULES: Rules = Rules {
    first_status: |_| Some(json!({})),
    default: |quota| quantities::round(entry(quota, "spec"), &["hard"]),
    validate,
    validate_update,
    columns: &[
        NAME,
        Column::text("Request", |quota, _| {
            usage(ResourceQuota::of(quota), |name| !name.starts_with("limits."))
        }),
        Column::text("Limit", |quota, _| {
            usage(ResourceQuota::of(quota), |name| name.starts_with("limits."))
        }),
        AGE,
    ],
    ..PLAIN
};

fn usage(quota: &ResourceQuota, is_shown: fn(&str) -> bool) -> Value {
    let limits = quota.status().hard().entries().filter(|(name, _)| is_shown(name));
    let used = |name: &str| quota.status().used()[name].as_str().unwrap_or("0");
    let parts: Vec<String> =
        limits.map(|(name, hard)| format!("{name}: {}/{}", used(name), text(hard, ""))).collect();
    parts.join(", ").into()
}

fn validate(quota: &At<'_, '_>, errors: &mut Errors) {
    let spec = quota.field("spec");
    let [hard, scopes, selector] = ["hard", "scopes", "scopeSelector"].map(|name| spec.field(name));
    let terms = selector.field("matchExpressions");
    for (name, _) in hard.entries() {
        let limit = hard.key(name);
        match Measure::parse(name) {
            None => errors.invalid_as(&limit, name, "must be a standard resource for quota"),
            Some(measure) if scopes.len() + terms.len() > 0 && !measure.concerns(Kind::Pod) => {
                errors.invalid_as(&limit, name, "unsupported scope applied to resource");
            }
            Some(Measure::Compute(..))
                if scopes.each().any(|scope| scope.text() == "BestEffort") =>
            {
                errors.invalid_as(&limit, name, "unsupported scope applied to resource");
            }
            Some(_) if limit.text().starts_with('-') => {
                errors.invalid(&limit, "must be greater than or equal to 0")
            }
            Some(_) => {}
        }
    }
    scopes.each().for_each(|scope| errors.one_of_if_set(&scope, &SCOPES));
    for term in terms.each() {
        let scope = term.field("scopeName");
        errors.one_of(&scope, &SCOPES);
        let operators: &[&str] = match scope.text() {
            "PriorityClass" => &["DoesNotExist", "Exists", "In", "NotIn"],
            _ => &["Exists"],
        };
        let (operator, values) = (term.field("operator"), term.field("values"));
        errors.one_of(&operator, operators);
        if matches!(operator.text(), "In" | "NotIn") != (values.len() > 0) {
            errors.invalid(&values, "must be set exactly when `operator` is 'In' or 'NotIn'");
        }
    }
    let all = scope_names(quota);
    if all
        .iter()
        .any(|scope| scope.strip_prefix("Not").is_some_and(|opposite| all.contains(opposite)))
    {
        errors.invalid(&scopes, "conflicting scopes");
    }
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    if scope_names(old) != scope_names(new) {
        errors.invalid(&new.field("spec").field("scopes"), "field is immutable");
    }
}

fn scope_names<'v>(quota: &At<'_, 'v>) -> BTreeSet<&'v str> {
    quota.field("spec").field("scopes").each().map(|scope| scope.text()).collect()
}
