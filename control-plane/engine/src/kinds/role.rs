//! Roles and ClusterRoles.

use super::column::{CREATED_AT, NAME};
use super::{PLAIN, Rules, pod};
use crate::object::field::{At, Errors};
use crate::object::names;

pub(super) static RULES: Rules =
    Rules { name: names::path_segment, validate, columns: &[NAME, CREATED_AT], ..PLAIN };

fn validate(role: &At<'_, '_>, errors: &mut Errors) {
    for rule in role.field("rules").each() {
        validate_rule(&rule, role.field("kind").text() == "Role", errors);
    }
    let aggregation = role.field("aggregationRule");
    let selectors = aggregation.field("clusterRoleSelectors");
    if aggregation.exists() && selectors.len() == 0 {
        errors.required(
            &selectors,
            "at least one clusterRoleSelector required if aggregationRule is non-nil",
        );
    }
    for selector in selectors.each() {
        pod::selector_problems(&selector, errors);
    }
}

fn validate_rule(rule: &At<'_, '_>, is_namespaced: bool, errors: &mut Errors) {
    let [verbs, groups, resources, names, urls] =
        ["verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"]
            .map(|name| rule.field(name));
    if verbs.len() == 0 {
        errors.required(&verbs, "verbs must contain at least one value");
    }
    if urls.len() > 0 {
        if is_namespaced {
            errors.invalid(&urls, "namespaced rules cannot apply to non-resource URLs");
        }
        if groups.len() + resources.len() + names.len() > 0 {
            errors.invalid(
                &urls,
                "rules cannot apply to both regular resources and non-resource URLs",
            );
        }
        return;
    }
    if groups.len() == 0 {
        errors.required(&groups, "resource rules must supply at least one api group");
    }
    if resources.len() == 0 {
        errors.required(&resources, "resource rules must supply at least one resource");
    }
}
