//! The points at which the write path applies admission policies, and pauses for admission webhooks.

use serde_json::Value;
use skiff_api::Status;

use super::{Request, Requester, WriteProgress};
use crate::State;
use crate::admit::policies::Reinvocation;
use crate::admit::webhook::{Attempt, Operation};

/// Which webhooks to call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The mutating webhooks.
    Mutate,
    /// The validating webhooks.
    Validate,
    /// The mutating webhooks, then the validating ones.
    Both,
}

/// The rest of the write path. Its argument is the new object, including any changes made by mutating webhooks.
type Continuation<'a> = Box<dyn FnOnce(Value) -> Result<WriteProgress<'a>, Status> + Send + 'a>;

/// A request that waits for webhooks.
pub struct WebhookCall<'a> {
    /// Which webhooks to call.
    pub phase: Phase,
    /// The request, as the webhooks' rules see it.
    pub attempt: Attempt<'a>,
    /// The stored object; null for a create.
    pub old: Value,
    /// The new object, which mutating webhooks change in place; null for a delete.
    pub new: Value,
    request: &'a Request<'a>,
    reinvocation: Reinvocation,
    next: Continuation<'a>,
}

impl<'a> WebhookCall<'a> {
    /// The state that holds the webhooks' configurations.
    #[must_use]
    pub const fn state(&self) -> &'a State {
        self.request.state
    }

    /// Continues after all webhooks have allowed the request.
    ///
    /// # Errors
    /// The refusal of a later step.
    pub fn resume(mut self, warnings: Vec<String>) -> Result<WriteProgress<'a>, Status> {
        let Request { state, requester, .. } = self.request;
        requester.warn(warnings);
        let user = || requester.user_info();
        self.attempt.reinvoke_policies(
            state,
            user,
            &self.old,
            &mut self.new,
            &self.reinvocation,
        )?;
        (self.next)(self.new)
    }
}

/// Applies the MutatingAdmissionPolicies that match a request whose body is not stored, such as an eviction.
///
/// # Errors
/// The first failure of a policy with `failurePolicy: Fail`; 429 if the server is overloaded.
pub fn apply_mutating_policies(
    state: &State,
    requester: &dyn Requester,
    attempt: &Attempt<'_>,
    body: &mut Value,
) -> Result<(), Status> {
    let user = || requester.user_info();
    let reinvocation = attempt.mutate_by_policies(state, user, &Value::Null, body)?;
    attempt.reinvoke_policies(state, user, &Value::Null, body, &reinvocation)
}

/// Applies the ValidatingAdmissionPolicies that match a request. [`super::begin`] does so itself; call this for a request
/// whose body is not stored, such as an eviction or an exec.
///
/// # Errors
/// The first denial; 429 if the server is overloaded.
pub fn apply_policies(
    state: &State,
    requester: &dyn Requester,
    attempt: &Attempt<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let report = attempt.evaluate_policies(state, || requester.user_info(), old, new)?;
    for (key, value) in report.audit_annotations() {
        requester.annotate(key, value);
    }
    requester.warn(report.warnings);
    report.denial.map_or(Ok(()), Err)
}

/// A request that the rules of at least one webhook or admission policy match.
#[derive(Clone, Copy)]
pub(super) struct Reviewed<'a> {
    request: &'a Request<'a>,
    attempt: Attempt<'a>,
    pub(super) has_webhooks: bool,
}

impl<'a> Reviewed<'a> {
    /// Finds out whether any rule matches the request; `None` if none does. `name` is empty for a create.
    pub(super) fn of(
        request: &'a Request<'a>,
        operation: Operation,
        namespace: &'a str,
        name: &'a str,
    ) -> Option<Self> {
        let subject = request.requester.subject();
        let attempt = Attempt {
            operation,
            of: request.of,
            part: request.part,
            namespace,
            name,
            user: subject.user,
            groups: subject.groups,
            dry_run: request.dry_run,
        };
        let has_webhooks = !attempt.matches(request.state).is_empty();
        (has_webhooks || attempt.has_policies(request.state)).then_some(Self {
            request,
            attempt,
            has_webhooks,
        })
    }

    /// Applies the policies of a phase. Then asks the caller to call webhooks, and to continue with `next`.
    pub(super) fn call(
        self,
        phase: Phase,
        old: Value,
        mut new: Value,
        next: impl FnOnce(Value) -> Result<WriteProgress<'a>, Status> + Send + 'a,
    ) -> Result<WriteProgress<'a>, Status> {
        let Request { state, requester, .. } = *self.request;
        let reinvocation = match phase {
            Phase::Mutate => {
                let user = || requester.user_info();
                self.attempt.mutate_by_policies(state, user, &old, &mut new)?
            }
            Phase::Validate | Phase::Both => {
                apply_policies(state, requester, &self.attempt, &old, &new)?;
                Reinvocation::default()
            }
        };
        let call = WebhookCall {
            phase,
            attempt: self.attempt,
            old,
            new,
            request: self.request,
            reinvocation,
            next: Box::new(next),
        };
        if self.has_webhooks {
            Ok(WriteProgress::Webhooks(Box::new(call)))
        } else {
            call.resume(Vec::new())
        }
    }

    /// Whether the rules of a mutating webhook or policy match.
    pub(super) fn may_mutate(self) -> bool {
        let state = self.request.state;
        let webhooks = self.attempt.matches(state);
        webhooks.iter().any(|found| found.is_mutating) || self.attempt.has_mutating_policies(state)
    }
}
