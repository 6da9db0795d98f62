//! Role-based access control, as described in <https://kubernetes.io/docs/reference/access-authn-authz/rbac/>. The
//! state maintains a [`Policy`] index of its roles and bindings, so a decision needs no parsing or allocation.

mod rule;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use imbl::OrdMap;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Parse as _, RoleBinding};

pub use rule::{Action, Rule};

/// The API group of roles and bindings.
pub(crate) const GROUP: &str = "rbac.authorization.k8s.io";

/// Group of administrators, who bypass RBAC.
pub const MASTERS: &str = "system:masters";

/// The identity whose permissions are checked.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The user's name.
    pub user: &'a str,
    /// All of the user's groups.
    pub groups: &'a [String],
}

/// An index of all roles' rules and of the subjects that they are bound to.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    pub(crate) roles: OrdMap<Key, Arc<[Rule]>>,
    /// Grants by namespace. The empty key holds the cluster-wide grants.
    grants: OrdMap<Arc<str>, Grants>,
}

/// The grants of one namespace, by subject name.
#[derive(Clone, Debug, Default)]
struct Grants {
    users: OrdMap<Arc<str>, Arc<Vec<Grant>>>,
    groups: OrdMap<Arc<str>, Arc<Vec<Grant>>>,
}

/// A binding and the role that it refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The RoleBinding or ClusterRoleBinding.
    pub binding: Key,
    /// The Role or ClusterRole. It need not exist.
    pub role: Key,
}

impl Policy {
    /// The first grant that allows the action in `namespace` (empty for cluster scope), if any.
    #[must_use]
    pub fn allows(&self, who: Subject<'_>, namespace: &str, action: &Action<'_>) -> Option<&Grant> {
        self.grants(who, namespace)
            .find(|grant| self.rules_of(grant).any(|rule| rule.allows(action)))
    }

    /// All rules that apply to a subject in a namespace.
    pub fn rules(&self, who: Subject<'_>, namespace: &str) -> impl Iterator<Item = &Rule> {
        self.grants(who, namespace).flat_map(|grant| self.rules_of(grant))
    }

    /// An error message, in Kubernetes' wording, for the first of the subject's bound roles that does not exist.
    #[must_use]
    pub fn missing_role(&self, who: Subject<'_>, namespace: &str) -> Option<String> {
        let mut roles = self.grants(who, namespace).map(|grant| &grant.role);
        let role = roles.find(|role| !self.roles.contains_key(*role))?;
        Some(format!("{}.{GROUP} {:?} not found", role.kind.info().singular, role.name))
    }

    fn grants(&self, who: Subject<'_>, namespace: &str) -> impl Iterator<Item = &Grant> {
        let own = if namespace.is_empty() { None } else { self.grants.get(namespace) };
        let scopes = self.grants.get("").into_iter().chain(own);
        scopes.flat_map(move |scope| {
            let of_groups = who.groups.iter().filter_map(|group| scope.groups.get(group.as_str()));
            scope.users.get(who.user).into_iter().chain(of_groups).flat_map(|grants| grants.iter())
        })
    }

    fn rules_of(&self, grant: &Grant) -> impl Iterator<Item = &Rule> {
        self.roles.get(&grant.role).into_iter().flat_map(|rules| rules.iter())
    }

    /// Whether the kind is a role or a binding.
    #[must_use]
    pub const fn has(kind: Kind) -> bool {
        is_role(kind) || matches!(kind, Kind::RoleBinding | Kind::ClusterRoleBinding)
    }

    /// Adds a role or a binding.
    pub(crate) fn insert(&mut self, object: &Object) {
        if is_role(object.kind()) {
            self.roles.insert(object.key().clone(), Rule::all(&object.parse()).into());
        } else {
            self.change_grants(object, |grants, grant| {
                if grants.last() != Some(grant) {
                    grants.push(grant.clone());
                }
            });
        }
    }

    /// Removes a role or a binding.
    pub(crate) fn remove(&mut self, object: &Object) {
        if is_role(object.kind()) {
            self.roles.remove(object.key());
        } else {
            self.change_grants(object, |grants, grant| grants.retain(|other| other != grant));
        }
    }

    /// Calls `change` on the grant list of each subject of a binding.
    fn change_grants(&mut self, binding: &Object, change: fn(&mut Vec<Grant>, &Grant)) {
        let value = binding.parse::<RoleBinding>();
        let namespace = &binding.key().namespace;
        let grant = Grant { binding: binding.key().clone(), role: role_of(&value, namespace) };
        let scope = self.grants.entry(Arc::clone(namespace)).or_default();
        for subject in value.subjects() {
            let name = subject.name();
            let home = Some(subject.namespace()).filter(|home| !home.is_empty());
            let (subjects, name): (_, Arc<str>) = match subject.kind() {
                "User" => (&mut scope.users, name.into()),
                "Group" => (&mut scope.groups, name.into()),
                "ServiceAccount" => {
                    let home = home.unwrap_or(&**namespace);
                    (&mut scope.users, user(home, name).into())
                }
                _ => continue,
            };
            let grants = subjects.entry(Arc::clone(&name)).or_default();
            change(Arc::make_mut(grants), &grant);
            if grants.is_empty() {
                subjects.remove(&name);
            }
        }
        if scope.users.is_empty() && scope.groups.is_empty() {
            self.grants.remove(namespace);
        }
    }
}

pub(crate) const fn is_role(kind: Kind) -> bool {
    matches!(kind, Kind::Role | Kind::ClusterRole)
}

/// The key of the role that a binding refers to.
pub(crate) fn role_of(binding: &RoleBinding, namespace: &str) -> Key {
    let kind = match binding.role_ref().kind() {
        "ClusterRole" => Kind::ClusterRole,
        _ => Kind::Role,
    };
    Key::new(kind, namespace, binding.role_ref().name())
}

/// The user name of a ServiceAccount.
#[must_use]
pub fn user(namespace: &str, name: &str) -> String {
    format!("{USER_PREFIX}{namespace}:{name}")
}

/// Prefix of a ServiceAccount's user name.
pub const USER_PREFIX: &str = "system:serviceaccount:";
