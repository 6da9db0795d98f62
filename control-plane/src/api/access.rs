//! Access and token reviews: queries about permissions and identities that store nothing. They are used by `kubectl
//! auth can-i`, `kubectl auth whoami` and programs that delegate authentication or authorization to the cluster.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::response::Response;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use skiff_api::json::{text, texts};
use skiff_api::{Reason, Scope, Status, schema};
use skiff_engine::State;
use skiff_engine::rbac::{Action, Grant, Rule};
use skiff_objects::TokenReviewSpec;

use super::json::{at, set};
use super::request::user_info;
use super::{Api, create, is_heavy};
use crate::http::body;
use crate::http::response::{self, Refused, bad_request, refuse};
use crate::identity::auth::{AccessRequest, Attributes, Identity, Requester, authorize};
use crate::identity::authn::account::AUDIENCES;
use crate::util::now;

/// The kind of a review request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Review {
    /// `SelfSubjectAccessReview`: whether the caller may perform an action.
    Access,
    /// `SelfSubjectRulesReview`: the rules that apply to the caller.
    Rules,
    /// `SelfSubjectReview`: the caller's identity.
    Subject,
    /// `SubjectAccessReview`: whether a given user may perform an action.
    OthersAccess,
    /// `LocalSubjectAccessReview`: whether a given user may perform an action in the path's namespace.
    LocalAccess,
    /// `TokenReview`: the identity that a token belongs to.
    Token,
}

impl Review {
    pub(crate) const ALL: [Self; 6] = [
        Self::Access,
        Self::Rules,
        Self::Subject,
        Self::OthersAccess,
        Self::LocalAccess,
        Self::Token,
    ];

    /// Finds the review kind served at this group, version and resource name.
    pub(super) fn by_path(group: &str, version: &str, plural: &str) -> Option<Self> {
        let is_named = |review: &Self| review.group() == group && review.plural() == plural;
        // kubectl 1.27 uses at most v1beta1 for `auth whoami`.
        let is_served =
            |review: &Self| version == "v1" || (*review, version) == (Self::Subject, "v1beta1");
        Self::ALL.into_iter().find(is_named).filter(is_served)
    }

    /// The API group.
    pub(crate) const fn group(self) -> &'static str {
        match self {
            Self::Access | Self::Rules | Self::OthersAccess | Self::LocalAccess => {
                "authorization.k8s.io"
            }
            Self::Subject | Self::Token => "authentication.k8s.io",
        }
    }

    /// The value of the `kind` field.
    pub(super) const fn kind(self) -> &'static str {
        match self {
            Self::Access => "SelfSubjectAccessReview",
            Self::Rules => "SelfSubjectRulesReview",
            Self::Subject => "SelfSubjectReview",
            Self::OthersAccess => "SubjectAccessReview",
            Self::LocalAccess => "LocalSubjectAccessReview",
            Self::Token => "TokenReview",
        }
    }

    /// The plural resource name, as used in paths.
    pub(crate) fn plural(self) -> String {
        format!("{}s", self.singular())
    }

    /// The singular resource name.
    pub(super) fn singular(self) -> String {
        self.kind().to_ascii_lowercase()
    }

    /// Whether the resource is namespaced or cluster-scoped.
    pub(crate) fn scope(self) -> Scope {
        if self == Self::LocalAccess { Scope::Namespaced } else { Scope::Cluster }
    }

    /// Whether the review is about the caller. Such reviews need no role.
    pub(crate) const fn is_own(self) -> bool {
        matches!(self, Self::Access | Self::Rules | Self::Subject)
    }
}

/// Reads the small body of a request whose kind is not stored, such as a review.
///
/// # Errors
/// 400, 413 or 415 if the body cannot be read.
pub(super) async fn read_unstored(
    api_version: &str,
    kind: &str,
    headers: &HeaderMap,
    body: Body,
) -> Result<Value, Refused> {
    if is_heavy(&body) {
        let message = format!("the {kind} is too large");
        return Err(refuse(Reason::RequestEntityTooLarge, message));
    }
    let mut value = body::object(headers, body).await?.value;
    if value.is_null() {
        return Err(create::empty());
    }
    if let Some(Err(wrong)) = schema::of(api_version, kind).map(|of| of.conform(&mut value)) {
        return Err(bad_request(wrong.to_string()));
    }
    set(&mut value, "kind", kind);
    set(&mut value, "apiVersion", api_version);
    Ok(value)
}

/// Evaluates the review in the request body. `namespace` comes from the path and is empty if the path has none.
///
/// # Errors
/// 400, 413, 415 or 422 if the body is not a valid review of this kind.
pub(super) async fn review(
    api: &Api,
    who: &Identity,
    (requested, namespace): (Review, &str),
    parts: &Parts,
    body: Body,
) -> Result<Response, Refused> {
    crate::http::negotiate::expect_plain(&parts.headers)?;
    let version = if parts.uri.path().contains("/v1beta1/self") { "v1beta1" } else { "v1" };
    let version = format!("{}/{version}", requested.group());
    let mut review = if requested == Review::Subject {
        // A SelfSubjectReview has no spec, so the body is not read.
        json!({"apiVersion": version, "kind": requested.kind(), "metadata": {"creationTimestamp": now().rfc3339()}})
    } else {
        read_unstored(&version, requested.kind(), &parts.headers, body).await?
    };
    let (spec, state) = (at(&review, "/spec"), api.read().await?);
    let status = match requested {
        Review::Access => access(who, spec, &state)?,
        Review::Rules => rules(who, text(spec, "/namespace"), &state),
        Review::Subject => json!({"userInfo": user_info(who, parts.extensions.get())}),
        Review::LocalAccess if text(spec, "/resourceAttributes/namespace") != namespace => {
            return Err(bad_request(format!(
                "spec.resourceAttributes.namespace must match namespace: {namespace}"
            )));
        }
        Review::OthersAccess | Review::LocalAccess => {
            let groups = texts(spec, "/groups").map(str::to_owned).collect();
            let user = text(spec, "/user").into();
            access(&Identity { user, groups }, spec, &state)?
        }
        Review::Token => token(api, TokenReviewSpec::of(spec)).await?,
    };
    set(&mut review, "status", status);
    Ok(response::value(StatusCode::CREATED, &review))
}

async fn token(api: &Api, spec: &TokenReviewSpec) -> Result<Value, Refused> {
    let mut audiences: Vec<&str> = spec.audiences().iter().collect();
    if audiences.is_empty() {
        audiences.extend(AUDIENCES);
    }
    match api.authn.verify(spec.token(), &audiences).await {
        Ok((found, audiences)) => {
            Ok(json!({"authenticated": true, "user": found.user_info(), "audiences": audiences}))
        }
        Err(why) if why.is(Reason::Unauthorized) => {
            Ok(json!({"authenticated": false, "user": {}, "error": why.message}))
        }
        Err(err) => Err(err),
    }
}

/// Lists the RBAC rules that apply to `who`. A node's permissions depend on each object and cannot be listed as rules.
fn rules(who: &Identity, namespace: &str, state: &State) -> Value {
    let is_node = who.node().is_some();
    let (objects, paths): (BTreeSet<&Rule>, BTreeSet<&Rule>) = state
        .policy()
        .rules(who.subject(), namespace)
        .filter(|_| !is_node)
        .partition(|rule| rule.non_resource_urls.is_empty());
    let error = if is_node {
        Some("node authorizer does not support user rule resolution".to_owned())
    } else {
        state.policy().missing_role(who.subject(), namespace)
    };
    json!({"resourceRules": objects, "nonResourceRules": paths, "incomplete": is_node, "evaluationError": error.unwrap_or_default()})
}

/// Evaluates the `spec` of an access review with [`authorize`] and returns the review's status.
fn access(who: &Identity, spec: &Value, state: &State) -> Result<Value, Refused> {
    let resource = spec.get("resourceAttributes");
    let (namespace, action) = match (resource, spec.get("nonResourceAttributes")) {
        (None, Some(requested)) => {
            let action = Action::on_path(text(requested, "/verb"), text(requested, "/path"));
            ("", action)
        }
        (Some(requested), None) => {
            let field = |pointer| text(requested, pointer);
            let name = Some(field("/name")).filter(|name| !name.is_empty());
            let action = Action {
                subresource: field("/subresource"),
                ..Action::new(field("/verb"), field("/group"), field("/resource"), name)
            };
            (field("/namespace"), action)
        }
        _ => {
            return Err(refuse(
                Reason::Invalid,
                "exactly one of nonResourceAttributes or resourceAttributes must be specified",
            ));
        }
    };
    let grant = state.policy().allows(who.subject(), namespace, &action);
    Ok(match (decide(who, namespace, action, state), grant) {
        (Ok(()), Some(Grant { binding, role })) => {
            let why = format!(
                "RBAC: allowed by {} {:?} of {} {:?}",
                binding.kind, binding.name, role.kind, role.name
            );
            json!({"allowed": true, "reason": why})
        }
        (Ok(()), None) => json!({"allowed": true}),
        // Give a reason for a denial only if a role is missing: `kubectl auth can-i` prints the reason after `no`,
        // which breaks scripts that expect exactly `no`.
        (Err(_), _) => match state.policy().missing_role(who.subject(), namespace) {
            Some(role) => json!({"allowed": false, "reason": format!("RBAC: {role}")}),
            None => json!({"allowed": false}),
        },
    })
}

fn decide(
    who: &Identity,
    namespace: &str,
    action: Action<'_>,
    state: &State,
) -> Result<(), Status> {
    let served = || {
        let of = state
            .resources()
            .find(|of| (of.group(), of.kind().info().plural) == (action.group, action.resource))?;
        let subresource = super::path::subresource(&of, action.subresource);
        (subresource.is_some() || action.subresource.is_empty()).then_some(AccessRequest::Objects(
            Attributes {
                verb: action.verb,
                kind: of.kind(),
                group: action.group,
                subresource,
                namespace: Some(namespace)
                    .filter(|name| !name.is_empty() && of.kind().info().scope == Scope::Namespaced),
                name: action.name,
                node_selector: None,
            },
        ))
    };
    let method = action.verb.to_ascii_uppercase();
    let what = match action.path {
        // Paths outside `/skiff/` may belong to the program that sent the review, so only RBAC roles decide on them
        // (except for nodes).
        Some(path) if path.starts_with("/skiff/") || who.node().is_some() => {
            AccessRequest::Path { method: &method, path }
        }
        Some(_) | None => served().unwrap_or(AccessRequest::Action(namespace, action)),
    };
    authorize(&Requester::known(who), &what, state)
}
