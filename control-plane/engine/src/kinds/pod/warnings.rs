//! Warnings about pod fields that this version of Skiff ignores, and about deprecated node labels.

use serde_json::json;
use skiff_api::{OLD_LABELS, unmet};

use super::duplicates;
use crate::kinds::warnings::{IGNORED_HERE, Warnings};
use crate::object::field::At;

/// Prefix of the legacy annotations that select a container's AppArmor profile.
pub(super) const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// A row of [`OLD_LABELS`]: the deprecated node label, its replacement, and the Kubernetes version that deprecated it.
type OldLabel = (&'static str, &'static str, &'static str);

/// Collects the warnings for a pod or a pod template.
pub(in crate::kinds) fn warn(pod: &At<'_, '_>, found: &mut Warnings) {
    let meta = pod.field("metadata");
    let annotations = meta.field("annotations");
    for (key, profile) in annotations.entries() {
        if key.starts_with(APP_ARMOR) && *profile != json!("runtime/default") {
            found.add(&annotations.key(key), IGNORED_HERE);
        }
    }
    let spec = pod.field("spec");
    old_labels(&spec, found);
    if let Some(value) = spec.value() {
        let all = unmet(value, &spec.to_string());
        all.iter().for_each(|unmet| found.push(unmet.to_string()));
    }
    duplicates::find(&spec, found);
}

/// Warns about deprecated node labels, in Kubernetes' wording.
fn old_labels(spec: &At<'_, '_>, found: &mut Warnings) {
    let selector = spec.field("nodeSelector");
    let labels = selector.entries().map(|(label, _)| label);
    for (old, new, since) in labels.filter_map(find_deprecated) {
        let what = format!("deprecated since {since}; use {new:?} instead");
        found.add(&selector.key(old), &what);
    }
    let affinity = spec.field("affinity");
    let affinity = affinity.field("nodeAffinity");
    let required = affinity.field("requiredDuringSchedulingIgnoredDuringExecution");
    for term in required.field("nodeSelectorTerms").each() {
        old_keys(&term, found);
    }
    let preferred = affinity.field("preferredDuringSchedulingIgnoredDuringExecution");
    for preferred in preferred.each() {
        old_keys(&preferred.field("preference"), found);
    }
}

fn old_keys(term: &At<'_, '_>, found: &mut Warnings) {
    for expression in term.field("matchExpressions").each() {
        let key = expression.field("key");
        if let Some((old, new, since)) = find_deprecated(key.text()) {
            let what = format!("{old} is deprecated since {since}; use {new:?} instead");
            found.add(&key, &what);
        }
    }
}

fn find_deprecated(label: &str) -> Option<&'static OldLabel> {
    OLD_LABELS.iter().find(|(old, ..)| *old == label)
}
