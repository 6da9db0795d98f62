//! Admission policies and their bindings: defaults, validation and compilation. `mutating` has what only mutating
//! policies need. `crate::admit::policies` applies both kinds to requests.

pub(super) mod mutating;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_objects::{AnyObject as _, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding};

use self::mutating::PatchType;
use super::column::{AGE, Column, NAME};
use super::expressions::{Conditions, check_message, compile, compile_if_set, request_inputs};
use super::warnings::Warnings;
use super::{PLAIN, Rules, pod, webhooks, with_budget};
use crate::cel::{Budget, Declarations, Program, Type};
use crate::object::edit::{entry, fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;

const RULE_LISTS: [&str; 2] = ["resourceRules", "excludeResourceRules"];

pub(super) static RULES: Rules = Rules {
    default,
    first_status: |_| Some(json!({})),
    validate: |policy, errors| {
        validate_policy(policy, errors);
        validate_validations(&policy.field("spec"), errors);
    },
    warn,
    counts_generations: true,
    columns: &[
        NAME,
        Column::number("Validations", |policy, _| {
            ValidatingAdmissionPolicy::of(policy).spec().validations().len().into()
        }),
        PARAM_KIND,
        AGE,
    ],
    ..PLAIN
};

const PARAM_KIND: Column = Column::text("ParamKind", |policy, _| {
    match &ValidatingAdmissionPolicy::of(policy).spec().param_kind().0 {
        kind if kind.is_null() => "<unset>".into(),
        kind => format!("{}/{}", kind.api_version(), kind.kind()).into(),
    }
});

pub(super) static BINDING_RULES: Rules = Rules {
    validate: |binding, errors| {
        validate_binding(binding, errors);
        validate_actions(&binding.field("spec").field("validationActions"), errors);
    },
    ..BINDING
};

const BINDING: Rules = Rules {
    default: |binding| {
        entry(binding, "spec").get_mut("matchResources").into_iter().for_each(default_matching)
    },
    counts_generations: true,
    columns: &[
        NAME,
        Column::text_at("PolicyName", "/spec/policyName"),
        Column::text("ParamRef", |binding, _| {
            let params = ValidatingAdmissionPolicyBinding::of(binding).spec().param_ref();
            match (params.namespace(), params.name()) {
                _ if params.is_null() => "<unset>".into(),
                (_, "") => params.selector().to_string().into(),
                ("", name) => format!("*/{name}").into(),
                (namespace, name) => format!("{namespace}/{name}").into(),
            }
        }),
        AGE,
    ],
    ..PLAIN
};

fn default(policy: &mut Value) {
    let spec = entry(policy, "spec");
    fill(spec, "failurePolicy", "Fail");
    spec.get_mut("matchConstraints").into_iter().for_each(default_matching);
}

fn default_matching(matching: &mut Value) {
    for list in RULE_LISTS {
        webhooks::each(matching, list).for_each(|rule| fill(map(rule), "scope", "*"));
    }
    let matching = map(matching);
    fill(matching, "matchPolicy", "Equivalent");
    fill(matching, "namespaceSelector", json!({}));
    fill(matching, "objectSelector", json!({}));
}

fn validate_policy(policy: &At<'_, '_>, errors: &mut Errors) {
    let spec = policy.field("spec");
    errors.one_of(&spec.field("failurePolicy"), &["Fail", "Ignore"]);
    let params = spec.field("paramKind");
    if params.exists() {
        errors.check_required(&params.field("kind"), |kind| {
            names::dns_1035_label(&kind.to_ascii_lowercase())
        });
        errors.check_required(&params.field("apiVersion"), |text| match text.split_once('/') {
            Some((group, version)) => {
                [names::dns_subdomain(group), names::dns_1035_label(version)].concat()
            }
            None => names::dns_1035_label(text),
        });
    }
    let matching = spec.field("matchConstraints");
    validate_matching(&matching, errors);
    if matching.field("resourceRules").len() == 0 {
        errors.required(&matching.field("resourceRules"), "");
    }
    let mut seen = BTreeSet::new();
    for variable in spec.field("variables").each() {
        let name = variable.field("name");
        errors.unique(&name, &mut seen);
        let is_letter = |letter: char| letter.is_ascii_alphabetic() || letter == '_';
        if !name.text().starts_with(is_letter)
            || name.text().contains(|next: char| !is_letter(next) && !next.is_ascii_digit())
        {
            errors.invalid(&name, "name is not a valid CEL identifier");
        }
    }
    with_budget(errors, |budget, errors| drop(Programs::compile(&spec, budget, errors)));
}

fn validate_validations(spec: &At<'_, '_>, errors: &mut Errors) {
    let validations = spec.field("validations");
    let annotations = spec.field("auditAnnotations");
    if validations.len() + annotations.len() == 0 {
        errors.required(
            &validations,
            "validations or auditAnnotations must contain at least one item",
        );
    }
    for validation in validations.each() {
        check_message(&validation.field("message"), errors);
        errors.one_of_if_set(
            &validation.field("reason"),
            &["Forbidden", "Invalid", "RequestEntityTooLarge"],
        );
    }
    let mut keys = BTreeSet::new();
    for annotation in annotations.each() {
        errors.check_required(&annotation.field("key"), |key| {
            names::qualified(&format!("policy/{key}"))
        });
        errors.unique(&annotation.field("key"), &mut keys);
    }
}

fn validate_matching(matching: &At<'_, '_>, errors: &mut Errors) {
    errors.one_of_if_set(&matching.field("matchPolicy"), &["Equivalent", "Exact"]);
    pod::selector_problems(&matching.field("namespaceSelector"), errors);
    pod::selector_problems(&matching.field("objectSelector"), errors);
    for list in RULE_LISTS {
        for rule in matching.field(list).each() {
            webhooks::rule(&rule, errors);
            let mut seen = BTreeSet::new();
            for name in rule.field("resourceNames").each() {
                errors.check(&name, names::path_segment);
                errors.unique(&name, &mut seen);
            }
        }
    }
}

fn validate_binding(binding: &At<'_, '_>, errors: &mut Errors) {
    let spec = binding.field("spec");
    errors.check_required(&spec.field("policyName"), names::dns_subdomain);
    validate_matching(&spec.field("matchResources"), errors);
    let params = spec.field("paramRef");
    if params.exists() {
        let (name, selector) = (params.field("name"), params.field("selector"));
        if name.text().is_empty() != selector.exists() {
            errors.required(&params, "exactly one of name or selector must be specified");
        }
        errors.check_unless_empty(&name, names::path_segment);
        pod::selector_problems(&selector, errors);
        errors.one_of(&params.field("parameterNotFoundAction"), &["Allow", "Deny"]);
    }
}

fn validate_actions(actions: &At<'_, '_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for action in actions.each() {
        errors.one_of(&action, &["Audit", "Deny", "Warn"]);
        errors.unique(&action, &mut seen);
    }
    if seen.is_empty() {
        errors.required(actions, "at least one validation action is required");
    } else if seen.contains("Deny") && seen.contains("Warn") {
        errors.invalid(actions, "must not contain both Deny and Warn");
    }
}

fn warn(policy: &At<'_, '_>, found: &mut Warnings) {
    for rule in policy.field("spec").field("matchConstraints").field("resourceRules").each() {
        for resource in rule.field("resources").each() {
            if webhooks::BYPASSED_BY_CONTROLLERS.contains(&resource.text()) {
                found.add(&resource, "the policy applies when clients write this resource, but not when Skiff's controllers do");
            }
        }
    }
}

/// The expressions of a policy, in the order of its lists.
pub(crate) struct Programs {
    pub(crate) conditions: Conditions,
    pub(crate) variables: Vec<Program>,
    /// Each with its `messageExpression`.
    pub(crate) validations: Vec<(Program, Option<Program>)>,
    pub(crate) annotations: Vec<Program>,
    pub(crate) mutations: Vec<(PatchType, Program)>,
}

impl Programs {
    /// The result is incomplete if any error is reported.
    pub(crate) fn compile(spec: &At<'_, '_>, budget: &Budget, errors: &mut Errors) -> Self {
        let has_params = spec.field("paramKind").exists();
        let without_variables = Declarations {
            inputs: &request_inputs(has_params),
            variables: &[],
            has_patch_types: false,
        };
        let mut types = Vec::new();
        let mut variables = Vec::new();
        for variable in spec.field("variables").each() {
            let declared = Declarations { variables: &types, ..without_variables };
            let source = variable.field("expression");
            let program = compile(&source, declared, &Type::Dyn, budget, errors);
            let of = program.as_ref().map(|program| program.result.clone());
            types.push((variable.field("name").text(), of.unwrap_or(Type::Dyn)));
            variables.extend(program);
        }
        let declared = Declarations { variables: &types, ..without_variables };
        let (mut validations, mut annotations) = (Vec::new(), Vec::new());
        for validation in spec.field("validations").each() {
            let program =
                compile(&validation.field("expression"), declared, &Type::Bool, budget, errors);
            let message =
                compile_if_set(&validation.field("messageExpression"), declared, budget, errors);
            validations.extend(program.map(|program| (program, message)));
        }
        for annotation in spec.field("auditAnnotations").each() {
            annotations.extend(compile(
                &annotation.field("valueExpression"),
                declared,
                &Type::String,
                budget,
                errors,
            ));
        }
        Self {
            conditions: Conditions::compile(spec, has_params, budget, errors),
            variables,
            validations,
            annotations,
            mutations: mutating::compile_mutations(spec, declared, budget, errors),
        }
    }
}
