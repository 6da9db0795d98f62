//! Compares an update with a stored object that may predate today's defaults.

use serde_json::Value;
use skiff_api::{Object, Resource};

use super::complete;
use crate::kinds::rules;
use crate::object::edit::map;

/// A stored object, prepared for comparison with an update.
pub(super) struct Stored {
    /// The object as Go would serialize it, with today's defaults. Neither then counts as a change.
    pub(super) normalized: Value,
    /// The JSON pointer and the stored value of the pod spec, if it lacks a default.
    older_pod_spec: Option<(String, Value)>,
}

impl Stored {
    pub(super) fn of(of: &Resource, old: &Object) -> Self {
        let mut normalized = if old.kind().is_custom() {
            of.read(old)
        } else {
            let mut value = old.to_value();
            // The status stays as its controller wrote it.
            let status = map(&mut value).remove_entry("status");
            // Ignore errors: the types were checked when the object was written.
            drop(old.kind().schema().conform(&mut value));
            map(&mut value).extend(status);
            value
        };
        let pod_spec = rules(old.kind()).pod.and_then(|pod| {
            let pointer = format!("{pod}/spec");
            let spec = normalized.pointer(&pointer)?.clone();
            Some((pointer, spec))
        });
        complete(of, &mut normalized);
        Self {
            older_pod_spec: pod_spec
                .filter(|(pointer, spec)| normalized.pointer(pointer) != Some(spec)),
            normalized,
        }
    }

    /// Keeps the stored pod spec if `new` differs from it only by defaults, so that its hash stays the same and no pod
    /// is replaced. Returns the normalized object, with the same treatment.
    pub(super) fn keep_unchanged_pod_spec(mut self, new: &mut Value) -> Value {
        if let Some((pointer, stored)) = self.older_pod_spec
            && let Some((was, is)) =
                self.normalized.pointer_mut(&pointer).zip(new.pointer_mut(&pointer))
            && was == is
        {
            was.clone_from(&stored);
            *is = stored;
        }
        self.normalized
    }
}
