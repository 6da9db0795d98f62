//! Prevents privilege escalation: users may only grant permissions that they hold, unless they may `escalate` or `bind`
//! the role.

use skiff_api::{Object, Status};
use skiff_objects::{Role, RoleBinding};

use crate::state::rbac::{Action, GROUP, Policy, Rule, Subject, is_role, role_of};

/// Maximum number of string comparisons in one privilege escalation check: some tens of milliseconds of work. The limit
/// is needed because even a short RBAC rule can expand to billions of verb and resource combinations.
const COMPARISONS_MAX: usize = 20_000_000;
/// Maximum number of missing permissions listed in an error.
const NAMED_MAX: usize = 16;

/// Checks a write of a role or a binding for privilege escalation.
///
/// # Errors
/// 403 listing the permissions that the writer lacks; 404 for a binding whose role does not exist.
pub fn escalation(
    policy: &Policy,
    who: Subject<'_>,
    old: Option<&Object>,
    new: &Object,
) -> Result<(), Status> {
    let (key, value) = (new.key(), new.to_value());
    let before = old.map(Object::to_value);
    // A label change also counts as a change to the role, because its labels decide which ClusterRoles it is
    // aggregated into.
    let is_same = |before: &serde_json::Value| {
        let fields = ["/rules", "/aggregationRule", "/subjects", "/metadata/labels"];
        fields.iter().all(|field| before.pointer(field) == value.pointer(field))
    };
    let (verb, role) = if is_role(key.kind) {
        ("escalate", key.clone())
    } else {
        ("bind", role_of(RoleBinding::of(&value), &key.namespace))
    };
    // A create request has no resource name, so `escalate` on one named role does not allow creating that role.
    let name = (verb == "bind" || old.is_some()).then_some(&*role.name);
    let exception = Action::new(verb, GROUP, role.kind.info().plural, name);
    if before.as_ref().is_some_and(is_same)
        || policy.allows(who, &key.namespace, &exception).is_some()
    {
        return Ok(());
    }
    let forbidden = |why: &str| Status::forbidden(key.kind, &key.name, why);
    if before.iter().chain([&value]).any(|role| role.get("aggregationRule").is_some()) {
        return Err(forbidden("must have cluster-admin privileges to use the aggregationRule"));
    }
    let granted = if is_role(key.kind) {
        Rule::all(Role::of(&value)).into()
    } else {
        policy.roles.get(&role).cloned().ok_or_else(|| Status::not_found(role.kind, &role.name))?
    };
    let held: Vec<&Rule> = policy.rules(who, &key.namespace).collect();
    match lacking(&held, &granted) {
        None => Err(forbidden(&format!(
            "the role has too many permission combinations to check for privilege escalation; you need the {verb} permission on the role"
        ))),
        Some(lacking) if lacking.is_empty() => Ok(()),
        Some(lacking) => Err(forbidden(&format!(
            "user {:?} (groups={:?}) is attempting to grant RBAC permissions not currently held:\n{}",
            who.user,
            who.groups,
            lacking.join("\n")
        ))),
    }
}

/// The first [`NAMED_MAX`] permissions that the `granted` rules allow and the user's `held` rules do not. `None` if
/// there are too many to compare.
fn lacking(held: &[&Rule], granted: &[Rule]) -> Option<Vec<String>> {
    let entries: usize = held.iter().map(|rule| rule.entry_count()).sum();
    let mut actions = granted.iter().flat_map(Rule::actions);
    let compared = actions.by_ref().take(COMPARISONS_MAX / entries.max(1));
    let lacking: Vec<String> = compared
        .filter(|action| !held.iter().any(|rule| rule.allows(action)))
        .take(NAMED_MAX)
        .map(describe)
        .collect();
    (!lacking.is_empty() || actions.next().is_none()).then_some(lacking)
}

fn describe(action: Action<'_>) -> String {
    let Action { verb, group, .. } = action;
    if let Some(path) = action.path {
        return format!("{{NonResourceURLs:[{path:?}], Verbs:[{verb:?}]}}");
    }
    let names = action.name.map(|name| format!(" ResourceNames:[{name:?}],")).unwrap_or_default();
    format!(
        "{{APIGroups:[{group:?}], Resources:[{:?}],{names} Verbs:[{verb:?}]}}",
        action.full_resource()
    )
}
