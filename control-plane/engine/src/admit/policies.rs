//! Applies admission policies to a request: `mutation` changes its object, and `validation` judges it. This module has
//! what both share. A policy has no effect without a binding.

mod matching;
mod mutation;
mod params;
mod report;
mod validation;

use serde_json::Value;
use skiff_api::{Key, Kind, Object, Resource};

use super::ownership::Unmergeable;
use super::webhook::{Attempt, Malformed};
use crate::State;
use crate::cel::{self, Budget, Busy, Error, excerpt};
use crate::kinds::{ConditionError, Programs};
use crate::object::field::{At, Errors};
use crate::object::patch::PatchError;
use matching::Bound;
use params::ParamsError;

pub(crate) use mutation::Reinvocation;
pub(crate) use params::authorize_params;

/// Why a policy has no result. Its `failurePolicy` decides what happens then.
#[derive(Clone, Debug, thiserror::Error)]
enum PolicyError {
    /// The first validation error of the stored policy.
    #[error("{0}")]
    Compile(String),
    #[error(
        "a policy cannot call the webhook that converts {sent} to {wanted}: add {sent} to its rules"
    )]
    Conversion { sent: String, wanted: String },
    #[error("failed to configure binding: {0}")]
    Params(ParamsError),
    #[error("{}", Error::OverBudget)]
    OverBudget,
    #[error(transparent)]
    Condition(ConditionError),
    #[error("expression '{expression}' resulted in error: {why}")]
    Expression { expression: String, why: Error },
    #[error("JSON Patch: {0}")]
    Patch(PatchError),
    #[error("invalid ApplyConfiguration: {0}")]
    Merge(Unmergeable),
    #[error("the mutated object is invalid: {0}")]
    Malformed(Malformed),
    #[error("the mutated object has the unknown field {0:?}")]
    UnknownField(String),
}

impl PolicyError {
    fn of_expression(expression: &str, why: Error) -> Self {
        let expression = excerpt(expression).to_owned();
        Self::Expression { expression, why }
    }
}

impl Attempt<'_> {
    /// Whether the rules of a bound policy match the request.
    pub(crate) fn has_policies(&self, state: &State) -> bool {
        matching::bound(self, state).next().is_some()
    }

    /// Whether the rules of a bound mutating policy match the request.
    pub(crate) fn has_mutating_policies(&self, state: &State) -> bool {
        matching::bound(self, state).any(|bound| bound.is_mutating)
    }

    /// Whether the rules and selectors of a bound policy match a new object.
    pub(crate) fn has_policies_for(&self, state: &State, new: &Object) -> bool {
        matching::bound(self, state)
            .any(|bound| bound.selects(self, state, &Value::Null, &new.to_value()))
    }

    /// The same request, with the name that a new object has in its body.
    fn named<'n>(&'n self, new: &'n Value) -> Attempt<'n> {
        let name = match self.name {
            "" => skiff_api::json::name(new),
            name => name,
        };
        Attempt { name, ..*self }
    }
}

/// A request, with all that policies see of it except the new object.
struct Context<'a> {
    attempt: Attempt<'a>,
    state: &'a State,
    /// The sender's full `UserInfo`, or null.
    user: Value,
    namespace: Value,
    old: &'a Value,
}

impl<'a> Context<'a> {
    fn new(attempt: Attempt<'a>, state: &'a State, user: Value, old: &'a Value) -> Self {
        let namespace = state.get(&Key::cluster(Kind::Namespace, attempt.namespace));
        Self {
            attempt,
            state,
            user,
            namespace: namespace.map(Object::to_value).unwrap_or_default(),
            old,
        }
    }

    /// The `AdmissionRequest`, with the objects in a policy's version.
    fn request(&self, version: &Resource, new: &Value) -> Value {
        let mut request = self.attempt.request(version, "", self.old, new);
        if let Some(short) = request.get_mut("userInfo")
            && self.user.is_object()
        {
            short.clone_from(&self.user);
        }
        request
    }

    /// Calls `evaluate` with each object that a binding passes as `params`, or once with null.
    fn for_each_param(
        &self,
        bound: &Bound<'_>,
        budget: &Budget,
        mut evaluate: impl FnMut(&Value) -> Result<(), PolicyError>,
    ) -> Result<(), PolicyError> {
        let attempt = &self.attempt;
        let is_converted = attempt.of.version() != bound.of.version() && attempt.is_of_own_kind();
        if is_converted && attempt.of.conversion().is_some() {
            return Err(PolicyError::Conversion {
                sent: attempt.of.version().to_owned(),
                wanted: bound.of.version().to_owned(),
            });
        }
        for params in
            params::find(self.state, bound, attempt.namespace).map_err(PolicyError::Params)?
        {
            let bytes = params.as_ref().map_or(0, |(_, object)| object.body().len());
            charge(budget, 100 + bytes / 2)?;
            evaluate(&params.map(|(of, object)| of.read(object)).unwrap_or_default())?;
        }
        Ok(())
    }
}

/// Counts work that is done between expressions.
fn charge(budget: &Budget, units: usize) -> Result<(), PolicyError> {
    budget.spend(units);
    if budget.is_spent() {
        return Err(PolicyError::OverBudget);
    }
    Ok(())
}

/// A binding with the expressions of its policy.
type Compiled<'a> = (&'a Bound<'a>, &'a Result<Programs, PolicyError>);

/// Compiles each policy on first use. Concurrent requests may each do so; none waits for another.
fn compile<'a>(all: &'a [Bound<'a>]) -> Result<Vec<Compiled<'a>>, Busy> {
    let compile = |bound: &'a Bound<'a>| {
        let policy = &bound.policy;
        if let Some(known) = policy.programs.get() {
            return Ok((bound, known));
        }
        let compiled = cel::metered(|budget| {
            let mut errors = Errors::default();
            let programs = Programs::compile(&At::root(&policy.spec), budget, &mut errors);
            errors.lines().next().map(PolicyError::Compile).map_or(Ok(programs), Err)
        })?;
        Ok((bound, policy.programs.get_or_init(|| compiled)))
    };
    all.iter().map(compile).collect()
}
