//! What MutatingAdmissionPolicies and their bindings add to the rules of all admission policies.

use skiff_objects::MutatingAdmissionPolicy;

use super::{BINDING, PARAM_KIND, default, validate_binding, validate_policy, warn};
use crate::cel::{Budget, Declarations, Program, Type};
use crate::kinds::column::{AGE, Column, NAME};
use crate::kinds::expressions::compile;
use crate::kinds::{PLAIN, Rules};
use crate::object::field::{At, Errors};

pub(in crate::kinds) static RULES: Rules = Rules {
    default,
    validate,
    warn,
    counts_generations: true,
    columns: &[
        NAME,
        Column::number("Mutations", |policy, _| {
            MutatingAdmissionPolicy::of(policy).spec().mutations().len().into()
        }),
        PARAM_KIND,
        AGE,
    ],
    ..PLAIN
};

pub(in crate::kinds) static BINDING_RULES: Rules = Rules {
    validate: |binding, errors| {
        validate_binding(binding, errors);
        validate_operations(&binding.field("spec").field("matchResources"), errors);
    },
    ..BINDING
};

/// What the expression of a mutation returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PatchType {
    ApplyConfiguration,
    JsonPatch,
}

/// Each patch type with its name, and the field that holds its expression.
const PATCH_TYPES: [(PatchType, &str, &str); 2] = [
    (PatchType::ApplyConfiguration, "ApplyConfiguration", "applyConfiguration"),
    (PatchType::JsonPatch, "JSONPatch", "jsonPatch"),
];

fn validate(policy: &At<'_, '_>, errors: &mut Errors) {
    validate_policy(policy, errors);
    let spec = policy.field("spec");
    validate_operations(&spec.field("matchConstraints"), errors);
    let mutations = spec.field("mutations");
    if mutations.len() == 0 {
        errors.required(&mutations, "mutations must contain at least one item");
    }
    let reinvocation = spec.field("reinvocationPolicy");
    errors.non_empty(&reinvocation);
    errors.one_of_if_set(&reinvocation, &["IfNeeded", "Never"]);
}

fn validate_operations(matching: &At<'_, '_>, errors: &mut Errors) {
    for rule in matching.field("resourceRules").each() {
        for operation in rule.field("operations").each() {
            if operation.text() == "DELETE" {
                errors.not_supported(&operation, &["*", "CONNECT", "CREATE", "UPDATE"]);
            }
        }
    }
}

pub(super) fn compile_mutations(
    spec: &At<'_, '_>,
    declared: Declarations<'_>,
    budget: &Budget,
    errors: &mut Errors,
) -> Vec<(PatchType, Program)> {
    let declared = Declarations { has_patch_types: true, ..declared };
    let mut programs = Vec::new();
    for mutation in spec.field("mutations").each() {
        let chosen = mutation.field("patchType");
        errors.one_of(&chosen, &PATCH_TYPES.map(|(_, name, _)| name));
        for (patch_type, name, field) in PATCH_TYPES {
            let field = mutation.field(field);
            if name != chosen.text() {
                errors.forbidden_if_set(&field, &format!("requires the patchType {name}"));
                continue;
            }
            let wanted = match patch_type {
                PatchType::ApplyConfiguration => Type::OBJECT,
                PatchType::JsonPatch => Type::list(Type::JSON_PATCH),
            };
            let program = compile(&field.field("expression"), declared, &wanted, budget, errors);
            programs.extend(program.map(|program| (patch_type, program)));
        }
    }
    programs
}
