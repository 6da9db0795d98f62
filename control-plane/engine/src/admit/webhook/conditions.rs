//! Evaluates a webhook's `matchConditions`, and gives CEL expressions their view of a request.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::json::text;
use skiff_api::{Reason, Status};

use super::{Attempt, Match};
use crate::State;
use crate::cel::{self, Authorizer, Budget, Evaluator, Val, excerpt};
use crate::kinds::Conditions;
use crate::object::field::{At, Errors};
use crate::rbac::Subject;

impl Attempt<'_> {
    /// Whether a webhook's conditions allow a call. `review` is the `AdmissionReview`
    /// for the call. A stored condition that does not compile counts as true, and adds to `warnings`.
    ///
    /// # Errors
    /// 403 if a condition fails and the `failurePolicy` is `Fail`; 429 if the server is overloaded.
    pub fn meets_conditions(
        &self,
        state: &State,
        to: &Match<'_>,
        review: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<bool, Status> {
        let all = to.configuration.cached(|| {
            let value = to.configuration.to_value();
            cel::metered(|budget| compile(&At::root(&value), budget))
        })?;
        let (Some((conditions, fault)), Some(request)) =
            (all.get(&to.hook.name), review.get("request"))
        else {
            return Ok(true);
        };
        warnings.extend(fault.clone());
        if conditions.is_empty() {
            return Ok(true);
        }
        let inputs = self.inputs(state, request, &Value::Null, &Value::Null);
        match cel::metered(|budget| conditions.hold(&mut Evaluator::new(&inputs, &[], budget)))? {
            Ok(true) => Ok(true),
            Err(why) if !to.hook.fails_open => Err(Status::failure(
                Reason::Forbidden,
                format!("admission webhook {:?} cannot be matched: {why}", to.hook.name),
            )),
            Ok(false) | Err(_) => Ok(false),
        }
    }

    /// The values of the inputs that `crate::kinds` declares, for an `AdmissionRequest`.
    pub(in crate::admit) fn inputs<'v>(
        &'v self,
        state: &'v State,
        request: &'v Value,
        namespace: &'v Value,
        params: &'v Value,
    ) -> [Val<'v>; 7] {
        let who = Subject { user: self.user, groups: self.groups };
        let target =
            ["/resource/group", "/resource/resource", "/subResource", "/namespace", "/name"];
        [
            Val::untyped(skiff_api::json::at(request, "/object")),
            Val::untyped(skiff_api::json::at(request, "/oldObject")),
            Val::untyped(request),
            Val::untyped(namespace),
            Authorizer::value(state.policy(), who, [""; 5]),
            Authorizer::value(state.policy(), who, target.map(|pointer| text(request, pointer))),
            Val::untyped(params),
        ]
    }
}

/// The conditions of each webhook by its name, and a warning if one is invalid.
fn compile(
    configuration: &At<'_, '_>,
    budget: &Budget,
) -> BTreeMap<String, (Conditions, Option<String>)> {
    let mut all = BTreeMap::new();
    for hook in configuration.field("webhooks").each() {
        let (name, mut errors) = (hook.field("name").text(), Errors::default());
        let conditions = Conditions::compile(&hook, false, budget, &mut errors);
        let fault = errors.lines().next().map(|line| {
            format!("admission webhook {name:?} has an invalid condition: {}", excerpt(&line))
        });
        all.insert(name.to_owned(), (conditions, fault));
    }
    all
}
