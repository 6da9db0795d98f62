//! Computes the steps that return one object to a past time. Unlike the undo of a command, it overwrites what clients
//! have changed since. It never overwrites what controllers own.

use skiff_api::finding::Reference;
use skiff_api::{Key, Kind, Millis, Object, Reason, Revision, Status};
use skiff_objects::{Parse as _, PersistentVolumeClaim, WorkloadSpec};

use super::later::Later;
use super::undo::{Inverse, UndoWrite};
use super::{Edit, LOADED_BYTES_MAX, Past};
use crate::object::diff;
use crate::policy::backup::contents::is_derived;

/// Fields that the cluster assigns to each new object, so they do not pass to another one of the same name.
const ASSIGNED: [&str; 8] = [
    "metadata.finalizers",
    "metadata.ownerReferences",
    "metadata.annotations.pv.kubernetes",
    "metadata.annotations.volume.kubernetes",
    "spec.clusterIP",
    "spec.clusterIPs",
    "spec.nodeName",
    "spec.volumeName",
];

impl Past<'_> {
    /// The steps that make an object what it was at a time. A deleted object returns with its dependents.
    ///
    /// # Errors
    /// The user cannot read that version, or the cluster creates and deletes the object by itself.
    pub fn return_to(&self, key: &Key, time: Millis) -> Result<Inverse, Status> {
        let state = &self.viewer.state;
        let object = Reference::from(key);
        let refuse = |reason, why: String| {
            Status::failure(reason, format!("cannot return {object} to {}: {why}", time.rfc3339()))
        };
        let past = self.state_at(time, key)?.state;
        let is_live = |object: &&Object| object.meta().deletion.is_none();
        let mut inverse = Inverse::default();
        let mut owners = Vec::new();
        match (past.get(key).filter(is_live), state.get(key).filter(is_live)) {
            (None, None) => {
                return Err(refuse(
                    Reason::NotFound,
                    "it did not exist then, and does not now".into(),
                ));
            }
            (Some(object), None) | (None, Some(object)) if is_derived(state, object) => {
                return Err(refuse(
                    Reason::BadRequest,
                    "the cluster creates and deletes it by itself".into(),
                ));
            }
            (None, Some(_)) => {
                inverse.note(format!("{object} did not exist at that time."));
                inverse.steps.push((key.clone(), UndoWrite::Delete));
            }
            (Some(_), None) if state.get(key).is_some() => inverse.still_deleting(key),
            (Some(then), None) => {
                let value = then.to_value();
                if key.kind == Kind::PersistentVolumeClaim
                    && PersistentVolumeClaim::of(&value).status().phase() != "Bound"
                {
                    inverse.note(format!(
                        "Claim {} comes back EMPTY: it had no volume at that time.",
                        key.name
                    ));
                }
                inverse.create(then, value);
                owners.push(then.clone());
            }
            (Some(then), Some(now)) => {
                self.restore_fields(then, now, &mut inverse)?;
                if deletes_claims_when_scaled(now) {
                    owners.push(now.clone());
                }
            }
        }
        let keys = std::slice::from_ref(key);
        self.add_dependents(&|point| point.since <= time, keys, &owners, &mut inverse)?;
        self.complete(inverse, keys, refuse)
    }

    fn restore_fields(
        &self,
        then: &Object,
        now: &Object,
        inverse: &mut Inverse,
    ) -> Result<(), Status> {
        let key = now.key();
        let next = Revision(then.revision().0.saturating_add(1));
        let edits = self.edits(std::slice::from_ref(key), next, usize::MAX);
        if edits.iter().map(Edit::bytes).sum::<usize>() >= LOADED_BYTES_MAX {
            let why = "the object has changed too often since; replace it with the output of `skiff get --at`";
            return Err(Status::failure(Reason::RequestEntityTooLarge, why));
        }
        let edits: Vec<_> = edits.iter().collect();
        let later = Later::new(self.viewer, key, &edits);
        let wanted = then.to_value();
        let current = now.to_value();
        let is_another = then.meta().uid != now.meta().uid;
        let mut kept = Vec::new();
        for field in diff::fields(&current, &wanted).into_iter().map(|change| change.path) {
            if is_another && ASSIGNED.iter().any(|assigned| diff::is_within(&field, assigned)) {
                inverse.note(format!(
                    "{field} stays, because the object has been created again since."
                ));
                kept.push(field);
            } else if let Some(controller) = later.controller_of(&field, [&current, &wanted]) {
                inverse.leave(key, &field, &controller);
                kept.push(field);
            }
        }
        let (value, _) = diff::carry_over_except([&current, &wanted, &current], &kept);
        if !diff::fields(&current, &value).is_empty() {
            inverse.steps.push((key.clone(), UndoWrite::Update(value)));
        }
        Ok(())
    }
}

pub(super) fn deletes_claims_when_scaled(set: &Object) -> bool {
    set.kind() == Kind::StatefulSet
        && set.parse_spec::<WorkloadSpec>().persistent_volume_claim_retention_policy().when_scaled()
            == "Delete"
}
