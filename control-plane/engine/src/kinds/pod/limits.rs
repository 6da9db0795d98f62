//! Applies a namespace's LimitRange defaults and constraints to pods and claims. Equivalent to Kubernetes'
//! `LimitRanger` admission plugin, with the same messages.

use std::cmp::Ordering;

use serde_json::Value;
use skiff_api::fault::Refusal;
use skiff_api::json::{entries, text};
use skiff_api::{Kind, Requests, quantity};
use skiff_objects::{LimitRange, Parse as _, PersistentVolumeClaim, Pod};

use crate::State;
use crate::kinds::limit_range::thousandths;
use crate::kinds::port::each;
use crate::object::edit::{entry, fill, map};
use crate::object::field::{At, Errors};
use crate::policy::defects;
use crate::policy::refused::Refused;

/// The items of all LimitRanges in a namespace whose `type` equals `of`, such as `Container`, each with the code for a
/// violation.
fn bounds(state: &State, namespace: &str, of: &str) -> Vec<(Refusal, Value)> {
    let mut found = Vec::new();
    for range in state.list(Kind::LimitRange, Some(namespace)) {
        for item in range.parse::<LimitRange>().spec().limits() {
            if item.type_() == of {
                let name = range.key().name.to_string();
                found.push((Refusal::LimitRange { name }, as_enforced(item.clone().into())));
            }
        }
    }
    found
}

/// Corrects quantities with misspelled units in a LimitRange item. Older versions of Skiff may have stored them.
fn as_enforced(mut item: Value) -> Value {
    let lists = map(&mut item).values_mut().filter_map(Value::as_object_mut);
    for amount in lists.flat_map(|list| list.values_mut()) {
        if let Some(enforced) = amount.as_str().and_then(defects::enforced) {
            *amount = enforced.into();
        }
    }
    item
}

/// Fills in missing container requests and limits from the namespace's LimitRanges.
pub(crate) fn complete(state: &State, namespace: &str, pod: &mut Value) {
    for (_, item) in bounds(state, namespace, "Container") {
        apply_defaults(&item, pod);
    }
}

fn apply_defaults(item: &Value, pod: &mut Value) {
    for containers in ["initContainers", "containers"] {
        for container in each(entry(pod, "spec"), containers) {
            let resources = container.entry("resources").or_insert_with(|| serde_json::json!({}));
            for (list, source) in [("limits", "/default"), ("requests", "/defaultRequest")] {
                for (name, amount) in entries(item, source) {
                    fill(entry(resources, list), name, amount.clone());
                }
            }
        }
    }
}

/// Rejects a pod that violates a LimitRange, reporting the first violation.
pub(crate) fn admit(state: &State, namespace: &str, pod: &Pod) -> Result<(), Refused> {
    let containers = || pod.spec().init_containers().iter().chain(pod.spec().containers());
    for (code, item) in bounds(state, namespace, "Container") {
        let checked = containers()
            .try_for_each(|container| check(&item, |list, name| amount(container, list, name)));
        checked.map_err(|message| Refused { code, message })?;
    }
    for (code, item) in bounds(state, namespace, "Pod") {
        let spec = pod.spec();
        let total = |list: &str, name: &str| {
            let is_named = containers().any(|container| amount(container, list, name).is_some());
            let peak = Requests::peak(spec, |container| amount(container, list, name).unwrap_or(0));
            amount(spec, list, name).or(is_named.then_some(peak))
        };
        check(&item, total).map_err(|message| Refused { code, message })?;
    }
    Ok(())
}

/// Rejects a claim whose size violates a LimitRange.
pub(crate) fn admit_claim(
    state: &State,
    namespace: &str,
    claim: &PersistentVolumeClaim,
) -> Result<(), Refused> {
    let size = |_: &str, resource: &str| amount(claim.spec(), "requests", resource);
    for (code, item) in bounds(state, namespace, "PersistentVolumeClaim") {
        check(&item, size)
            .map_err(|why| Refused { code, message: why.replace("but limit", "but request") })?;
    }
    Ok(())
}

/// Rejects a template whose pods would violate a LimitRange, or be invalid once its defaults are applied.
pub(crate) fn admit_template(
    state: &State,
    namespace: &str,
    name: &str,
    template: &Value,
) -> Result<(), Refused> {
    if state.list(Kind::LimitRange, Some(namespace)).next().is_none() {
        return Ok(());
    }
    let mut plain = template.clone();
    (super::RULES.default)(&mut plain);
    // Errors that the template has without the defaults are not a LimitRange's.
    let validate = |pod: &Value| {
        let mut errors = Errors::default();
        errors.ratchet(super::RULES.validate, Some(&plain), &At::root(pod));
        errors.into_result(Kind::Pod, name)
    };
    let mut pod = plain.clone();
    complete(state, namespace, &mut pod);
    let Err(invalid) = validate(&pod) else {
        return admit(state, namespace, Pod::of(&pod)).map_err(|why| why.about(Kind::Pod, name));
    };
    let mut pod = plain.clone();
    let cause = bounds(state, namespace, "Container").into_iter().find(|(_, item)| {
        apply_defaults(item, &mut pod);
        validate(&pod).is_err()
    });
    Err(Refused { code: cause.map_or(Refusal::Other, |(code, _)| code), message: invalid.message })
}

/// A resource's amount in a container or pod spec, in thousandths. `list` is `requests` or `limits`.
fn amount(of: &Value, list: &str, name: &str) -> Option<i64> {
    thousandths(&At::root(of).field("resources").field(list).key(name))
}

/// Checks requests and limits against one item of a LimitRange.
fn check(item: &Value, amount: impl Fn(&str, &str) -> Option<i64>) -> Result<(), String> {
    let (of, item) = (text(item, "/type"), At::root(item));
    for list in ["min", "max", "maxLimitRequestRatio"] {
        for (name, bound) in item.field(list).entries() {
            if bound.as_str().is_some_and(|text| !quantity::is_well_formed(text)) {
                return Err(format!(
                    "a LimitRange of this namespace has {list}[{name}]: {bound}, which is not a quantity; \
                     correct it with `skiff edit limitrange`"
                ));
            }
        }
    }
    let sides = [
        ("min", "minimum", "request", Ordering::Less),
        ("max", "maximum", "limit", Ordering::Greater),
    ];
    for (side, word, needed, beyond) in sides {
        let bounds = item.field(side);
        for (name, _) in bounds.entries() {
            let bound = bounds.key(name);
            let rule = format!("{word} {name} usage per {of} is {}", bound.text());
            for (what, list) in [("limit", "limits"), ("request", "requests")] {
                match amount(list, name) {
                    None if what == needed => {
                        return Err(format!("{rule}.  No {what} is specified"));
                    }
                    Some(found) if Some(found).cmp(&thousandths(&bound)) == beyond => {
                        return Err(format!("{rule}, but {what} is {}", shown(name, found)));
                    }
                    None | Some(_) => {}
                }
            }
        }
    }
    let ratios = item.field("maxLimitRequestRatio");
    for (name, _) in ratios.entries() {
        let ratio = ratios.key(name);
        let rule = format!("{name} max limit to request ratio per {of} is {}", ratio.text());
        let positive = |what: &str| {
            let found = amount(&format!("{what}s"), name).filter(|found| *found > 0);
            found.ok_or_else(|| format!("{rule}, but no {what} is specified or {what} is 0"))
        };
        let (request, limit) = (positive("request")?, positive("limit")?);
        let most = i128::from(thousandths(&ratio).unwrap_or(0));
        if i128::from(limit) * 1000 > i128::from(request) * most {
            let found = limit as f64 / request as f64;
            return Err(format!("{rule}, but provided ratio is {found:.6}"));
        }
    }
    Ok(())
}

fn shown(resource: &str, thousandths: i64) -> String {
    match resource {
        "cpu" => quantity::format_millicores(thousandths),
        _ => quantity::format_bytes(thousandths / 1000),
    }
}
