//! The marks of a namespace that `skiff clone` or a restore drill has created.

mod hosts;
mod shared;

use skiff_api::json::annotation;
use skiff_api::volume::inventory::parse_retention;
use skiff_api::{Key, Kind, Millis, Object};

pub use self::hosts::CloneHosts;
pub(crate) use self::hosts::confine_ingress;
pub use self::shared::{Shared, all_shared, shared};
use crate::State;

/// Namespace label: the name of the original. Without it, a namespace is no clone. On a RoleBinding of a clone, it means
/// that users keep the binding only while they have it in the original.
pub const CLONE_OF: &str = "skiff.io/clone-of";
/// Namespace label: the same, on the clone of a drill or a rehearsal.
pub const DRILL_OF: &str = "skiff.io/drill-of";
/// Namespace annotation: how long after its creation a clone is deleted.
pub const TTL: &str = "skiff.io/clone-ttl";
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
    found.is_some_and(|one| one.meta().labels.get(DRILL_OF).is_some())
}

/// When a namespace is deleted; `None` unless it is a clone with a valid [`TTL`].
pub(crate) fn expiry(namespace: &Object) -> Option<Millis> {
    let value = is_clone(namespace).then(|| namespace.to_value())?;
    let ttl = parse_retention(annotation(&value, TTL)).ok()?;
    // Zero is more likely to mean "never" than "now".
    (!ttl.is_zero()).then(|| namespace.meta().created.after(ttl))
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
            let is_saved = saved.iter().any(|one| one.key() == namespace.key());
            assert_eq!(is_saved, label != CLONE_OF, "{name}");
            world.wait(7200);
            world.settle();
            let left = world.state.get(namespace.key());
            assert_eq!(
                left.is_some_and(|one| one.meta().deletion.is_none()),
                stays,
                "{name}"
            );
        }
    }
}
