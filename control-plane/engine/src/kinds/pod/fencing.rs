//! Reads a pod's lease, and keeps its fencing annotations from changing.

use std::time::Duration;

use skiff_api::Object;
use skiff_api::fence::{FENCED, FENCING_LEASE, LEASE};
use skiff_objects::settings;

use crate::object::field::{At, Errors};

/// The length of a pod's lease. An invalid value, which an older server may have stored, counts as absent.
pub(crate) fn lease_length(pod: &Object) -> Duration {
    settings::FENCING_LEASE.stored(pod).unwrap_or(LEASE)
}

/// The annotations are immutable, also via subresources, because the node and every leader must agree on whether a pod
/// is fenced, and for how long it may run.
pub(super) fn validate_update(old: &Object, new: &At<'_, '_>, errors: &mut Errors) {
    let meta = new.field("metadata");
    let annotations = meta.field("annotations");
    let word = annotations.key(FENCED);
    if old.pod().is_some_and(|view| view.fenced != (word.text() == "true")) {
        errors.invalid(&word, "field is immutable");
    }
    let length = annotations.key(FENCING_LEASE);
    if settings::FENCING_LEASE.parse(length.text()).unwrap_or(LEASE) != lease_length(old) {
        errors.invalid(&length, "field is immutable");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_length_is_immutable() {
        let pod = |length: &str| {
            serde_json::json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "d", "annotations": {FENCING_LEASE: length}}})
        };
        let old = Object::from_value(pod("30s")).unwrap();
        for (length, is_allowed) in [("30s", true), ("10s", false), ("1m", false), ("", false)] {
            let mut errors = Errors::default();
            validate_update(&old, &At::root(&pod(length)), &mut errors);
            assert_eq!(errors.is_empty(), is_allowed, "{length}");
        }
    }
}
