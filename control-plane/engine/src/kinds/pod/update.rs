//! Validates pod updates. An update may change images, shorten `activeDeadlineSeconds`, add tolerations and remove
//! scheduling gates. The rest of the spec is immutable, because the containers were already created from it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::warnings::APP_ARMOR;
use crate::kinds::port::each;
use crate::object::edit::map;
use crate::object::field::{At, Errors};

const CHANGED: &str = "pod updates may not change fields other than \
    `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
    `spec.tolerations` (only additions to existing tolerations),\
    `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

pub(in crate::kinds) fn validate_update(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    app_armor(&old.field("metadata"), &new.field("metadata"), errors);
    let (was, is) = (old.field("spec"), new.field("spec"));
    if was.value() == is.value() {
        return;
    }
    deadline(&was.field("activeDeadlineSeconds"), &is.field("activeDeadlineSeconds"), errors);
    tolerations(&was.field("tolerations"), &is.field("tolerations"), errors);
    gates(&was.field("schedulingGates"), &is.field("schedulingGates"), errors);
    let mut counts_differ = false;
    for list in ["containers", "initContainers"] {
        if was.field(list).len() != is.field(list).len() {
            counts_differ = true;
            errors.forbidden(&is.field(list), "pod updates may not add or remove containers");
        }
    }
    if counts_differ {
        return;
    }
    let (mut before, mut after) = (without_changeable(was.value()), without_changeable(is.value()));
    if was.field("schedulingGates").len() > 0 {
        super::gated::take_placement(&is, &mut before, &mut after, errors);
    }
    if before != after {
        let changed = differing_fields(&before, &after).join(", ");
        errors.forbidden(&is, &format!("{CHANGED}\nchanged: {changed}"));
    }
}

/// AppArmor annotations are immutable, because Pod Security checks them when the pod is created.
fn app_armor(old: &At<'_, '_>, new: &At<'_, '_>, errors: &mut Errors) {
    let (was, is) = (old.field("annotations"), new.field("annotations"));
    for (key, profile) in was.entries() {
        if key.starts_with(APP_ARMOR) && is.key(key).value() != Some(profile) {
            errors.forbidden(&is.key(key), "may not remove or update AppArmor annotations");
        }
    }
    for (key, _) in is.entries() {
        if key.starts_with(APP_ARMOR) && !was.key(key).exists() {
            errors.forbidden(&is.key(key), "may not add AppArmor annotations");
        }
    }
}

fn deadline(was: &At<'_, '_>, is: &At<'_, '_>, errors: &mut Errors) {
    match (was.int(), is.int()) {
        (Some(was), Some(now)) if now > was => {
            errors.invalid(is, "must be less than or equal to previous value");
        }
        (Some(_), None) => {
            errors.invalid(is, "must not update from a positive integer to nil value");
        }
        (None | Some(_), _) => {}
    }
}

/// Scheduling gates can be removed but not added.
fn gates(was: &At<'_, '_>, is: &At<'_, '_>, errors: &mut Errors) {
    let names: BTreeSet<&str> = was.each().map(|gate| gate.field("name").text()).collect();
    let added = is.each().find(|gate| !names.contains(gate.field("name").text()));
    if let Some(gate) = added {
        let name = gate.field("name").text().to_owned();
        let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
        errors.forbidden(is, &detail);
    }
}

fn tolerations(was: &At<'_, '_>, is: &At<'_, '_>, errors: &mut Errors) {
    let bare = |at: &At<'_, '_>| {
        let mut value = at.value().cloned().unwrap_or_default();
        map(&mut value).remove("tolerationSeconds");
        value.to_string()
    };
    let kept: BTreeSet<String> = is.each().map(|toleration| bare(&toleration)).collect();
    if was.each().any(|toleration| !kept.contains(&bare(&toleration))) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.forbidden(is, detail);
    }
}

fn without_changeable(spec: Option<&Value>) -> Value {
    let mut spec = spec.cloned().unwrap_or_default();
    let fields = map(&mut spec);
    fields.remove("activeDeadlineSeconds");
    fields.remove("tolerations");
    fields.remove("schedulingGates");
    for list in ["containers", "initContainers"] {
        for container in each(fields, list) {
            container.remove("image");
        }
    }
    spec
}

/// The names of the fields of a spec that differ.
pub(super) fn differing_fields(before: &Value, after: &Value) -> Vec<String> {
    let fields = At::root(before).entries().chain(At::root(after).entries());
    let mut names: BTreeSet<&str> = fields.map(|(name, _)| name).collect();
    names.retain(|name| before.get(*name) != after.get(*name));
    names.iter().map(|name| format!("spec.{name}")).collect()
}
