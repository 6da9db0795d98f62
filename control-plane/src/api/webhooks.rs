//! Calls admission webhooks for a write: the mutating ones in sequence before admission, the validating ones
//! concurrently after it. The engine's `webhook` module decides which webhooks match and what their responses mean.

mod client;

use std::borrow::Cow;

use futures_util::future::join_all;
use serde_json::Value;
use skiff_api::fault::Refusal;
use skiff_api::{Millis, Resource, Status};
use skiff_engine::admit::webhook::{Attempt, Match, Verdict};
use skiff_engine::write::{Admitted, Phase, WebhookCall, WriteProgress};
use skiff_engine::{Stamper, State, admit};

pub(crate) use client::Webhooks;

/// A write and the webhooks whose rules match it.
pub(crate) struct Review<'a> {
    webhooks: &'a Webhooks,
    state: &'a State,
    attempt: Attempt<'a>,
    matches: Vec<Match<'a>>,
}

/// Why webhooks have not allowed a write.
#[derive(Debug)]
pub(crate) struct Denied {
    /// The response for the client.
    pub(crate) status: Box<Status>,
    pub(crate) code: Refusal,
}

impl From<Status> for Denied {
    fn from(status: Status) -> Self {
        Self { status: Box::new(status), code: Refusal::Other }
    }
}

impl From<Denied> for Box<Status> {
    fn from(denied: Denied) -> Self {
        denied.status
    }
}

impl Webhooks {
    /// Calls webhooks at each step where the engine's write path needs them, until the request is admitted.
    ///
    /// # Errors
    /// The first denial by a webhook, or an error from a later step of the write path.
    pub(crate) async fn resolve<'a>(
        &self,
        mut step: WriteProgress<'a>,
    ) -> Result<Admitted<'a>, Denied> {
        loop {
            let mut call = match step {
                WriteProgress::Admitted(admitted) => return Ok(admitted),
                WriteProgress::Webhooks(call) => call,
            };
            let warnings = self.answer(&mut call).await?;
            step = call.resume(warnings)?;
        }
    }

    /// Calls the webhooks of one step. Returns their warnings.
    ///
    /// # Errors
    /// The first denial.
    pub(crate) async fn answer(&self, call: &mut WebhookCall<'_>) -> Result<Vec<String>, Denied> {
        match (self.review(call.state(), call.attempt), call.phase) {
            (Some(review), Phase::Mutate) => review.mutate(&call.old, &mut call.new).await,
            (Some(review), Phase::Validate) => review.validate(&call.old, &call.new).await,
            (Some(review), Phase::Both) => review.both(&call.old, &mut call.new).await,
            (None, _) => Ok(Vec::new()),
        }
    }

    /// Starts the review of a write; `None` if no webhook's rules match it.
    pub(crate) fn review<'a>(
        &'a self,
        state: &'a State,
        attempt: Attempt<'a>,
    ) -> Option<Review<'a>> {
        let matches = attempt.matches(state);
        (!matches.is_empty()).then_some(Review { webhooks: self, state, attempt, matches })
    }
}

impl Review<'_> {
    /// Lets the mutating webhooks change an object. Returns their warnings.
    ///
    /// # Errors
    /// The first denial; 500 for a failed call whose `failurePolicy` is `Fail`, or for a patch that does not apply.
    pub(crate) async fn mutate(&self, old: &Value, new: &mut Value) -> Result<Vec<String>, Denied> {
        let mutating = self.matches.iter().filter(|found| found.is_mutating);
        let (mut warnings, mut seen) = (Vec::new(), Vec::new());
        self.prepare(old, new);
        for found in mutating {
            warnings.extend(self.mutate_by(found, old, new).await?);
            if found.hook.is_reinvoked {
                seen.push((found, new.clone()));
            }
        }
        for (found, left) in seen {
            if left != *new {
                warnings.extend(self.mutate_by(found, old, new).await?);
            }
        }
        Ok(warnings)
    }

    async fn mutate_by(
        &self,
        found: &Match<'_>,
        old: &Value,
        new: &mut Value,
    ) -> Result<Vec<String>, Denied> {
        let verdict = self.call_webhook(found, old, new).await?;
        if !verdict.patch.is_empty() {
            *new = self.patched(found, new, verdict.patch).await?;
            self.prepare(old, new);
        }
        Ok(verdict.warnings)
    }

    /// Whether the CRD's conversion webhook must convert objects for an admission webhook.
    fn converts_for(&self, found: &Match<'_>) -> bool {
        found.of.conversion().is_some()
            && found.of.version() != self.attempt.of.version()
            && self.attempt.is_of_own_kind()
    }

    async fn convert(&self, object: Value, to: &Resource) -> Result<Value, Status> {
        let mut converted = Box::pin(self.webhooks.convert(self.state, to, vec![object])).await?;
        Ok(converted.pop().unwrap_or_default())
    }

    /// An object with the fields of the custom resource version that a webhook expects.
    async fn converted<'v>(
        &self,
        found: &Match<'_>,
        object: &'v Value,
    ) -> Result<Cow<'v, Value>, Status> {
        if object.is_null() || !self.converts_for(found) {
            return Ok(Cow::Borrowed(object));
        }
        self.convert(object.clone(), &found.of).await.map(Cow::Owned)
    }

    async fn patched(
        &self,
        by: &Match<'_>,
        object: &Value,
        patch: Vec<Value>,
    ) -> Result<Value, Status> {
        if !self.converts_for(by) {
            return self.attempt.patched(by, object, patch);
        }
        let object = self.converted(by, object).await?;
        let in_version = Attempt { of: &by.of, ..self.attempt };
        let patched = in_version.patched(by, &object, patch)?;
        self.convert(patched, self.attempt.of).await
    }

    fn prepare(&self, old: &Value, new: &mut Value) {
        let attempt = &self.attempt;
        if attempt.is_of_own_kind() && !new.is_null() {
            admit::prepare(&attempt.of.internal(), attempt.namespace, old, new);
        }
    }

    /// Calls the validating webhooks. Returns their warnings.
    ///
    /// # Errors
    /// The first denial; 500 for a failed call whose `failurePolicy` is `Fail`.
    pub(crate) async fn validate(&self, old: &Value, new: &Value) -> Result<Vec<String>, Denied> {
        let validating = self.matches.iter().filter(|found| !found.is_mutating);
        let calls: Vec<_> = validating.map(|found| self.call_webhook(found, old, new)).collect();
        let mut warnings = Vec::new();
        for verdict in join_all(calls).await {
            warnings.extend(verdict?.warnings);
        }
        Ok(warnings)
    }

    /// Calls the mutating and then the validating webhooks. Used for writes that have no built-in admission step
    /// between the two phases.
    ///
    /// # Errors
    /// As for [`Review::mutate`].
    pub(crate) async fn both(&self, old: &Value, new: &mut Value) -> Result<Vec<String>, Denied> {
        let mut warnings = self.mutate(old, new).await?;
        warnings.extend(self.validate(old, new).await?);
        Ok(warnings)
    }

    async fn call_webhook(
        &self,
        found: &Match<'_>,
        old: &Value,
        new: &Value,
    ) -> Result<Verdict, Denied> {
        if !self.attempt.is_selected(self.state, found.hook, old, new) {
            return Ok(Verdict::default());
        }
        let (old, new) = (self.converted(found, old).await?, self.converted(found, new).await?);
        let (old, new) = (old.as_ref(), new.as_ref());
        let uid = Stamper::new(Millis(0), rand::random()).uid();
        let review = self.attempt.review(found, uid.as_str(), old, new);
        let mut warnings = Vec::new();
        if !self.attempt.meets_conditions(self.state, found, &review, &mut warnings)? {
            return Ok(Verdict::default());
        }
        let review = review.to_string();
        // Boxed, so that the futures of requests without webhooks do not reserve space for a TLS connection.
        let call = Box::pin(self.webhooks.post(
            self.state,
            &found.hook.client,
            found.hook.timeout,
            review.into(),
        ));
        let answer = call.await.map_err(|why| format!("failed to call webhook: {why}"));
        let verdict = answer.and_then(|body| {
            let read = Verdict::read(found, uid.as_str(), &body);
            read.map_err(|why| format!("received invalid webhook response: {why}"))
        });
        let mut code = Refusal::Other;
        let mut verdict = verdict.unwrap_or_else(|why| {
            let webhook = found.hook.name.clone();
            code = Refusal::WebhookUnavailable { webhook };
            tracing::warn!(webhook = found.hook.name, why, "call to an admission webhook failed");
            Verdict::failed(found, &why)
        });
        verdict.warnings.extend(warnings);
        let denial = verdict.denial.take().map(Box::new);
        denial.map_or(Ok(verdict), |status| Err(Denied { status, code }))
    }
}
