//! Admission of deletions. An object is removed immediately, unless it is a running pod with a grace period or has
//! finalizers. In those cases it is first marked with `deletionTimestamp`.

use serde_json::Value;
use skiff_api::{Kind, Millis, Object, Reason, Status};
use skiff_objects::{Namespace, Pod};

use super::identity::check_preconditions;
use super::{Request, finish};
use crate::kinds::{CLEANUP, metadata};
use crate::object::edit::entry;

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// Default grace period for a pod without `terminationGracePeriodSeconds`.
const GRACE_SECONDS: i64 = 30;

/// System namespaces, which cannot be deleted.
const PROTECTED: [&str; 3] = ["default", "kube-public", "kube-system"];

/// What happens to the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are deleted after their owner.
    Background,
    /// Dependents are deleted before their owner.
    Foreground,
    /// Dependents are kept.
    Orphan,
}

/// The options of a delete request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Grace period in seconds. `None` uses the object's own.
    pub grace_seconds: Option<i64>,
    /// What happens to dependents. With `None`, the object's finalizers decide.
    pub propagation: Option<Propagation>,
    /// Precondition: the object must have this UID.
    pub uid: Option<String>,
    /// Precondition: the object must have this resourceVersion.
    pub resource_version: Option<String>,
}

impl DeleteOptions {
    /// Parses a `metav1.DeleteOptions`. Null gives the defaults.
    ///
    /// # Errors
    /// 400 for a field of the wrong type, 422 for an unknown propagation policy.
    pub fn parse(value: &Value) -> Result<Self, Status> {
        let bad =
            |what: &str| Status::failure(Reason::BadRequest, format!("DeleteOptions: {what}"));
        let get = |name: &str| value.get(name).filter(|found| !found.is_null());
        let text = |value: &Value| {
            value.as_str().map(str::to_owned).ok_or_else(|| bad("preconditions must be strings"))
        };
        let grace_seconds = get("gracePeriodSeconds")
            .map(|found| found.as_i64().ok_or_else(|| bad("gracePeriodSeconds must be a number")))
            .transpose()?;
        let condition =
            |name: &str| get("preconditions")?.get(name).filter(|found| !found.is_null());
        let orphan = get("orphanDependents").and_then(Value::as_bool);
        let policy = get("propagationPolicy").map(|found| found.as_str().unwrap_or(""));
        Ok(Self {
            grace_seconds,
            propagation: Propagation::parse(policy, orphan)?,
            uid: condition("uid").map(text).transpose()?,
            resource_version: condition("resourceVersion").map(text).transpose()?,
        })
    }
}

impl Propagation {
    fn parse(policy: Option<&str>, orphan: Option<bool>) -> Result<Option<Self>, Status> {
        let invalid = |message: String| Err(Status::failure(Reason::Invalid, message));
        match (policy, orphan) {
            (Some(_), Some(_)) => invalid(
                "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Invalid value: \
                 orphanDependents and deletionPropagation cannot be both set"
                    .into(),
            ),
            (Some("Background"), None) | (None, Some(false)) => Ok(Some(Self::Background)),
            (Some("Foreground"), None) => Ok(Some(Self::Foreground)),
            (Some("Orphan"), None) | (None, Some(true)) => Ok(Some(Self::Orphan)),
            (None, None) => Ok(None),
            (Some(other), None) => invalid(format!(
                "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Unsupported value: \
                 {other:?}: supported values: \"Foreground\", \"Background\", \"Orphan\", \"nil\""
            )),
        }
    }
}

/// The outcome of admitting a delete request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// Remove the object.
    Now,
    /// Store this copy of the object, which is marked for deletion. It is removed once its grace period has ended and
    /// it has no finalizers.
    Mark(Object),
    /// The object is already being deleted, and this request changes nothing.
    Unchanged(Object),
}

/// Admits a delete request.
///
/// # Errors
/// 409 if a precondition fails, 403 for a system namespace or a system priority class.
pub fn delete(
    old: &Object,
    options: &DeleteOptions,
    request: &Request<'_>,
) -> Result<Deletion, Status> {
    let key = old.key();
    check_preconditions(
        old,
        options.uid.as_deref().unwrap_or(""),
        options.resource_version.as_deref().unwrap_or(""),
    )?;
    if key.kind == Kind::Namespace && PROTECTED.contains(&key.name.as_ref()) {
        let why = "this namespace may not be deleted";
        return Err(Status::forbidden(key.kind, &key.name, why));
    }
    if key.kind == Kind::PriorityClass && key.name.starts_with("system-") {
        let why = "this is a system priority class and cannot be deleted";
        return Err(Status::forbidden(key.kind, &key.name, why));
    }
    let mut value = old.to_value();
    let mut finalizers = finalizers(old, options.propagation);
    if key.kind == Kind::CustomResourceDefinition
        && old.meta().deletion.is_none()
        && !finalizers.contains(&CLEANUP.into())
    {
        finalizers.push(CLEANUP.into());
    }
    let grace = grace_seconds(old, Pod::of(&value), options);
    if grace == 0 && finalizers.is_empty() && !holds_namespace(key.kind, &value) {
        return Ok(Deletion::Now);
    }
    let meta = entry(&mut value, "metadata");
    if finalizers.is_empty() {
        meta.remove("finalizers");
    } else {
        meta.insert("finalizers".into(), finalizers.into());
    }
    match old.meta().deletion {
        None => metadata::mark_deleted(&mut value, request.stamp.at, grace),
        Some(running) if running.grace.as_secs().cast_signed() > grace => {
            let begun = running.due.0.saturating_sub(millis(running.grace));
            metadata::set_deletion_time(&mut value, Millis(begun), grace);
        }
        Some(_) => {}
    }
    if key.kind == Kind::Namespace {
        entry(&mut value, "status").insert("phase".into(), "Terminating".into());
    }
    let new = finish(key.kind, value)?;
    if new.same_content(old) {
        return Ok(Deletion::Unchanged(old.clone()));
    }
    Ok(Deletion::Mark(new))
}

/// A pod that was removed at once, as the response to the request shows it: marked for deletion at `now`.
///
/// # Errors
/// 400 if the stored pod is malformed.
pub fn as_deleted(pod: &Object, now: Millis) -> Result<Object, Status> {
    let mut value = pod.to_value();
    metadata::mark_deleted(&mut value, now, 0);
    Ok(finish(pod.kind(), value)?.with_revision(pod.revision()))
}

/// Whether an object marked for deletion has no grace period and no finalizers left. After an update that removes the
/// last finalizer, the caller must remove the object instead of storing it.
#[must_use]
pub fn is_removable(object: &Object) -> bool {
    let Some(deletion) = object.meta().deletion else {
        return false;
    };
    let free = deletion.grace.is_zero() && object.meta().finalizers.is_empty();
    free && (object.kind() != Kind::Namespace
        || !holds_namespace(object.kind(), &object.to_value()))
}

/// Whether the object is a namespace whose `spec.finalizers` still block its removal.
fn holds_namespace(kind: Kind, value: &Value) -> bool {
    kind == Kind::Namespace && !Namespace::of(value).spec().finalizers().is_empty()
}

/// The effective grace period. It is zero except for pods that may be running on a node.
fn grace_seconds(old: &Object, value: &Pod, options: &DeleteOptions) -> i64 {
    let Some(pod) = old.pod() else { return 0 };
    if pod.node.is_none() || pod.phase.is_terminal() {
        return 0;
    }
    let asked = options.grace_seconds.map(|seconds| if seconds < 0 { 1 } else { seconds });
    if let Some(running) = old.meta().deletion {
        let left = running.grace.as_secs().cast_signed();
        return asked.unwrap_or(left);
    }
    asked.unwrap_or_else(|| {
        let own = value.spec().termination_grace_period_seconds_opt();
        // Fenced pods (which must never run twice at once) and StatefulSet pods get a grace period of at least 1 s.
        // With 0, a replacement could start before the node confirms that the old pod has stopped.
        let controller = old.meta().controller().and_then(|owner| owner.served_kind());
        let least = i64::from(pod.fenced || controller == Some(Kind::StatefulSet));
        own.unwrap_or(GRACE_SECONDS).max(least)
    })
}

/// The object's finalizers, with `orphan` and `foregroundDeletion` set to match the propagation policy.
fn finalizers(old: &Object, propagation: Option<Propagation>) -> Vec<Value> {
    let present = old.meta().finalizers.iter().map(AsRef::as_ref);
    let Some(propagation) = propagation else {
        return present.map(Value::from).collect();
    };
    let wanted = match propagation {
        Propagation::Background => None,
        Propagation::Foreground => Some(FOREGROUND),
        Propagation::Orphan => Some(ORPHAN),
    };
    let others = present.filter(|name| *name != ORPHAN && *name != FOREGROUND);
    others.chain(wanted).map(Value::from).collect()
}

fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
