//! The write path for all API requests: turns a client's request into a [`Write`] with a revision precondition, or
//! refuses it.
//!
//! The order is Kubernetes': mutating policies and webhooks, defaults, field ownership, validation, authorization of the
//! change (with the RBAC escalation check), validating policies and webhooks, then Service addresses, host names and quota.
//!
//! This module performs no I/O. [`begin`] returns a [`WriteProgress`] when webhooks must be called. [`Admitted::finish`] takes a
//! fresh state as an argument, so that the caller can first take the lock for address and quota allocation.

mod admitted;
mod create;
mod delete;
#[cfg(test)]
mod tests;
mod update;
mod webhooks;

use serde_json::Value;
use skiff_api::{Key, Kind, Object, Reason, Resource, Status, Subresource};
use skiff_objects::Ingress;

pub use self::admitted::{Admitted, Decision};
pub use self::update::{applies_scale, view};
pub use self::webhooks::{Phase, WebhookCall, apply_mutating_policies, apply_policies};
use crate::admit::ownership::Writer;
use crate::admit::{self, DeleteOptions};
use crate::policy::backup::clones;
use crate::policy::escalation::escalation;
use crate::rbac::{Policy, Subject};
use crate::{Stamp, State};

/// What a request asks for.
#[derive(Debug)]
pub enum Operation<'a> {
    /// Creates an object. The namespace is empty for cluster-scoped kinds.
    Create(&'a str, Value),
    /// Replaces an object, or the subresource that the request names.
    Update(&'a Object, Value),
    /// Deletes an object, or evicts a pod if the request names that subresource.
    Delete(&'a Object, &'a DeleteOptions),
    /// Assigns a pod to the node that a Binding names.
    Bind(&'a Object, &'a Value),
    /// Replaces the finalizers of a namespace.
    Finalize(&'a Object, Value),
}

/// A change, as authorization and the audit log see it.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    /// A new object.
    Create(&'a Object),
    /// The old and the new version of an object.
    Update(&'a Object, &'a Object),
    /// An object is deleted, or marked for deletion.
    Delete(&'a Object),
}

impl Change<'_> {
    /// The key of the changed object.
    #[must_use]
    pub fn key(&self) -> &Key {
        match self {
            Self::Create(object) | Self::Update(object, _) | Self::Delete(object) => object.key(),
        }
    }
}

/// The sender of a request. The default method implementations describe Skiff itself, which may do anything.
pub trait Requester: Sync {
    /// The user's name and groups.
    fn subject(&self) -> Subject<'_>;

    /// Whether the user may grant only the rights that they hold.
    fn is_limited_by_rbac(&self) -> bool {
        false
    }

    /// Applies extra authorization rules for this sender to a change, such as the restrictions on what a node may
    /// write.
    ///
    /// # Errors
    /// The refusal to respond with.
    fn authorize(&self, _change: Change<'_>, _state: &State) -> Result<(), Status> {
        Ok(())
    }

    /// The user as Kubernetes' `UserInfo`, for a CertificateSigningRequest.
    fn user_info(&self) -> Value {
        Value::Null
    }

    /// Receives warnings, which the client gets even if the request is refused later.
    fn warn(&self, _warnings: Vec<String>) {}

    /// Receives an annotation for the request's audit event.
    fn annotate(&self, _key: String, _value: String) {}
}

impl Requester for Subject<'_> {
    fn subject(&self) -> Subject<'_> {
        *self
    }
}

/// Everything about a request except its [`Operation`].
pub struct Request<'a> {
    /// The cluster state that the request is checked against.
    pub state: &'a State,
    /// The time, and the UID and name suffix for a new object.
    pub stamp: Stamp,
    /// The sender.
    pub requester: &'a dyn Requester,
    /// The field manager.
    pub writer: Writer<'a>,
    /// The resource that the request names.
    pub of: &'a Resource,
    /// The subresource that the request names.
    pub part: Option<Subresource>,
    /// Whether to decide without writing.
    pub dry_run: bool,
}

/// The progress of a request.
pub enum WriteProgress<'a> {
    /// The caller must call webhooks, then [`WebhookCall::resume`].
    Webhooks(Box<WebhookCall<'a>>),
    /// The request has passed admission.
    Admitted(Admitted<'a>),
}

/// Starts processing a write request, up to the first webhook call or the end of admission.
///
/// # Errors
/// The refusal to respond with.
pub fn begin<'a>(
    request: &'a Request<'a>,
    operation: Operation<'a>,
) -> Result<WriteProgress<'a>, Status> {
    request.requester.warn(crate::kinds::custom::skipped_rules(request.of)?);
    match operation {
        Operation::Create(namespace, value) => create::create(request, namespace, value),
        Operation::Update(old, value) => update::update(request, old, value),
        Operation::Delete(old, options) => delete::delete(request, old, options),
        Operation::Finalize(old, value) => update::finalize(request, old, &value),
        Operation::Bind(pod, binding) => {
            let bound = admit::bind(pod, binding, &request.admission())?;
            Ok(Admitted::update(request, pod, bound))
        }
    }
}

impl<'a> WriteProgress<'a> {
    /// The admitted request, for a caller that cannot call webhooks.
    ///
    /// # Errors
    /// 500 if a webhook's rules match the request.
    pub fn without_webhooks(self) -> Result<Admitted<'a>, Status> {
        match self {
            Self::Admitted(admitted) => Ok(admitted),
            Self::Webhooks(_) => Err(Status::failure(
                Reason::InternalError,
                "an admission webhook matches this request, but this internal write path cannot call webhooks",
            )),
        }
    }
}

impl Request<'_> {
    fn admission(&self) -> admit::Request<'_> {
        admit::Request {
            state: self.state,
            stamp: self.stamp.clone(),
            user: self.requester.subject().user,
            writer: self.writer,
            custom: Some(self.of).filter(|of| of.kind().is_custom()),
        }
    }

    /// Keeps an Ingress of a clone from the original's host names.
    fn confine(&self, namespace: &str, value: &mut Value) -> Result<(), Status> {
        if self.of.kind() == Kind::Ingress {
            let warning = clones::confine_ingress(self.state, namespace, Ingress::of_mut(value))?;
            self.requester.warn(warning.into_iter().collect::<Vec<_>>());
        }
        Ok(())
    }

    fn authorize(&self, change: Change<'_>) -> Result<(), Status> {
        self.requester.authorize(change, self.state)?;
        let (old, new) = match change {
            Change::Create(new) => (None, new),
            Change::Update(old, new) => (Some(old), new),
            Change::Delete(_) => return Ok(()),
        };
        if Policy::has(new.kind()) && self.requester.is_limited_by_rbac() {
            escalation(self.state.policy(), self.requester.subject(), old, new)?;
        }
        if self.requester.is_limited_by_rbac() {
            admit::policies::authorize_params(self.state, self.requester.subject(), old, new)?;
        }
        Ok(())
    }
}
