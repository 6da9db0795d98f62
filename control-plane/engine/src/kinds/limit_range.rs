//! LimitRanges: defaults and validation of the objects themselves.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::quantity;

use super::column::{CREATED_AT, NAME};
use super::port::each;
use super::{PLAIN, Rules, pod, quantities};
use crate::object::edit::{child, entry, fill};
use crate::object::field::{At, Errors};

const TYPES: [&str; 3] = ["Container", "PersistentVolumeClaim", "Pod"];
/// The fields of a LimitRange item. For each resource, their values must not decrease in this order.
const RISING: [&str; 4] = ["min", "defaultRequest", "default", "max"];

pub(super) static RULES: Rules = Rules { default, validate, columns: &[NAME, CREATED_AT], ..PLAIN };

/// Parses a quantity, if present, into thousandths. One that is too large counts as `i64::MAX`.
pub(super) fn thousandths(at: &At<'_, '_>) -> Option<i64> {
    at.exists().then(|| quantity::millicores(at.text()).unwrap_or(i64::MAX))
}

fn default(range: &mut Value) {
    let follows = [("default", "max"), ("defaultRequest", "default"), ("defaultRequest", "min")];
    each(entry(range, "spec"), "limits").for_each(|item| quantities::round(item, &RISING));
    let items = each(entry(range, "spec"), "limits");
    for item in items.filter(|item| item.get("type").is_some_and(|of| of == "Container")) {
        for (list, source) in follows {
            let amounts = item.get(source).and_then(Value::as_object).cloned();
            for (name, amount) in amounts.unwrap_or_default() {
                fill(child(item, list), &name, amount);
            }
        }
    }
}

fn validate(range: &At<'_, '_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for item in range.field("spec").field("limits").each() {
        let of = item.field("type");
        if !TYPES.contains(&of.text()) {
            errors.not_supported(&of, &TYPES);
        } else if !seen.insert(of.text()) {
            errors.duplicate(&of, of.text());
        }
        for list in [item.field("default"), item.field("defaultRequest")] {
            if of.text() == "Pod" && list.len() > 0 {
                errors.forbidden(&list, "may not be specified when `type` is 'Pod'");
            }
        }
        let has_size = ["min", "max"].iter().any(|list| item.field(list).key("storage").exists());
        if of.text() == "PersistentVolumeClaim" && !has_size {
            errors.required(&item, "either minimum or maximum storage value is required");
        }
        for (list, _) in item.entries() {
            let amounts = item.field(list);
            for (name, _) in amounts.entries() {
                if name != "storage" || of.text() != "PersistentVolumeClaim" {
                    pod::check_resource_name(&amounts.key(name), name, errors);
                }
            }
        }
        validate_amounts(&item, errors);
        validate_ratios(&item, errors);
    }
}

fn validate_amounts(item: &At<'_, '_>, errors: &mut Errors) {
    for (index, lower) in RISING.into_iter().enumerate() {
        for higher in RISING.into_iter().skip(index + 1) {
            let (lows, highs) = (item.field(lower), item.field(higher));
            for (name, _) in highs.entries() {
                let (low, high) = (lows.key(name), highs.key(name));
                if thousandths(&low) > thousandths(&high) {
                    let (is, most) = (low.text(), high.text());
                    let why = format!("{lower} value {is} is greater than {higher} value {most}");
                    errors.invalid(&low, &why);
                }
            }
        }
    }
    let limits = item.field("default");
    let requests = item.field("defaultRequest");
    for (name, _) in requests.entries() {
        let request = requests.key(name);
        let limit = limits.key(name);
        let is_exclusive = name.contains('/') || name.starts_with("hugepages-");
        if is_exclusive && limit.exists() && thousandths(&limit) != thousandths(&request) {
            let why = format!(
                "default value {} must equal to defaultRequest value {} in {name}",
                limit.text(),
                request.text()
            );
            errors.invalid(&request, &why);
        }
    }
}

fn validate_ratios(item: &At<'_, '_>, errors: &mut Errors) {
    let ratios = item.field("maxLimitRequestRatio");
    for (name, _) in ratios.entries() {
        let ratio = ratios.key(name);
        let [min, max, most] = ["min", "max", "maxLimitRequestRatio"]
            .map(|list| thousandths(&item.field(list).key(name)).map(i128::from));
        if most < Some(1000) {
            errors.invalid(&ratio, &format!("ratio {} is less than 1", ratio.text()));
        } else if let (Some(min @ 1..), Some(max), Some(most)) = (min, max, most)
            && most * min > max * 1000
        {
            let widest = max as f64 / min as f64;
            let why = format!("ratio {} is greater than max/min = {widest:.6}", ratio.text());
            errors.invalid(&ratio, &why);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn amounts_are_defaulted_from_each_other_and_must_be_ordered() {
        let cpu = |amount: &str| json!({"cpu": amount});
        let cases = [
            (json!([{"type": "Container", "max": cpu("2")}]), r#""defaultRequest":{"cpu":"2"}"#),
            (json!([{"type": "Container", "min": cpu("1")}]), r#""defaultRequest":{"cpu":"1"}"#),
            (
                json!([{"type": "Pod", "min": cpu("1"), "max": cpu("500m")}]),
                "min value 1 is greater than max value 500m",
            ),
            (json!([{"type": "Pod", "default": cpu("1")}]), "Forbidden"),
            (json!([{"type": "Pod", "maxLimitRequestRatio": cpu("500m")}]), "less than 1"),
            (json!([{"type": "Pod"}, {"type": "Pod"}]), "Duplicate"),
            (json!([{"type": "Node"}]), "Unsupported"),
            (
                json!([{"type": "Container", "max": {"storage": "1Gi"}}]),
                "max[storage]: Invalid value: \"storage\": must be a standard resource for containers",
            ),
            (
                json!([{"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}}]),
                r#""max":{"storage":"1Gi"}"#,
            ),
            (
                json!([{"type": "Pod", "min": cpu("1"), "max": cpu("2"), "maxLimitRequestRatio": cpu("3")}]),
                "greater than max/min = 2.000000",
            ),
            (
                json!([{"type": "Container", "default": {"a.test/b": "2"}, "defaultRequest": {"a.test/b": "1"}}]),
                "must equal to defaultRequest value 1",
            ),
        ];
        for (limits, expected) in cases {
            let (mut range, mut errors) = (json!({"spec": {"limits": limits}}), Errors::default());
            default(&mut range);
            validate(&At::root(&range), &mut errors);
            let found = errors.into_result(skiff_api::Kind::LimitRange, "r");
            let found = found.map_or_else(|status| status.message, |()| range.to_string());
            assert!(found.contains(expected), "{found}");
        }
    }
}
