//! Evaluates ValidatingAdmissionPolicies. Never changes an object.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::Status;
use skiff_objects::AdmissionPolicySpec;

use super::matching::{self, Bound};
use super::report::{self, Report};
use super::{Context, PolicyError, compile};
use crate::State;
use crate::admit::webhook::Attempt;
use crate::cel::{self, Budget, Error, Evaluator, Val, excerpt};
use crate::kinds::Programs;

impl Attempt<'_> {
    /// Evaluates all matching validating policies. `user` returns the sender's full `UserInfo`, or null.
    pub(crate) fn evaluate_policies(
        &self,
        state: &State,
        user: impl Fn() -> Value,
        old: &Value,
        new: &Value,
    ) -> Result<Report, Status> {
        let attempt = self.named(new);
        let all: Vec<Bound<'_>> = matching::bound(&attempt, state)
            .filter(|policy| !policy.is_mutating && policy.selects(&attempt, state, old, new))
            .collect();
        if all.is_empty() {
            return Ok(Report::default());
        }
        let compiled = compile(&all)?;
        let context = Context::new(attempt, state, user(), old);
        let mut requests = BTreeMap::new();
        for policy in &all {
            requests
                .entry(policy.of.api_version())
                .or_insert_with(|| context.request(&policy.of, new));
        }
        Ok(cel::metered(|budget| {
            let mut report = Report::default();
            for (bound, programs) in &compiled {
                let request = requests.get(&bound.of.api_version()).unwrap_or(&Value::Null);
                let mut run = Run { context: &context, bound, budget, report: &mut report };
                let programs = programs.as_ref().map_err(Clone::clone);
                if let Err(why) = programs.and_then(|programs| run.evaluate(programs, request)) {
                    run.error(&why, 0);
                }
            }
            report
        })?)
    }
}

/// The evaluation of one binding.
struct Run<'a> {
    context: &'a Context<'a>,
    bound: &'a Bound<'a>,
    budget: &'a Budget,
    report: &'a mut Report,
}

impl Run<'_> {
    fn evaluate(&mut self, programs: &Programs, request: &Value) -> Result<(), PolicyError> {
        let context = self.context;
        context.for_each_param(self.bound, self.budget, |params| {
            let inputs = context.attempt.inputs(context.state, request, &context.namespace, params);
            let mut evaluator = Evaluator::new(&inputs, &programs.variables, self.budget);
            match programs.conditions.hold(&mut evaluator) {
                Ok(true) => self.validate(programs, &mut evaluator)?,
                Ok(false) => {}
                Err(why) => self.error(&PolicyError::Condition(why), 0),
            }
            Ok(())
        })
    }

    /// Fails only at the cost limit, which ends the binding's evaluation.
    fn validate<'p>(
        &mut self,
        programs: &'p Programs,
        evaluator: &mut Evaluator<'_, 'p>,
    ) -> Result<(), PolicyError> {
        let spec = AdmissionPolicySpec::of(&self.bound.policy.spec);
        for (index, (validation, (program, message))) in
            spec.validations().iter().zip(&programs.validations).enumerate()
        {
            let source = validation.expression();
            match evaluator.is_true(program) {
                Ok(true) => {}
                Ok(false) => {
                    let message = evaluator.message(message.as_ref()).unwrap_or_else(|| {
                        match excerpt(validation.message()).trim() {
                            "" => format!("failed expression: {}", excerpt(source).trim()),
                            fixed => fixed.to_owned(),
                        }
                    });
                    self.violation(&message, validation.reason(), index);
                }
                Err(why) => self.expression_error(source, why, index)?,
            }
        }
        for (annotation, program) in spec.audit_annotations().iter().zip(&programs.annotations) {
            let why = match evaluator.value(program) {
                Ok(Val::Null) => continue,
                Ok(Val::Str(value)) => {
                    self.budget.spend(report::COST);
                    self.report.annotate(
                        format!("{}/{}", self.bound.policy_name(), annotation.key()),
                        excerpt(&value).trim(),
                    );
                    continue;
                }
                Ok(_) => Error::Failed("the result must be a string or null".into()),
                Err(why) => why,
            };
            self.expression_error(annotation.value_expression(), why, 0)?;
        }
        Ok(())
    }

    fn expression_error(
        &mut self,
        source: &str,
        why: Error,
        index: usize,
    ) -> Result<(), PolicyError> {
        if why == Error::OverBudget {
            return Err(PolicyError::of_expression(source, why));
        }
        self.error(&PolicyError::of_expression(source, why), index);
        Ok(())
    }

    fn error(&mut self, why: &PolicyError, index: usize) {
        self.budget.spend(report::COST);
        if !self.bound.ignores_failures() {
            self.violation(&why.to_string(), "", index);
        }
    }

    fn violation(&mut self, message: &str, reason: &str, index: usize) {
        self.budget.spend(report::COST);
        self.report.add(&self.context.attempt, self.bound, message, reason, index);
    }
}
