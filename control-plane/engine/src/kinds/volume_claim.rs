//! PersistentVolumeClaims: defaults, validation and table columns. Once a claim is bound, only its size can change.

use serde_json::json;
use skiff_api::Object;
use skiff_api::volume::{capacity, directory, replicated::image, request};
use skiff_objects::{PersistentVolumeClaim, settings};

use super::column::{AGE, Column, NAME};
use super::volume::{ATTRIBUTES_CLASS, CLASS, MODE, STATUS, modes, validate_terms};
use super::{PLAIN, Rules, pod};
use crate::State;
use crate::object::edit::{entry, fill};
use crate::object::field::{At, Errors};
use crate::policy::replicated;
use crate::policy::volume::{bound_volume, class_of};

pub(super) static RULES: Rules = Rules {
    default: |claim| fill(entry(claim, "spec"), "volumeMode", "Filesystem"),
    first_status: |_| Some(json!({"phase": "Pending"})),
    validate,
    validate_update,
    validate_among,
    warn: |claim, found| {
        let spec = claim.field("spec");
        let modes = spec.field("accessModes");
        if spec.field("storageClassName").text() == "local"
            && modes.each().any(|mode| mode.text().ends_with("Many"))
        {
            found.add(
                &modes,
                "a volume of the StorageClass \"local\" can only be shared by pods on the same node",
            );
        }
        found.ignored(&spec, &["volumeAttributesClassName"]);
        found.ignored(&spec.field("resources"), &["limits"]);
    },
    columns: &[
        NAME,
        STATUS,
        Column::text_at("Volume", "/spec/volumeName"),
        Column::text_at("Capacity", "/status/capacity/storage"),
        Column::text("Access Modes", |claim, _| modes(claim, "/status/accessModes")),
        CLASS,
        ATTRIBUTES_CLASS,
        AGE,
        MODE,
    ],
    ..PLAIN
};

/// Validates a claim or a claim template.
pub(super) fn validate(claim: &At<'_, '_>, errors: &mut Errors) {
    let spec = claim.field("spec");
    validate_terms(&spec, &spec.field("resources").field("requests").key("storage"), errors);

    pod::selector_problems(&spec.field("selector"), errors);
    for source in [spec.field("dataSource"), spec.field("dataSourceRef")] {
        errors.forbidden_if_set(
            &source,
            "not supported: new volumes start empty; use `skiff volume restore` to fill one",
        );
    }
}

fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let (old, new) = (old.field("spec"), new.field("spec"));
    let set_once =
        ["storageClassName", "volumeName"].into_iter().filter(|name| old.field(name).exists());
    for name in set_once.chain(["accessModes", "selector"]) {
        if old.field(name).value() != new.field(name).value() {
            errors.forbidden(&new.field(name), "field is immutable after creation");
        }
    }
}

/// Refuses a new claim or claim template whose access modes its class cannot provide.
pub(super) fn validate_modes(state: &State, at: &At<'_, '_>, errors: &mut Errors) {
    let claim =
        at.value().filter(|claim| replicated::is_wanted(state, PersistentVolumeClaim::of(claim)));
    if let Some(why) =
        claim.and_then(|claim| replicated::mode_refusal(PersistentVolumeClaim::of(claim)))
    {
        errors.forbidden(&at.field("spec").field("accessModes"), &why);
    }
}

fn validate_among(state: &State, old: Option<&Object>, at: &At<'_, '_>, errors: &mut Errors) {
    let Some(claim) = at.value() else { return };
    if old.is_none() {
        validate_modes(state, at, errors);
    }
    let before = old.map(|old| request(&old.to_value()));
    if before == Some(request(claim)) {
        return;
    }
    if let Some(why) =
        before.and_then(|before| resize_refusal(state, PersistentVolumeClaim::of(claim), before))
    {
        let spec = at.field("spec");
        let resources = spec.field("resources");
        errors.forbidden(&resources.field("requests").key("storage"), why);
    }
}

fn resize_refusal(
    state: &State,
    claim: &PersistentVolumeClaim,
    before: i64,
) -> Option<&'static str> {
    let volume = bound_volume(state, claim)?.to_value();
    let is_replicated = image(&volume).is_some();
    // An expansion that the disks have no room for can be withdrawn.
    let least = if is_replicated {
        before.min(capacity(&volume))
    } else if directory(&volume).is_some()
        && !skiff_api::json::annotation(claim, settings::COPIES.key).is_empty()
    {
        // A directory has no size of its own. This claim is about to get an image of the size that it requests.
        0
    } else {
        before
    };
    if request(claim) < least {
        return Some("field can not be less than previous value");
    }
    let is_allowed = class_of(state, claim).is_some_and(|class| class.allow_volume_expansion());
    let fits = request(claim) <= capacity(&volume)
        || (is_allowed && (is_replicated || directory(&volume).is_some()));
    (!fits).then_some(
        "only local and replicated volumes provisioned by Skiff can be expanded, and their StorageClass must set \
         allowVolumeExpansion",
    )
}
