//! Validates pod affinity, pod anti-affinity and topology spread constraints.

use std::collections::BTreeSet;

use super::scheduling::{selector_problems, weight};
use crate::object::field::{At, Errors};
use crate::object::names;

/// Maximum number of terms in one list, because the scheduler keeps a counter per term and node.
const TERMS_MAX: usize = 64;

pub(super) fn validate(spec: &At<'_, '_>, errors: &mut Errors) {
    let affinity = spec.field("affinity");
    for side in ["podAffinity", "podAntiAffinity"] {
        let side = affinity.field(side);
        let required = side.field("requiredDuringSchedulingIgnoredDuringExecution");
        each(&required, errors, term);
        let preferred = side.field("preferredDuringSchedulingIgnoredDuringExecution");
        each(&preferred, errors, |weighted, errors| {
            weight(weighted, errors);
            term(&weighted.field("podAffinityTerm"), errors);
        });
    }
    let (constraints, mut seen) = (spec.field("topologySpreadConstraints"), BTreeSet::new());
    each(&constraints, errors, |constraint, errors| {
        term(constraint, errors);
        spread(constraint, errors);
        let [key, when] =
            ["topologyKey", "whenUnsatisfiable"].map(|name| constraint.field(name).text());
        if let Some(pair) = seen.replace(format!("{{{key}, {when}}}")) {
            errors.duplicate(&constraint.field("{topologyKey, whenUnsatisfiable}"), pair);
        }
    });
}

fn each(list: &At<'_, '_>, errors: &mut Errors, mut check: impl FnMut(&At<'_, '_>, &mut Errors)) {
    if list.len() > TERMS_MAX {
        errors.too_many(list, TERMS_MAX);
    }
    list.each().for_each(|item| check(&item, errors));
}

fn term(term: &At<'_, '_>, errors: &mut Errors) {
    let (key, selector) = (term.field("topologyKey"), term.field("labelSelector"));
    if key.text().is_empty() {
        errors.required(&key, "can not be empty");
    } else {
        errors.check(&key, names::qualified);
    }
    selector_problems(&selector, errors);
    selector_problems(&term.field("namespaceSelector"), errors);
    for name in term.field("namespaces").each() {
        errors.check(&name, names::dns_label);
    }
    for keys in [term.field("matchLabelKeys"), term.field("mismatchLabelKeys")] {
        if keys.len() > 0 && !selector.exists() {
            errors.forbidden(&keys, "must not be specified when labelSelector is not set");
        }
        for key in keys.each() {
            errors.check(&key, names::qualified);
        }
    }
}

fn spread(constraint: &At<'_, '_>, errors: &mut Errors) {
    const ACTIONS: [&str; 2] = ["DoNotSchedule", "ScheduleAnyway"];
    const POLICIES: [&str; 2] = ["Honor", "Ignore"];
    let [skew, domains, action] =
        ["maxSkew", "minDomains", "whenUnsatisfiable"].map(|name| constraint.field(name));
    for (number, default) in [(&skew, 0), (&domains, 1)] {
        if number.int().unwrap_or(default) < 1 {
            errors.invalid(number, "must be greater than zero");
        }
    }
    errors.one_of(&action, &ACTIONS);
    if domains.exists() && action.text() != "DoNotSchedule" {
        errors.invalid(&domains, "can only use minDomains if whenUnsatisfiable=DoNotSchedule");
    }
    for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
        errors.one_of_if_set(&constraint.field(policy), &POLICIES);
    }
}
