//! Adopts and releases dependents by selector. An owner manages the objects that it controls and still selects. It
//! adopts matching orphans and releases objects that no longer match.

use skiff_api::{Kind, LabelSelector, Object};

use crate::controllers::Reconciliation;
use crate::state::State;
use crate::state::draft::Draft;

/// Returns the objects that `owner` manages, in key order, and adds the writes for adoptions and releases.
///
/// Objects being adopted or released are not returned. Those writes trigger another pass.
pub(crate) fn claim<'a>(
    state: &'a State,
    owner: &'a Object,
    selector: &LabelSelector,
    kind: Kind,
    result: &mut Reconciliation,
) -> Vec<&'a Object> {
    let uid = &owner.meta().uid;
    let mut claimed = Vec::new();
    for object in crate::controllers::dependents(state, owner, kind) {
        let controller = object.meta().controller();
        if controller.is_none_or(|owner| owner.uid != *uid) {
            continue;
        }
        if selector.matches(&object.meta().labels) {
            claimed.push(object);
        } else if object.meta().deletion.is_none() {
            result.change(Draft::of(object).released_by(uid));
        }
    }
    if owner.meta().deletion.is_none() {
        let orphans = state.uncontrolled(kind, &owner.key().namespace);
        for orphan in orphans.filter(|orphan| orphan.meta().deletion.is_none()) {
            if selector.matches(&orphan.meta().labels) {
                result.change(Draft::of(orphan).owned_by(owner));
            }
        }
    }
    claimed
}
