//! Keeps the pods of a restored cluster state away from data that their claim no longer had. The nodes' labels are
//! newer than that state, so each volume waits for its node's report.

use serde_json::Value;
use skiff_api::json::annotation;
use skiff_api::volume::COPY_OF;
use skiff_api::volume::health::{HELD, Hold, IMAGE_VERSION, Inventory};
use skiff_api::volume::inventory::{FORMER_ROLE, Role, data_name};
use skiff_api::volume::replicated::Record;
use skiff_api::{Kind, Object};
use skiff_objects::may_contain;

use super::inventory::{claim_of, held};
use crate::policy::backup::points::was_live;
use crate::{Draft, State, Write};

/// The claims' volumes of a state that is being restored, each with a hold.
pub fn restored(state: &State) -> impl Iterator<Item = Object> {
    let needs_hold = |volume: &Value| {
        Role::of(volume) == Role::Live && data_name(volume).is_some() && Hold::of(volume).is_none()
    };
    let volumes = state.list(Kind::PersistentVolume, None).map(Draft::of);
    volumes.filter(move |draft| needs_hold(&draft.value)).map(|mut draft| {
        draft.annotate(HELD, Some(Hold::Unconfirmed.as_str()));
        draft.object()
    })
}

/// The unknown data that claims were using last.
pub fn rivals(state: &State) -> impl Iterator<Item = Value> {
    let volumes = state.list(Kind::PersistentVolume, None);
    volumes.filter(|volume| may_contain(volume, FORMER_ROLE)).map(Object::to_value).filter(was_live)
}

/// The writes that follow from a node's report, once its unknown data is in the state.
#[must_use]
pub fn reconcile(state: &State, node: &str, answer: &Inventory) -> Vec<Write> {
    let mut writes = Vec::new();
    for (object, value) in held(state, node) {
        let name = data_name(&value).unwrap_or_default();
        let (key, text) = match answer.versions.get(name) {
            Some(version) if Role::of(&value) == Role::Unknown => {
                (IMAGE_VERSION, Some(version.to_string()))
            }
            _ if Hold::of(&value) == Some(Hold::Unconfirmed) && !is_stale(&value, node) => (
                HELD,
                is_superseded(state, &value, answer).then(|| Hold::Superseded.as_str().into()),
            ),
            _ => continue,
        };
        let mut draft = Draft::of(object);
        draft.annotate(key, text.as_deref());
        writes.extend(draft.write());
    }
    writes
}

/// A node whose copy is stale may have missed a new label too.
fn is_stale(volume: &Value, node: &str) -> bool {
    Record::of(volume).is_some_and(|record| {
        record.placement.primary != node && record.placement.in_sync_image(node).is_none()
    })
}

fn is_superseded(state: &State, volume: &Value, answer: &Inventory) -> bool {
    let name = data_name(volume).unwrap_or_default();
    let label = answer.report.directories.get(name).or(answer.report.images.get(name));
    match label.map(|label| label.role) {
        Some(Role::Live) => false,
        Some(Role::Copy | Role::Replaced) => true,
        // A cluster may be restored to undo the deletion of a claim, so that alone is no reason to wait.
        Some(_) | None => {
            rivals(state).any(|other| annotation(&other, COPY_OF) == claim_of(volume))
        }
    }
}
