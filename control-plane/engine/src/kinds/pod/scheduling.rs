//! Validates a pod's scheduling constraints (node selector, node affinity, tolerations), and label selectors in
//! general.

use std::collections::BTreeSet;

use crate::kinds::metadata;
use crate::kinds::node::EFFECTS;
use crate::object::field::{At, Errors};
use crate::object::names;

const INVALID_OPERATOR: &str = "not a valid selector operator";

pub(in crate::kinds) fn validate(spec: &At<'_, '_>, errors: &mut Errors) {
    metadata::labels(&spec.field("nodeSelector"), errors);
    errors.check_unless_empty(&spec.field("nodeName"), names::dns_subdomain);
    for toleration in spec.field("tolerations").each() {
        tolerate(&toleration, errors);
    }
    node_affinity(&spec.field("affinity").field("nodeAffinity"), errors);
    super::topology::validate(spec, errors);
    let group = spec.field("schedulingGroup");
    if group.exists() {
        errors.check(&group.field("podGroupName"), names::dns_subdomain);
    }
    let mut gates = BTreeSet::new();
    for gate in spec.field("schedulingGates").each() {
        errors.unique(&gate.field("name"), &mut gates);
        errors.check(&gate.field("name"), names::qualified);
    }
}

/// Checks required and preferred node affinity.
fn node_affinity(affinity: &At<'_, '_>, errors: &mut Errors) {
    let required = affinity.field("requiredDuringSchedulingIgnoredDuringExecution");
    if required.exists() {
        let terms = required.field("nodeSelectorTerms");
        if terms.len() == 0 {
            errors.required(&terms, "must have at least one node selector term");
        }
        for entry in terms.each() {
            node_selector_term(&entry, errors);
        }
    }
    for preferred in affinity.field("preferredDuringSchedulingIgnoredDuringExecution").each() {
        weight(&preferred, errors);
        term(&preferred.field("preference"), errors);
    }
}

/// Checks the weight of a preferred term.
pub(super) fn weight(preferred: &At<'_, '_>, errors: &mut Errors) {
    let weight = preferred.field("weight");
    if !matches!(weight.int(), Some(1..=100)) {
        errors.invalid(&weight, "must be in the range 1-100");
    }
}

/// Checks a term that nodes must match. Unlike in a preference, its values must be label values.
pub(in crate::kinds) fn node_selector_term(at: &At<'_, '_>, errors: &mut Errors) {
    term(at, errors);
    for expression in at.field("matchExpressions").each() {
        for value in expression.field("values").each() {
            errors.check(&value, names::label_value);
        }
    }
}

fn term(term: &At<'_, '_>, errors: &mut Errors) {
    for expression in term.field("matchExpressions").each() {
        errors.check(&expression.field("key"), names::qualified);
        requirement(&expression, errors);
    }
    for field in term.field("matchFields").each() {
        let key = field.field("key");
        if key.text() != "metadata.name" {
            errors.invalid(&key, "not a valid field selector key");
        }
        errors.one_of(&field.field("operator"), &["In", "NotIn"]);
        let values = field.field("values");
        if values.len() != 1 {
            errors.required(&values, "must be only one value for a node field selector");
        }
        for value in values.each() {
            errors.check(&value, names::dns_subdomain);
        }
    }
}

fn requirement(expression: &At<'_, '_>, errors: &mut Errors) {
    let (operator, values) = (expression.field("operator"), expression.field("values"));
    match operator.text() {
        "In" | "NotIn" if values.len() == 0 => {
            errors.required(&values, "must be specified when `operator` is 'In' or 'NotIn'");
        }
        "Exists" | "DoesNotExist" if values.len() > 0 => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.forbidden(&values, detail);
        }
        "Gt" | "Lt" if values.len() != 1 => {
            let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
            errors.required(&values, detail);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
        _ => errors.invalid(&operator, INVALID_OPERATOR),
    }
}

fn tolerate(toleration: &At<'_, '_>, errors: &mut Errors) {
    let (key, operator) = (toleration.field("key"), toleration.field("operator"));
    let (value, effect) = (toleration.field("value"), toleration.field("effect"));
    if key.text().is_empty() {
        if operator.text() != "Exists" {
            let detail = "operator must be Exists when `key` is empty, which means \"match all \
                          values and all keys\"";
            errors.invalid(&operator, detail);
        }
    } else {
        errors.check(&key, names::qualified);
    }
    match operator.text() {
        "" | "Equal" => errors.check(&value, names::label_value),
        "Exists" if !value.text().is_empty() => {
            let detail = "value must be empty when `operator` is 'Exists'";
            errors.invalid_as(&operator, toleration.value(), detail);
        }
        "Exists" => {}
        _ => errors.not_supported(&operator, &["Equal", "Exists"]),
    }
    if toleration.field("tolerationSeconds").exists() && effect.text() != "NoExecute" {
        errors.invalid(&effect, "effect must be 'NoExecute' when `tolerationSeconds` is set");
    }
    if !effect.text().is_empty() && !EFFECTS.contains(&effect.text()) {
        errors.not_supported(&effect, &EFFECTS);
    }
}

/// Checks a `metav1.LabelSelector`.
pub(in crate::kinds) fn selector_problems(selector: &At<'_, '_>, errors: &mut Errors) {
    metadata::labels(&selector.field("matchLabels"), errors);
    for expression in selector.field("matchExpressions").each() {
        let (key, operator) = (expression.field("key"), expression.field("operator"));
        let values = expression.field("values");
        errors.check(&key, names::qualified);
        // Only node selectors may compare numbers.
        match operator.text() {
            "Gt" | "Lt" => errors.invalid(&operator, INVALID_OPERATOR),
            _ => requirement(&expression, errors),
        }
        for value in values.each() {
            errors.check(&value, names::label_value);
        }
    }
}
