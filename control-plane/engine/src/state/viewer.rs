//! What a user may read now. Explanations, plans and the journal show nothing else.

use std::sync::Arc;

use skiff_api::{Key, Kind, Millis};

use super::State;
use super::rbac::{Action, MASTERS, Subject};

/// A user, with the state whose roles apply.
#[derive(Clone, Debug)]
pub struct Viewer {
    /// The user's name.
    pub user: Arc<str>,
    /// The user's groups.
    pub groups: Arc<[String]>,
    /// The current state.
    pub state: State,
}

impl Viewer {
    /// An administrator.
    #[must_use]
    pub fn admin(state: State) -> Self {
        Self { user: "admin".into(), groups: [MASTERS.to_owned()].into(), state }
    }

    /// Whether the user may do this in the namespace; an empty namespace means all of them.
    #[must_use]
    pub fn allows(&self, namespace: &str, action: &Action<'_>) -> bool {
        let who = Subject { user: &self.user, groups: &self.groups };
        self.groups.iter().any(|group| group == MASTERS)
            || self.state.policy().allows(who, namespace, action).is_some()
    }

    /// Whether the user may do everything.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.allows("", &Action::ANY)
    }

    /// Whether the user may use a verb on an object or its subresource. An empty name stands for all objects.
    #[must_use]
    pub fn may(&self, verb: &str, key: &Key, subresource: &str) -> bool {
        let (info, name) = (key.kind.info(), Some(&*key.name).filter(|name| !name.is_empty()));
        let action = Action { subresource, ..Action::new(verb, info.group, info.plural, name) };
        self.allows(namespace_of(key), &action)
    }

    /// Whether the user may read an object.
    #[must_use]
    pub fn may_get(&self, key: &Key) -> bool {
        self.may("get", key, "")
    }

    /// Whether the user may list a kind.
    #[must_use]
    pub fn may_list(&self, kind: Kind, namespace: &str) -> bool {
        self.may("list", &Key::new(kind, namespace, ""), "")
    }

    /// The time from which the user's rights cover an object's past. Rights within a namespace do not extend to an
    /// earlier namespace of the same name, which may have been someone else's.
    #[must_use]
    pub fn past_begins(&self, key: &Key) -> Millis {
        let info = key.kind.info();
        self.right_begins(namespace_of(key), &Action::new("list", info.group, info.plural, None))
    }

    /// Like [`Viewer::past_begins`], for any action that the user may take in a namespace.
    #[must_use]
    pub fn right_begins(&self, namespace: &str, action: &Action<'_>) -> Millis {
        if namespace.is_empty() || self.allows("", action) {
            return Millis(0);
        }
        let namespace = self.state.get(&Key::cluster(Kind::Namespace, namespace));
        namespace.map_or(Millis(i64::MAX), |found| found.meta().created)
    }
}

/// The namespace whose RoleBindings apply to an object.
fn namespace_of(key: &Key) -> &str {
    if key.kind == Kind::Namespace { &key.name } else { &key.namespace }
}
