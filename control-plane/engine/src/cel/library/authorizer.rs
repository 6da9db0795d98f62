//! `authorizer` in admission policies and match conditions: asks what RBAC allows the requester or a ServiceAccount.

use crate::cel::value::Text;
use crate::cel::{Budget, Result, Val, no_overload};
use crate::rbac::{Action, MASTERS, Policy, Subject};

pub(super) const SIGNATURES: &str = "
    .serviceAccount: Authorizer string string -> Authorizer
    .path: Authorizer string -> PathCheck
    .group: Authorizer string -> GroupCheck
    .resource: GroupCheck string -> ResourceCheck
    .subresource .namespace .name .fieldSelector .labelSelector: ResourceCheck string -> ResourceCheck
    .check: PathCheck|ResourceCheck string -> Decision
    .allowed .errored: Decision -> bool
    .reason .error: Decision -> string";

/// The cost of one search through a subject's roles.
const CHECK_COST: usize = 10_000;

/// An authorization question, which each method call adds to.
#[derive(Clone)]
pub(crate) struct Authorizer<'a> {
    policy: &'a Policy,
    requester: Subject<'a>,
    /// The namespace and name of a ServiceAccount that replaces the requester.
    account: Option<[Text<'a>; 2]>,
    path: Option<Text<'a>>,
    group: Text<'a>,
    resource: Text<'a>,
    subresource: Text<'a>,
    namespace: Text<'a>,
    name: Text<'a>,
    /// After `check`: why the action is allowed, if it is.
    allowed_by: Option<Text<'a>>,
}

impl<'a> Authorizer<'a> {
    /// `target` is the group, resource, subresource, namespace and name to start with.
    pub(crate) fn value(
        policy: &'a Policy,
        requester: Subject<'a>,
        target: [&'a str; 5],
    ) -> Val<'a> {
        let [group, resource, subresource, namespace, name] = target.map(Text::Borrowed);
        let start = Self {
            policy,
            requester,
            account: None,
            path: None,
            group,
            resource,
            subresource,
            namespace,
            name,
            allowed_by: None,
        };
        Val::Authorizer(start.into())
    }

    fn check(&self, verb: &str) -> Option<Text<'a>> {
        let account = self.account.as_ref().map(|[namespace, name]| {
            let (namespace, name) = (&**namespace, &**name);
            let groups = [
                "system:serviceaccounts".to_owned(),
                format!("system:serviceaccounts:{namespace}"),
            ];
            (format!("system:serviceaccount:{namespace}:{name}"), groups)
        });
        let who =
            account.as_ref().map_or(self.requester, |(user, groups)| Subject { user, groups });
        if who.groups.iter().any(|group| group == MASTERS) {
            return Some(Text::Borrowed(""));
        }
        let action = Action {
            verb,
            group: &self.group,
            resource: &self.resource,
            subresource: &self.subresource,
            name: Some(&*self.name).filter(|name| !name.is_empty()),
            path: self.path.as_deref(),
        };
        let binding = &self.policy.allows(who, &self.namespace, &action)?.binding;
        Some(Text::Shared(format!("RBAC: allowed by {} {:?}", binding.kind, binding.name).into()))
    }
}

pub(super) fn call<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let [Val::Authorizer(before), rest @ ..] = args else {
        return Err(no_overload());
    };
    budget.bytes(size_of::<Authorizer<'_>>())?;
    let mut next = Authorizer::clone(before);
    match (name, rest) {
        ("allowed", []) => return Ok(next.allowed_by.is_some().into()),
        ("reason", []) => return Ok(next.allowed_by.map_or("".into(), Val::Str)),
        ("errored", []) => return Ok(false.into()),
        ("error", []) => return Ok("".into()),
        ("serviceAccount", [Val::Str(namespace), Val::Str(name)]) => {
            next.account = Some([namespace.clone(), name.clone()])
        }
        ("path", [Val::Str(text)]) => next.path = Some(text.clone()),
        ("group", [Val::Str(text)]) => next.group = text.clone(),
        ("resource", [Val::Str(text)]) => next.resource = text.clone(),
        ("subresource", [Val::Str(text)]) => next.subresource = text.clone(),
        ("namespace", [Val::Str(text)]) => next.namespace = text.clone(),
        ("name", [Val::Str(text)]) => next.name = text.clone(),
        // RBAC rules have no selectors.
        ("fieldSelector" | "labelSelector", [Val::Str(_)]) => {}
        ("check", [Val::Str(verb)]) => {
            let copied = next.account.iter().flatten().chain([&next.resource, &next.subresource]);
            budget.charge(CHECK_COST + copied.map(|text| text.len()).sum::<usize>())?;
            next.allowed_by = next.check(verb);
        }
        _ => return Err(no_overload()),
    }
    Ok(Val::Authorizer(next.into()))
}
