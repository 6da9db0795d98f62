//! Tells who has changed an object after a point in the journal. A change without an author is a controller's.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::finding::Reference;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{AnyObject as _, HorizontalPodAutoscaler, Parse as _, Workload};

use super::undo::is_undo;
use super::{Edit, Verb};
use crate::Viewer;
use crate::object::diff;

/// The Deployment controller's count of rollouts. It is never restored, and not worth a note.
pub(super) const ROLLOUT_NUMBER: &str = "metadata.annotations.deployment.kubernetes.io/revision";

/// Clients' changes to one object after some point.
pub(super) struct Later<'a> {
    viewer: &'a Viewer,
    key: &'a Key,
    /// Newest first.
    edits: &'a [&'a Edit],
}

impl<'a> Later<'a> {
    pub(super) const fn new(viewer: &'a Viewer, key: &'a Key, edits: &'a [&'a Edit]) -> Self {
        Self { viewer, key, edits }
    }

    /// The last edit with this verb.
    pub(super) fn last(&self, verb: Verb) -> Option<&'a Edit> {
        self.edits.iter().copied().find(|edit| edit.verb() == verb)
    }

    /// The last edit that has changed a field, or may have.
    pub(super) fn editor_of(&self, field: &str) -> Option<&'a Edit> {
        let mut edits = self.edits.iter().copied();
        edits.find(|edit| {
            edit.is_erased() || edit.verb() == Verb::Create || overlaps(edit.changed_paths(), field)
        })
    }

    /// The fields in which `current` differs from a new object because of clients.
    pub(super) fn edited_fields(&self, created: &Object, current: &Value) -> Vec<String> {
        let changes = diff::fields(&created.to_value(), current).into_iter();
        let is_edited = |field: &String| {
            self.edits.iter().any(|edit| edit.is_erased() || overlaps(edit.changed_paths(), field))
        };
        changes.map(|change| change.path).filter(is_edited).collect()
    }

    /// Whether `current` is a different object than `old`, and not one that an undo has brought back.
    pub(super) fn is_replacement(&self, old: &Object, current: &Value) -> bool {
        current.metadata().uid() != old.meta().uid.as_str()
            && self.last(Verb::Create).is_none_or(|edit| !is_undo(&edit.author))
    }

    /// Who made an edit, as far as the user may know.
    pub(super) fn describe(&self, edit: Option<&Edit>) -> String {
        let Some(Edit { author, revision, .. }) = edit else {
            return "a controller".to_owned();
        };
        if *author.user == *self.viewer.user || self.viewer.may("get", self.key, "history") {
            format!("{} with {} (revision {revision})", author.user, author.program)
        } else {
            "another user".to_owned()
        }
    }

    /// The controller that owns a field in which two versions differ. `None` if a client has changed it.
    pub(super) fn controller_of(&self, field: &str, versions: [&Value; 2]) -> Option<String> {
        // An autoscaler neither stops a workload nor starts one that has no replicas.
        let is_running = |version: &&Value| Workload::of(version).spec().replicas() > 0;
        if field == "spec.replicas"
            && versions.iter().all(is_running)
            && let Some(autoscaler) = self.autoscaler()
        {
            return Some(if self.viewer.may_get(autoscaler) {
                Reference::from(autoscaler).to_string()
            } else {
                "its autoscaler".to_owned()
            });
        }
        (field == ROLLOUT_NUMBER || self.editor_of(field).is_none())
            .then(|| "the controller that has changed it".to_owned())
    }

    fn autoscaler(&self) -> Option<&'a Key> {
        let mut all =
            self.viewer.state.list(Kind::HorizontalPodAutoscaler, Some(&self.key.namespace));
        let found = all.find(|autoscaler| {
            let value = autoscaler.parse::<HorizontalPodAutoscaler>();
            value.spec().scale_target_ref().kind() == self.key.kind.info().name
                && value.spec().scale_target_ref().name() == &*self.key.name
        });
        found.map(Object::key)
    }
}

/// Whether one of the paths is the field, contains it, or is a part of it.
fn overlaps(paths: &BTreeSet<String>, field: &str) -> bool {
    let mut outer = field.match_indices(['.', '[']).filter_map(|(end, _)| field.get(..end));
    let mut longer = paths.range(field.to_owned()..).take_while(|path| path.starts_with(field));
    outer.any(|path| paths.contains(path)) || longer.any(|path| diff::is_within(path, field))
}
