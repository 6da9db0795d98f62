//! Reviews: what somebody asks about their own rights, and is answered without anything being stored. What
//! `kubectl auth can-i`, `auth whoami` and some tools ask first.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use skiff_api::{Reason, Resource, Scope, Status, Subresource};

use super::Api;
use super::body;
use super::create;
use super::json::{at, set};
use super::reply::{self, Refused, refuse};
use super::request::now;
use crate::auth::{Attributes, Identity, What, Who, authorize};

/// A question about oneself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Review {
    /// May I do this?
    Access,
    /// What may I do?
    Rules,
    /// Who am I?
    Subject,
}

impl Review {
    pub(crate) const ALL: [Self; 3] = [Self::Access, Self::Rules, Self::Subject];

    /// The review that a path asks for.
    pub(super) fn by_path(group: &str, version: &str, plural: &str) -> Option<Self> {
        let is_it = |review: &Self| review.group() == group && review.plural() == plural;
        Self::ALL
            .into_iter()
            .find(is_it)
            .filter(|_| version == "v1")
    }

    /// The API group.
    pub(super) const fn group(self) -> &'static str {
        match self {
            Self::Access | Self::Rules => "authorization.k8s.io",
            Self::Subject => "authentication.k8s.io",
        }
    }

    /// The name of its kind.
    pub(super) const fn kind(self) -> &'static str {
        match self {
            Self::Access => "SelfSubjectAccessReview",
            Self::Rules => "SelfSubjectRulesReview",
            Self::Subject => "SelfSubjectReview",
        }
    }

    /// The name of its kind in paths.
    pub(super) fn plural(self) -> String {
        format!("{}s", self.singular())
    }

    /// The name for one of them.
    pub(super) fn singular(self) -> String {
        self.kind().to_ascii_lowercase()
    }
}

/// Answers the review in the body.
///
/// # Errors
/// 400, 413 or 415 if the body can't be read.
pub(super) async fn review(
    api: &Api,
    who: &Identity,
    asked: Review,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Refused> {
    let mut review = match asked {
        Review::Access | Review::Rules => body::object(headers, body).await?,
        // The question has no fields.
        Review::Subject => json!({"metadata": {"creationTimestamp": now().rfc3339()}}),
    };
    if review.is_null() {
        return Err(create::empty());
    }
    let status = match asked {
        Review::Access => match decide(api, who, at(&review, "/spec")) {
            Ok(()) => json!({"allowed": true}),
            Err(why) => json!({"allowed": false, "reason": why.message}),
        },
        Review::Rules => rules(who),
        Review::Subject => user(who),
    };
    set(&mut review, "kind", asked.kind());
    set(&mut review, "apiVersion", format!("{}/v1", asked.group()));
    set(&mut review, "status", status);
    Ok(reply::value(StatusCode::CREATED, &review))
}

/// What somebody may do. The rights of a node depend on each object, and are no list of rules.
fn rules(who: &Identity) -> Value {
    if who.is_admin() {
        return json!({
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
            "incomplete": false,
        });
    }
    json!({
        "resourceRules": [],
        "nonResourceRules": [],
        "incomplete": true,
        "evaluationError": "node authorizer does not support user rule resolution",
    })
}

fn user(who: &Identity) -> Value {
    let groups = who.groups.iter().map(String::as_str);
    let groups: Vec<&str> = groups.chain(["system:authenticated"]).collect();
    json!({"userInfo": {"username": who.user, "groups": groups}})
}

fn decide(api: &Api, who: &Identity, spec: &Value) -> Result<(), Box<Status>> {
    if who.is_admin() {
        return Ok(());
    }
    let (who, state) = (Who::known(who), api.store.state());
    let text = |pointer| at(spec, pointer).as_str();
    if let Some(path) = text("/nonResourceAttributes/path") {
        let verb = text("/nonResourceAttributes/verb").unwrap_or("");
        let method = verb.to_ascii_uppercase();
        let what = What::Path {
            method: &method,
            path,
        };
        return Ok(authorize(&who, &what, &state)?);
    }
    let asked = &spec["resourceAttributes"];
    let text = |field: &str| asked[field].as_str().filter(|text| !text.is_empty());
    let unknown = || {
        refuse(
            Reason::Forbidden,
            "this is not served, and nobody else decides it",
        )
    };
    let (group, resource) = (text("group").unwrap_or(""), text("resource").unwrap_or(""));
    let of = state.resources().find(|of| {
        let info = of.kind().info();
        (info.group, info.plural) == (group, resource)
    });
    let of = of.ok_or_else(unknown)?;
    let kind = of.kind();
    let subresource = match text("subresource") {
        None => None,
        Some(path) => Some(part(&of, path).ok_or_else(unknown)?),
    };
    let what = Attributes {
        verb: text("verb").unwrap_or(""),
        kind,
        subresource,
        namespace: text("namespace").filter(|_| kind.info().scope == Scope::Namespaced),
        name: text("name"),
        node_selector: None,
    };
    Ok(authorize(&who, &What::Objects(what), &state)?)
}

fn part(of: &Resource, path: &str) -> Option<Subresource> {
    let parts = of.subresources();
    parts.iter().copied().find(|part| part.path() == path)
}
