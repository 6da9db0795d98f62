//! Finds the objects that a binding passes to its policy as `params`, and checks that the author may read them.

use serde_json::Value;
use skiff_api::json::at;
use skiff_api::{Key, LabelSelector, Object, Resource, Scope, Status};
use skiff_objects::{AnyObject as _, ParamRef};

use super::matching::{Bound, is_policy_or_binding};
use crate::State;
use crate::rbac::{Action, Subject};
use crate::state::bound_policy_kind;

/// Why a binding has no parameters for a request.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ParamsError {
    #[error("failed to find resource referenced by paramKind: {0}")]
    UnknownKind(Value),
    #[error("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")]
    NeedlessNamespace,
    #[error(
        "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
    )]
    NoNamespace,
    #[error("{0}")]
    Selector(String),
    #[error("no params found for policy binding with `Deny` parameterNotFoundAction")]
    NotFound,
}

fn resource(state: &State, kind: &Value) -> Option<Resource> {
    state
        .resources()
        .find(|of| of.kind().info().name == kind.kind() && of.api_version() == kind.api_version())
}

/// One item for each evaluation of the policy; `None` stands for `params: null`. `namespace` is that of the request.
pub(super) fn find<'s>(
    state: &'s State,
    bound: &Bound<'_>,
    namespace: &str,
) -> Result<Vec<Option<(Resource, &'s Object)>>, ParamsError> {
    let (Some(kind), Some(reference)) =
        (bound.policy.spec.get("paramKind"), bound.binding.spec.get("paramRef"))
    else {
        return Ok(vec![None]);
    };
    let reference = ParamRef::of(reference);
    let of = resource(state, kind).ok_or_else(|| ParamsError::UnknownKind(kind.clone()))?;
    let namespace = match (of.kind().info().scope, reference.namespace(), namespace) {
        (Scope::Cluster, "", _) => "",
        (Scope::Cluster, ..) => return Err(ParamsError::NeedlessNamespace),
        (Scope::Namespaced, "", "") => return Err(ParamsError::NoNamespace),
        (Scope::Namespaced, "", namespace) | (Scope::Namespaced, namespace, _) => namespace,
    };
    let found: Vec<&Object> = match reference.get("selector") {
        Some(selector) => {
            let selector = LabelSelector::from_json(selector)
                .map_err(|why| ParamsError::Selector(why.to_string()))?;
            state
                .list(of.kind(), Some(namespace))
                .filter(|object| selector.matches(&object.meta().labels))
                .collect()
        }
        None => state.get(&Key::new(of.kind(), namespace, reference.name())).into_iter().collect(),
    };
    if found.is_empty() && reference.parameter_not_found_action() != "Allow" {
        return Err(ParamsError::NotFound);
    }
    Ok(found.into_iter().map(|object| Some((of.clone(), object))).collect())
}

/// Refuses a policy or binding whose author may not read its parameters, since a message can reveal their content.
pub(crate) fn authorize_params(
    state: &State,
    who: Subject<'_>,
    old: Option<&Object>,
    new: &Object,
) -> Result<(), Status> {
    if !is_policy_or_binding(new.kind()) {
        return Ok(());
    }
    let fields = |object: &Object| {
        let value = object.to_value();
        ["/spec/paramKind", "/spec/paramRef", "/spec/policyName"]
            .map(|pointer| at(&value, pointer).clone())
    };
    let [mut kind, reference, policy] = fields(new);
    let reference = ParamRef::of(&reference);
    if (kind.is_null() && reference.is_null()) || old.map(fields) == Some(fields(new)) {
        return Ok(());
    }
    if let Some(policy) = policy
        .as_str()
        .and_then(|name| state.get(&Key::cluster(bound_policy_kind(new.kind())?, name)))
    {
        [kind, ..] = fields(policy);
    }
    let (group, plural) =
        resource(state, &kind).map_or(("*", "*"), |of| (of.group(), of.kind().info().plural));
    let action = Action::new("get", group, plural, reference.name_opt());
    if state.policy().allows(who, reference.namespace(), &action).is_some() {
        return Ok(());
    }
    let why = format!(
        "user {:?} must have \"get\" permission on the referenced parameters ({plural})",
        who.user
    );
    Err(Status::forbidden(new.kind(), &new.key().name, &why))
}
