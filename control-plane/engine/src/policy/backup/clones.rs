//! The marks of a namespace that `skiff clone` or a restore drill has created.

mod hosts;
mod shared;

use serde_json::Value;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{AnyObject as _, settings};

pub(crate) use self::hosts::confine_ingress;
pub use self::hosts::{CloneHosts, HOST_LABEL, LOGIN};
pub use self::shared::{Shared, all_shared, shared};
use crate::{Draft, State};

/// Namespace label: the name of the original. Without it, a namespace is no clone. On a RoleBinding of a clone, it means
/// that users keep the binding only while they have it in the original.
pub const CLONE_OF: &str = "skiff.io/clone-of";
/// Namespace label: the same, on the clone of a drill or a rehearsal.
pub const DRILL_OF: &str = "skiff.io/drill-of";
/// Namespace annotation: how long after its creation a clone is deleted.
pub const TTL: &str = settings::CLONE_TTL.key;
/// Namespace annotation: from when a [`TTL`] counts that versions up to 0.2.0 ignored, such as `1d12h`.
const TTL_FROM: &str = "skiff.io/clone-ttl-from";
/// The command in the journal that works on the clone of a scheduled drill or a rehearsal. It is nobody's last command.
pub const TEMPORARY_CLONE_PROGRAM: &str = "skiff temporary clone";

/// Whether a namespace is a clone.
#[must_use]
pub fn is_clone(namespace: &Object) -> bool {
    namespace.meta().labels.get(CLONE_OF).is_some()
}

/// The name of a clone's original; `None` for any other namespace.
pub(crate) fn original<'a>(state: &'a State, namespace: &str) -> Option<&'a str> {
    let found = state.get(&Key::cluster(Kind::Namespace, namespace))?;
    found.meta().labels.get(CLONE_OF)
}

/// Whether a namespace is the clone of a drill.
#[must_use]
pub fn is_drill(state: &State, namespace: &str) -> bool {
    let found = state.get(&Key::cluster(Kind::Namespace, namespace));
    found.is_some_and(|namespace| namespace.meta().labels.get(DRILL_OF).is_some())
}

/// When a namespace is deleted; `None` unless it is a clone with a valid [`TTL`] that has begun.
#[must_use]
pub fn expiry(namespace: &Value) -> Option<Millis> {
    let metadata = namespace.metadata();
    metadata.labels().get(CLONE_OF)?;
    // Zero is more likely to mean "never" than "now".
    let ttl = settings::CLONE_TTL.given(namespace).filter(|ttl| !ttl.is_zero())?;
    let from = if has_newer_ttl(namespace) {
        Millis::parse(annotation(namespace, TTL_FROM))
    } else {
        metadata.creation_timestamp()
    };
    Some(from?.after(ttl))
}

/// Whether the [`TTL`] is valid, and was ignored up to 0.2.0, which knew days only alone.
fn has_newer_ttl(namespace: &Value) -> bool {
    let text = annotation(namespace, TTL);
    let is_days = text.strip_suffix('d').is_some_and(|days| days.parse::<u16>().is_ok());
    text.contains('d') && !is_days && settings::CLONE_TTL.given(namespace).is_some()
}

/// For a write that sets the [`TTL`]: it counts from the namespace's creation, like any other.
pub(crate) fn admit_ttl(old: Option<&Value>, new: &mut Value) {
    if old.is_some_and(|old| annotation(old, TTL) == annotation(new, TTL)) || !has_newer_ttl(new) {
        return;
    }
    let created = new.metadata().creation_timestamp_text().to_owned();
    new.metadata_mut().annotations_mut().insert(TTL_FROM, created);
}

/// Starts a [`TTL`] that was stored while it had no effect. Counted from the creation, it could delete the clone at once.
pub(crate) fn start_ignored_ttl(namespace: &mut Draft, now: Millis) {
    if has_newer_ttl(&namespace.value)
        && Millis::parse(annotation(&namespace.value, TTL_FROM)).is_none()
    {
        namespace.annotate(TTL_FROM, Some(&now.rfc3339()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::controllers::world::World;
    use crate::policy::backup::contents;

    #[test]
    fn only_a_clone_expires_and_stays_out_of_backups() {
        let cases = [
            ("an expired clone", CLONE_OF, "1h", false),
            ("a young one", CLONE_OF, "3d", true),
            ("an unreadable time", CLONE_OF, "soon", true),
            ("zero", CLONE_OF, "0", true),
            ("a former clone", "other", "1h", true),
        ];
        for (name, label, ttl, stays) in cases {
            let mut world = World::new(1);
            let namespace = world.put(json!({"apiVersion": "v1", "kind": "Namespace",
                "metadata": {"name": "copy", "labels": {label: "shop"}, "annotations": {TTL: ttl}}}));
            let saved = contents::objects(&world.state, &[].into());
            let is_saved = saved.iter().any(|object| object.key() == namespace.key());
            assert_eq!(is_saved, label != CLONE_OF, "{name}");
            world.wait(7200);
            world.settle();
            let left = world.state.get(namespace.key());
            assert_eq!(
                left.is_some_and(|object| object.meta().deletion.is_none()),
                stays,
                "{name}"
            );
        }
    }
}
