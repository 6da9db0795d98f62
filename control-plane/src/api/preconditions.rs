//! Kubernetes' rules for the `resourceVersion` and `uid` in the body of a POST or PUT, which differ by kind.

use serde_json::Value;
use skiff_api::{Cause, Kind, Status, Subresource};
use skiff_objects::AnyObject as _;

use super::owner;
use super::request::Call;
use crate::http::response::{Refused, bad_request};

/// Whether a PUT creates the object if it does not exist.
pub(super) fn put_creates(kind: Kind) -> bool {
    let group = kind.info().group;
    matches!(kind, Kind::Service | Kind::Endpoints | Kind::Event | Kind::Lease | Kind::LimitRange)
        || (!kind.is_custom() && matches!(group, "rbac.authorization.k8s.io" | "node.k8s.io"))
}

/// Whether a PUT must name the revision that it replaces.
fn put_needs_revision(kind: Kind) -> bool {
    const GROUPS: [&str; 6] = [
        "admissionregistration.k8s.io",
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "coordination.k8s.io",
        "node.k8s.io",
        "policy",
    ];
    kind.is_custom() || GROUPS.contains(&kind.info().group)
}

/// Whether the client leaves the `resourceVersion` to the server. kubectl removes it from a manifest before a create,
/// and fetches it before a replace. Skiff's own programs send the manifest as it is.
fn is_exempt(call: &Call) -> bool {
    matches!(owner::program(&call.headers), "skiff" | "skiff-agent")
}

fn has_revision(value: &Value) -> bool {
    !matches!(value.metadata().resource_version(), "" | "0")
}

/// Refuses a POST of an object that has a `resourceVersion`. As in Kubernetes, a dry run is not checked.
pub(super) fn check_post(call: &Call, value: &Value) -> Result<(), Refused> {
    let revision = value.metadata().resource_version().parse::<u64>();
    if revision.is_ok_and(|revision| revision > 0) && !is_exempt(call) && !call.dry_run()? {
        return Err(bad_request("resourceVersion should not be set on objects to be created"));
    }
    Ok(())
}

/// Refuses an unconditional PUT of a kind that allows none, such as a Lease.
pub(super) fn check_put(call: &Call, value: &Value) -> Result<(), Refused> {
    let is_scale = call.target.subresource == Some(Subresource::Scale);
    if has_revision(value) || !put_needs_revision(call.target.kind()) || is_scale || is_exempt(call)
    {
        return Ok(());
    }
    let cause = Cause {
        reason: "FieldValueInvalid".into(),
        message: "Invalid value: 0: must be specified for an update".into(),
        field: "metadata.resourceVersion".into(),
    };
    let key = call.key()?;
    Err(Status::invalid(key.kind, &key.name, vec![cause]).into())
}

/// Refuses to create an object from a PUT or an apply with a uid: the uid refers to a deleted object.
pub(super) fn refuse_stale_uid(call: &Call, config: &Value) -> Result<(), Refused> {
    let uid = config.metadata().uid();
    if uid.is_empty() {
        return Ok(());
    }
    let why = format!(
        "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
    );
    let name = call.target.name.as_deref().unwrap_or("");
    Err(Status::conflict(call.target.kind(), name, &why).into())
}
