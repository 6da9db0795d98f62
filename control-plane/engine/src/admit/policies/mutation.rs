//! Applies MutatingAdmissionPolicies, in the order of their names. A mutation that fails leaves the object as it was.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::Status;
use skiff_api::schema::Type;
use skiff_objects::AdmissionPolicySpec;

use super::matching::{self, Bound};
use super::{Compiled, Context, PolicyError, charge, compile, report};
use crate::State;
use crate::admit::webhook::Attempt;
use crate::admit::{self, ownership};
use crate::cel::{self, Budget, Evaluator, Program, excerpt};
use crate::kinds::{PatchType, Programs};
use crate::object::patch::{self, Dialect, PatchError};

/// The bytes of JSON whose copying or patching costs one unit of the budget.
const BYTES_PER_UNIT: usize = 16;

/// The bindings with `reinvocationPolicy: IfNeeded` that have seen a request. Each runs once more if the object changes
/// after it.
#[derive(Clone, Default)]
pub(crate) struct Reinvocation {
    /// The bindings after which a policy has changed the object.
    due: BTreeSet<String>,
    /// The others.
    current: BTreeSet<String>,
    /// The object as the policies have left it, if there are such bindings.
    seen: Value,
}

impl Attempt<'_> {
    /// Lets the matching policies change `new`. `user` returns the sender's full `UserInfo`, or null.
    pub(crate) fn mutate_by_policies(
        &self,
        state: &State,
        user: impl Fn() -> Value,
        old: &Value,
        new: &mut Value,
    ) -> Result<Reinvocation, Status> {
        self.mutate(state, user, old, new, None)
    }

    /// Runs the policies once more whose result a later policy or a webhook has changed.
    pub(crate) fn reinvoke_policies(
        &self,
        state: &State,
        user: impl Fn() -> Value,
        old: &Value,
        new: &mut Value,
        earlier: &Reinvocation,
    ) -> Result<(), Status> {
        if !earlier.seen.is_null() {
            self.mutate(state, user, old, new, Some(earlier))?;
        }
        Ok(())
    }

    fn mutate(
        &self,
        state: &State,
        user: impl Fn() -> Value,
        old: &Value,
        new: &mut Value,
        earlier: Option<&Reinvocation>,
    ) -> Result<Reinvocation, Status> {
        let attempt = self.named(new);
        let mut all: Vec<_> =
            matching::bound(&attempt, state).filter(|policy| policy.is_mutating).collect();
        if all.is_empty() || !new.is_object() {
            return Ok(Reinvocation::default());
        }
        all.sort_by(|a, b| a.policy_name().cmp(b.policy_name()));
        let compiled = compile(&all)?;
        let context = Context::new(attempt, state, user(), old);
        let mut prepared = new.clone();
        context.prepare(&mut prepared);
        let (object, mut reinvocation) =
            cel::metered(|budget| context.mutate(&compiled, &prepared, earlier, budget))??;
        if !reinvocation.due.is_empty() || !reinvocation.current.is_empty() {
            reinvocation.seen = object.clone();
        }
        // A request that no policy has changed continues as it was sent.
        if object != prepared {
            *new = object;
        }
        Ok(reinvocation)
    }
}

impl Context<'_> {
    /// Adds defaults and server-owned metadata, as for a mutating webhook.
    fn prepare(&self, object: &mut Value) {
        let attempt = &self.attempt;
        if attempt.is_of_own_kind() {
            admit::prepare(&attempt.of.internal(), attempt.namespace, self.old, object);
        }
    }

    /// One round of all bindings, or of those that are due after the `earlier` round.
    fn mutate(
        &self,
        compiled: &[Compiled<'_>],
        prepared: &Value,
        earlier: Option<&Reinvocation>,
        budget: &Budget,
    ) -> Result<(Value, Reinvocation), Status> {
        let mut run = Run {
            context: self,
            budget,
            object: prepared.clone(),
            copy_cost: copy_cost(prepared),
            old_copy_cost: copy_cost(self.old),
            is_changed: false,
            is_invoked: false,
        };
        let mut later = Reinvocation::default();
        for (bound, programs) in compiled {
            let is_due = earlier.is_none_or(|earlier| {
                earlier.due.contains(bound.name)
                    || (earlier.current.contains(bound.name) && earlier.seen != run.object)
            });
            if !is_due || !bound.selects(&self.attempt, self.state, self.old, &run.object) {
                continue;
            }
            let programs = programs.as_ref().map_err(Clone::clone);
            let done = programs.and_then(|programs| {
                self.for_each_param(bound, budget, |params| run.invoke(bound, programs, params))
            });
            tolerate(bound, done).map_err(|why| self.denial(bound, &why))?;
            if std::mem::take(&mut run.is_changed) {
                later.due.append(&mut later.current);
            }
            let is_repeatable =
                AdmissionPolicySpec::of(&bound.policy.spec).reinvocation_policy() == "IfNeeded";
            if std::mem::take(&mut run.is_invoked) && is_repeatable {
                later.current.insert(bound.name.to_owned());
            }
        }
        Ok((run.object, later))
    }

    fn denial(&self, bound: &Bound<'_>, why: &PolicyError) -> Status {
        let message = format!(
            "MutatingAdmissionPolicy '{}' with binding '{}' denied request: {why}",
            bound.policy_name(),
            bound.name
        );
        report::denial(&self.attempt, message, "Forbidden")
    }
}

/// Applies a policy's `failurePolicy`.
fn tolerate(bound: &Bound<'_>, result: Result<(), PolicyError>) -> Result<(), PolicyError> {
    if bound.ignores_failures() { Ok(()) } else { result }
}

fn copy_cost(object: &Value) -> usize {
    object.to_string().len() / BYTES_PER_UNIT
}

/// An object on its way through the policies.
struct Run<'a> {
    context: &'a Context<'a>,
    budget: &'a Budget,
    object: Value,
    copy_cost: usize,
    old_copy_cost: usize,
    /// Whether the current binding has changed the object.
    is_changed: bool,
    /// Whether the current binding's conditions have held.
    is_invoked: bool,
}

impl Run<'_> {
    fn request(&self, bound: &Bound<'_>) -> Result<Value, PolicyError> {
        charge(self.budget, self.copy_cost + self.old_copy_cost)?;
        Ok(self.context.request(&bound.of, &self.object))
    }

    /// Applies a policy's mutations in order, if its conditions hold. Each sees the result of the one before it.
    fn invoke(
        &mut self,
        bound: &Bound<'_>,
        programs: &Programs,
        params: &Value,
    ) -> Result<(), PolicyError> {
        let context = self.context;
        if !programs.conditions.is_empty() {
            let request = self.request(bound)?;
            let inputs =
                context.attempt.inputs(context.state, &request, &context.namespace, params);
            let mut evaluator = Evaluator::new(&inputs, &programs.variables, self.budget);
            match programs.conditions.hold(&mut evaluator) {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(why) => return tolerate(bound, Err(PolicyError::Condition(why))),
            }
        }
        self.is_invoked = true;
        let written = AdmissionPolicySpec::of(&bound.policy.spec).mutations();
        for (written, (patch_type, program)) in written.iter().zip(&programs.mutations) {
            let mut request = self.request(bound)?;
            let source = match patch_type {
                PatchType::ApplyConfiguration => written.apply_configuration().expression(),
                PatchType::JsonPatch => written.json_patch().expression(),
            };
            let patch = self
                .evaluate(program, programs, &request, params)
                .map_err(|why| PolicyError::of_expression(source, why));
            let shown = request.get_mut("object").map(Value::take).unwrap_or_default();
            tolerate(bound, patch.and_then(|patch| self.apply(bound, shown, *patch_type, patch)))?;
        }
        Ok(())
    }

    fn evaluate(
        &self,
        program: &Program,
        programs: &Programs,
        request: &Value,
        params: &Value,
    ) -> Result<Value, cel::Error> {
        let context = self.context;
        let inputs = context.attempt.inputs(context.state, request, &context.namespace, params);
        let mut evaluator = Evaluator::new(&inputs, &programs.variables, self.budget);
        evaluator.value(program)?.to_json(self.budget)
    }

    /// Patches `shown`, the object in the policy's version, and keeps the result if it is well-formed.
    fn apply(
        &mut self,
        bound: &Bound<'_>,
        shown: Value,
        patch_type: PatchType,
        patch: Value,
    ) -> Result<(), PolicyError> {
        let attempt = &self.context.attempt;
        let mut patched = match patch_type {
            PatchType::ApplyConfiguration => {
                ownership::extended(shown, &patch, attempt.body_schema(&bound.of))
                    .map_err(PolicyError::Merge)?
            }
            PatchType::JsonPatch => match patch::apply(Dialect::Json, Type::any(), shown, patch) {
                // A `test` operation is the condition of its patch.
                Err(PatchError::TestFailed(_)) => return Ok(()),
                result => result.map_err(PolicyError::Patch)?,
            },
        };
        let cost = copy_cost(&patched);
        charge(self.budget, cost)?;
        let unknown = attempt
            .conform_mutated(&bound.of, &self.object, &mut patched)
            .map_err(PolicyError::Malformed)?;
        if let Some(field) = unknown.first() {
            return Err(PolicyError::UnknownField(excerpt(field).to_owned()));
        }
        self.context.prepare(&mut patched);
        self.is_changed |= patched != self.object;
        self.object = patched;
        self.copy_cost = cost;
        Ok(())
    }
}
