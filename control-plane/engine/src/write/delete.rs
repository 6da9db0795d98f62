//! The write path for deletions and evictions.

use serde_json::Value;
use skiff_api::{Cause, Kind, Object, Reason, Status, Subresource};

use super::webhooks::Reviewed;
use super::{Admitted, Change, Decision, Phase, Request, WriteProgress};
use crate::Write;
use crate::admit::budget::{self, Exhausted, Refusal};
use crate::admit::webhook::Operation;
use crate::admit::{self, DeleteOptions, Deletion, Propagation};

pub(super) fn delete<'a>(
    request: &'a Request<'a>,
    old: &'a Object,
    options: &DeleteOptions,
) -> Result<WriteProgress<'a>, Status> {
    let key = old.key();
    request.authorize(Change::Delete(old)).map_err(|denied| {
        // A node that retries a pod's deletion may target a new pod with the same name, which it is not allowed to
        // delete. Respond with 404 instead of 403, because the pod that it meant is gone.
        match options.uid.as_deref() {
            Some(uid) if uid != old.meta().uid.as_str() => Status::not_found(key.kind, &key.name),
            Some(_) | None => denied,
        }
    })?;
    let options = DeleteOptions {
        propagation: options.propagation.or_else(|| default_propagation(request, old)),
        ..options.clone()
    };
    let deletion = admit::delete(old, &options, &request.admission())?;
    let next = move |_| Ok(Admitted::decided(request, decide(request, old, deletion)?));
    // Skip the DELETE webhooks for an eviction. Webhooks see it as the creation of an Eviction object, and the caller
    // has already sent them that review.
    let reviewed = Reviewed::of(request, Operation::Delete, &key.namespace, &key.name);
    match reviewed.filter(|_| request.part.is_none()) {
        Some(reviewed) => {
            let old = request.of.internal().read(old);
            reviewed.call(Phase::Both, old, Value::Null, next)
        }
        None => next(Value::Null),
    }
}

/// As in Kubernetes, a request without a propagation policy orphans the pods of a Job or a ReplicationController.
fn default_propagation(request: &Request<'_>, old: &Object) -> Option<Propagation> {
    let meta = old.meta();
    let is_decided = meta.deletion.is_some()
        || meta.finalizers.iter().any(|name| &**name == "foregroundDeletion");
    if is_decided || !matches!(old.kind(), Kind::Job | Kind::ReplicationController) {
        return None;
    }
    let plural = old.kind().info().plural;
    request.requester.warn(vec![format!(
        "child pods are preserved by default when {plural} are deleted; set propagationPolicy=Background to remove them"
    )]);
    Some(Propagation::Orphan)
}

fn decide(request: &Request<'_>, old: &Object, deletion: Deletion) -> Result<Decision, Status> {
    let (object, removes, mut write) = match deletion {
        Deletion::Unchanged(object) => return Ok(Decision::unchanged(object)),
        Deletion::Now => (old.clone(), true, Write::remove(old)),
        Deletion::Mark(new) => {
            let write = Write::replace(old, new.clone());
            (new.with_revision(old.revision()), false, write)
        }
    };
    if request.part == Some(Subresource::Eviction) {
        let evicted = budget::evict(request.state, old, write, request.stamp.at);
        write = evicted.map_err(|why| match &why {
            Refusal::Budget(budget) => over_budget(budget),
            Refusal::LastCopy(_) => Status::failure(Reason::TooManyRequests, why.to_string()),
        })?;
    }
    Ok(Decision { object, removes, write: Some(write) })
}

fn over_budget(why: &Exhausted) -> Status {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    let mut status = Status::failure(Reason::TooManyRequests, message);
    let cause =
        Cause { reason: "DisruptionBudget".into(), message: why.to_string(), field: String::new() };
    status.details.get_or_insert_default().causes.push(cause);
    status
}
