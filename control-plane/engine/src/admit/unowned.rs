//! The defaults that Kubernetes sets after it has recorded field ownership. An object's creator does not own them, so
//! another manager can apply them without a conflict.

use serde_json::Value;
use skiff_api::Kind;

use crate::object::edit::entry;

/// The fields of `spec` that will get such a default, because the request does not set them.
pub(super) fn defaults(kind: Kind, request: &Value) -> Vec<&'static str> {
    // The fields of a group are aliases: setting one sets all.
    let groups: &[&[&str]] = match kind {
        Kind::Service => &[&["ipFamilies"], &["ipFamilyPolicy"], &["clusterIPs"]],
        Kind::Pod => &[&["tolerations"], &["serviceAccount", "serviceAccountName"]],
        Kind::Job => &[&["selector"]],
        _ => &[],
    };
    let is_set = |name: &&str| request.get("spec").and_then(|spec| spec.get(name)).is_some();
    groups.iter().filter(|group| !group.iter().any(is_set)).copied().flatten().copied().collect()
}

/// Runs `record` on the object without these fields of `spec`.
pub(super) fn without<T>(
    fields: &[&str],
    object: &mut Value,
    record: impl FnOnce(&mut Value) -> T,
) -> T {
    let remove = |name: &&str| entry(object, "spec").remove_entry(*name);
    let removed: Vec<_> = fields.iter().filter_map(remove).collect();
    let recorded = record(object);
    for (name, value) in removed {
        entry(object, "spec").insert(name, value);
    }
    recorded
}
