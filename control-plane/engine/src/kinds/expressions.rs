//! Compiles the CEL expressions in an object's fields, and declares the inputs of admission policies and match
//! conditions.

use std::collections::BTreeSet;

use crate::cel::{self, Budget, Declarations, Error, Evaluator, Program, Type, excerpt};
use crate::object::field::{At, Errors};
use crate::object::names;

/// The number of `matchConditions` of a webhook or policy, as in Kubernetes.
const CONDITIONS_MAX: usize = 64;

/// Runs a validation that compiles or evaluates expressions.
pub(super) fn with_budget(errors: &mut Errors, validate: impl Fn(&Budget, &mut Errors)) {
    let found = cel::metered(|budget| {
        let mut found = errors.clone();
        validate(budget, &mut found);
        found
    });
    match found {
        Ok(found) => *errors = found,
        Err(busy) => errors.abort(busy.into()),
    }
}

/// Compiles a required expression, or reports why not.
pub(super) fn compile(
    at: &At<'_, '_>,
    declared: Declarations<'_>,
    wanted: &Type,
    budget: &Budget,
    errors: &mut Errors,
) -> Option<Program> {
    if budget.is_spent() && !errors.is_empty() {
        return None;
    }
    match Program::compile(at.text(), declared, wanted, budget) {
        Ok(program) => return Some(program),
        Err(_) if at.text().trim().is_empty() => errors.required(at, "expression is not specified"),
        Err(why) => {
            errors.invalid_as(at, excerpt(at.text()), &format!("compilation failed: {why}"))
        }
    }
    budget.spend(1000 + at.to_string().len());
    None
}

/// Compiles a `messageExpression`.
pub(super) fn compile_if_set(
    at: &At<'_, '_>,
    declared: Declarations<'_>,
    budget: &Budget,
    errors: &mut Errors,
) -> Option<Program> {
    (!at.text().is_empty()).then(|| compile(at, declared, &Type::String, budget, errors))?
}

pub(super) fn check_message(message: &At<'_, '_>, errors: &mut Errors) {
    match message.text().trim() {
        "" if !message.text().is_empty() => {
            errors.invalid(message, "must be non-empty if specified")
        }
        text if text.contains('\n') => errors.invalid(message, "must not contain line breaks"),
        _ => {}
    }
}

/// The inputs of an expression about a request. `crate::admit` supplies their values in this order.
pub(super) fn request_inputs(has_params: bool) -> Vec<(&'static str, Type)> {
    let kind = Type::object(&["group", "version", "kind"], &[]);
    let resource = Type::object(&["group", "version", "resource"], &[]);
    let strings = Type::list(Type::String);
    let user = Type::object(
        &["username", "uid"],
        &[("groups", strings.clone()), ("extra", Type::map(Type::String, strings))],
    );
    let request = Type::object(
        &["name", "namespace", "operation", "subResource", "requestSubResource"],
        &[
            ("kind", kind.clone()),
            ("requestKind", kind),
            ("resource", resource.clone()),
            ("requestResource", resource),
            ("userInfo", user),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ],
    );
    let mut inputs = vec![
        ("object", Type::Dyn),
        ("oldObject", Type::Dyn),
        ("request", request),
        ("namespaceObject", Type::Dyn),
        ("authorizer", Type::Opaque("Authorizer")),
        ("authorizer.requestResource", Type::Opaque("ResourceCheck")),
    ];
    if has_params {
        inputs.push(("params", Type::Dyn));
    }
    inputs
}

/// A match condition has no value.
#[derive(Clone, Debug, thiserror::Error)]
#[error("match condition '{name}' resulted in error: {why}")]
pub(crate) struct ConditionError {
    name: String,
    why: Error,
}

/// The `matchConditions` of a webhook or policy that compile, with their names.
pub(crate) struct Conditions(Vec<(String, Program)>);

impl Conditions {
    pub(crate) fn compile(
        owner: &At<'_, '_>,
        has_params: bool,
        budget: &Budget,
        errors: &mut Errors,
    ) -> Self {
        let all = owner.field("matchConditions");
        match all.len() {
            0 => return Self(Vec::new()),
            1..=CONDITIONS_MAX => {}
            _ => errors.too_many(&all, CONDITIONS_MAX),
        }
        let declared = Declarations {
            inputs: &request_inputs(has_params),
            variables: &[],
            has_patch_types: false,
        };
        let mut seen = BTreeSet::new();
        let compiled = all.each().filter_map(|item| {
            let name = item.field("name");
            errors.check_required(&name, names::qualified);
            errors.unique(&name, &mut seen);
            Some((
                name.text().to_owned(),
                compile(&item.field("expression"), declared, &Type::Bool, budget, errors)?,
            ))
        });
        Self(compiled.collect())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all are true. A false condition overrides the errors of the others.
    pub(crate) fn hold<'a>(
        &'a self,
        evaluator: &mut Evaluator<'_, 'a>,
    ) -> Result<bool, ConditionError> {
        let mut result = Ok(true);
        for (name, program) in &self.0 {
            match evaluator.is_true(program) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(why) => {
                    let is_final = why == Error::OverBudget;
                    let name = name.clone();
                    result = Err(ConditionError { name, why });
                    if is_final {
                        break;
                    }
                }
            }
        }
        result
    }
}
