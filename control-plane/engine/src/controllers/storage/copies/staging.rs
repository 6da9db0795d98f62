//! Reserves the copies for an exchange, while pods may use their claims. A copy that an interrupted command has left goes
//! with the next one for its claim, or after a day.

use serde::{Deserialize, Serialize};
use skiff_api::volume::Purpose;
use skiff_api::{Key, Kind, Object};
use skiff_objects::Parse as _;

use super::exchange::Refused;
use super::{CopiedClaim, delete, writes};
use crate::{Draft, Stamper, State, Write};

/// The annotation of a staged copy whose data has never been its claim's.
pub(super) const STAGED: &str = "skiff.io/staged";

/// What a staged copy is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Goal {
    /// Other data.
    Restore,
    /// The data of a `local` claim, on a replicated volume.
    Conversion,
}

pub(super) fn is_staged(volume: &Object) -> bool {
    volume.annotation(STAGED).is_some()
}

/// The write that reserves a copy. It has the copy's key.
///
/// # Errors
/// If the claim or the node cannot take it.
pub fn stage(
    state: &State,
    claim: &Key,
    node: Option<&str>,
    goal: Goal,
    stamper: &mut Stamper,
) -> Result<Write, Refused> {
    let subject = CopiedClaim::read(state, claim).map_err(Refused::Claim)?;
    let drafts = match goal {
        Goal::Restore => subject.draft_copy(node, Purpose::Restore, stamper),
        Goal::Conversion => subject.draft_conversion(node, stamper),
    };
    let [mut copy, _] = drafts.map_err(Refused::Claim)?;
    copy.annotate(STAGED, Some("true"));
    let mut all = writes([copy]);
    for volume in state.list(Kind::PersistentVolume, None) {
        if is_staged(volume) && subject.copy(&volume.key().name).is_ok() {
            all.extend(delete(state, volume, stamper));
        }
    }
    Ok(subject.group(all))
}

/// The staged copies of a restored cluster state, changed so that they stay: their data may be a claim's by now.
pub fn restored(state: &State) -> impl Iterator<Item = Object> {
    let staged = state.list(Kind::PersistentVolume, None).filter(|volume| is_staged(volume));
    staged.map(Draft::of).map(|mut draft| {
        draft.annotate(STAGED, None);
        draft.object()
    })
}
