//! Validates changes to the placement of a pod that still has scheduling gates. Queueing controllers narrow the set of
//! such a pod's nodes before they remove their gate. No update may widen it.

use serde_json::Value;
use skiff_api::json::items;

use crate::object::edit::{entry, map};
use crate::object::field::{At, Errors};

const TERMS: &str =
    "/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";

/// Checks the node selector and the node affinity, then removes both from `before` and `after`, the copies of the specs
/// whose other fields must be equal.
pub(super) fn take_placement(
    spec: &At<'_, '_>,
    before: &mut Value,
    after: &mut Value,
    errors: &mut Errors,
) {
    let selector = spec.field("nodeSelector");
    let is_kept = |(key, value)| selector.key(key).value() == Some(value);
    if !At::root(before).field("nodeSelector").entries().all(is_kept) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.invalid(&selector, detail);
    }
    let (was, is) = (items(before, TERMS), items(after, TERMS));
    let is_extended = |(was, is)| {
        ["/matchExpressions", "/matchFields"]
            .into_iter()
            .all(|list| items(is, list).starts_with(items(was, list)))
    };
    let is_narrowed = was.len() == is.len() && was.iter().zip(is).all(is_extended);
    if !was.is_empty() && !is_narrowed {
        let detail = "only additions to the existing nodeSelectorTerms are allowed (no mutations or deletions)";
        errors.invalid(&spec.field("affinity").field("nodeAffinity"), detail);
    }
    for spec in [before, after] {
        map(spec).remove("nodeSelector");
        entry(spec, "affinity").remove("nodeAffinity");
    }
}
