//! Validates a Job's index settings, `podFailurePolicy` and `successPolicy`.

use crate::object::field::{At, Errors};
use crate::object::indexes::Indexes;
use crate::object::names;

/// Kubernetes' limits on the number of rules in a policy and of individually tracked indexes.
const RULES_MAX: usize = 20;
const INDEXES_MAX: i64 = 100_000;

pub(super) fn validate(spec: &At<'_, '_>, errors: &mut Errors) {
    indexes(spec, errors);
    let (failure, success) = (spec.field("podFailurePolicy"), spec.field("successPolicy"));
    let (failures, successes) = (failure.field("rules"), success.field("rules"));
    for rules in [&failures, &successes].into_iter().filter(|rules| rules.len() > RULES_MAX) {
        errors.too_many(rules, RULES_MAX);
    }
    failures.each().for_each(|rule| failure_rule(spec, &rule, errors));
    successes.each().for_each(|rule| success_rule(spec, &rule, errors));
    if success.exists() && successes.len() == 0 {
        errors.required(&successes, "at least one rule is required");
    }
    if failure.exists() {
        errors.one_of_if_set(&spec.field("podReplacementPolicy"), &["Failed"]);
    }
    if failure.exists() || spec.field("backoffLimitPerIndex").exists() {
        errors.one_of_if_set(
            &spec.field("template").field("spec").field("restartPolicy"),
            &["Never"],
        );
    }
}

fn indexes(spec: &At<'_, '_>, errors: &mut Errors) {
    let [completions, parallelism, by_index, most] =
        ["completions", "parallelism", "backoffLimitPerIndex", "maxFailedIndexes"]
            .map(|name| spec.field(name));
    if spec.field("completionMode").text() != "Indexed" {
        for field in
            [by_index, most, spec.field("successPolicy")].iter().filter(|field| field.exists())
        {
            errors.invalid(field, "requires indexed completion mode");
        }
        return;
    }
    if !completions.exists() {
        errors.required(&completions, "when completion mode is Indexed");
    }
    if most.exists() && !by_index.exists() {
        errors.required(&by_index, "when maxFailedIndexes is specified");
    }
    if most.int() > completions.int() {
        errors.invalid(&most, "must be less than or equal to completions");
    }
    let failing = by_index.exists().then_some(if most.exists() { most } else { completions });
    for count in
        failing.into_iter().chain([parallelism]).filter(|count| count.int() > Some(INDEXES_MAX))
    {
        errors.invalid(&count, &format!("must be less than or equal to {INDEXES_MAX}"));
    }
}

fn failure_rule(spec: &At<'_, '_>, rule: &At<'_, '_>, errors: &mut Errors) {
    let [action, codes, patterns] =
        ["action", "onExitCodes", "onPodConditions"].map(|name| rule.field(name));
    errors.one_of(&action, &["Count", "FailIndex", "FailJob", "Ignore"]);
    if action.text() == "FailIndex" && !spec.field("backoffLimitPerIndex").exists() {
        errors.invalid(&action, "requires the backoffLimitPerIndex to be set");
    }
    if codes.exists() == (patterns.len() > 0) {
        errors
            .invalid(rule, "specifying exactly one of OnExitCodes and OnPodConditions is required");
    }
    for pattern in patterns.each() {
        errors.check(&pattern.field("type"), names::qualified);
        errors.one_of_if_set(&pattern.field("status"), &["False", "True", "Unknown"]);
    }
    if !codes.exists() {
        return;
    }
    let [operator, values, container] =
        ["operator", "values", "containerName"].map(|name| codes.field(name));
    errors.one_of(&operator, &["In", "NotIn"]);
    if values.len() == 0 {
        errors.required(&values, "at least one value is required");
    }
    if !values.each().map(|code| code.int()).is_sorted_by(|a, b| a < b) {
        errors.invalid(&values, "must be ordered and unique");
    }
    for zero in values.each().filter(|code| code.int() == Some(0) && operator.text() == "In") {
        errors.invalid(&zero, "must not be 0 for the In operator");
    }
    let is_in = |list| {
        spec.field("template")
            .field("spec")
            .field(list)
            .each()
            .any(|policy| policy.field("name").text() == container.text())
    };
    if container.exists() && !is_in("containers") && !is_in("initContainers") {
        errors.invalid(
            &container,
            "must be one of the container or initContainer names in the pod template",
        );
    }
}

fn success_rule(spec: &At<'_, '_>, rule: &At<'_, '_>, errors: &mut Errors) {
    let (indexes, count) = (rule.field("succeededIndexes"), rule.field("succeededCount"));
    let size =
        |at: &At<'_, '_>| at.int().and_then(|number| usize::try_from(number).ok()).unwrap_or(0);
    let mut most = size(&spec.field("completions"));
    if indexes.exists() {
        match Indexes::parse(indexes.text()).filter(|set| (1..=most).contains(&set.end())) {
            Some(set) => most = set.len(),
            None => errors
                .invalid(&indexes, "must be ascending indexes below completions, such as 0,2-4"),
        }
    } else if !count.exists() {
        errors
            .required(rule, "at least one of succeededCount or succeededIndexes must be specified");
    }
    errors.non_negative(&count);
    if size(&count) > most {
        errors.invalid(&count, &format!("must be less than or equal to {most}"));
    }
}
