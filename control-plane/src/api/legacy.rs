//! Two deprecated resources of the core group that are never stored: `bindings` and `componentstatuses`.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::Method;
use http::request::Parts;
use serde_json::{Value, json};
use skiff_api::{Kind, Subresource};
use skiff_engine::rbac::Action;

use super::path::ResourcePath;
use super::request::Call;
use super::{Api, create, not_allowed, not_found, pod};
use crate::http::body;
use crate::http::negotiate::{self, Form};
use crate::http::response::{self, Refused, bad_request};
use crate::identity::audit::Entry;
use crate::identity::auth::{AccessRequest, Requester, permit};
use crate::util::now;

/// Kubernetes' names for the controllers, the store and the scheduler.
const COMPONENTS: [&str; 3] = ["controller-manager", "etcd-0", "scheduler"];

/// The target of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Legacy {
    /// The `bindings` of a namespace.
    Bindings(String),
    /// All `componentstatuses`, or the one with this name.
    Components(Option<String>),
}

impl Legacy {
    /// Authorizes and handles a request.
    pub(super) async fn handle(
        self,
        api: Arc<Api>,
        parts: Parts,
        body: Body,
    ) -> Result<Response, Refused> {
        let (method, namespace, action) = match &self {
            Self::Bindings(namespace) => {
                (Method::POST, &**namespace, Action::new("create", "", "bindings", None))
            }
            Self::Components(name) => {
                let verb = if name.is_some() { "get" } else { "list" };
                (Method::GET, "", Action::new(verb, "", "componentstatuses", name.as_deref()))
            }
        };
        let who = Requester::of(&parts, now());
        permit(&api.store, &who, &AccessRequest::Action(namespace, action)).await?;
        if parts.method != method {
            return Err(not_allowed());
        }
        match self {
            Self::Bindings(namespace) => bind(api, namespace, parts, body).await,
            Self::Components(name) => components(&api, name.as_deref(), &parts).await,
        }
    }
}

/// Continues as a request to `pods/binding`, so that the permissions and webhooks of that subresource apply too.
async fn bind(
    api: Arc<Api>,
    namespace: String,
    parts: Parts,
    body: Body,
) -> Result<Response, Refused> {
    let binding = body::object(&parts.headers, body).await?;
    let name = skiff_api::json::name(&binding.value);
    if name.is_empty() {
        return Err(bad_request("a Binding needs the name of its pod in metadata.name"));
    }
    let target = ResourcePath {
        of: Kind::Pod.into(),
        namespace: Some(namespace),
        name: Some(name.to_owned()),
        subresource: Some(Subresource::Binding),
        finalizes: false,
        is_watch: false,
    };
    let call = Call::begin(api, target, parts).await?;
    pod::apply_binding(&call, create::content(&call, binding)?).await
}

/// All components run on the leader, so they are healthy if the leader confirms a read.
async fn components(api: &Api, name: Option<&str>, parts: &Parts) -> Result<Response, Refused> {
    Entry::of(&parts.extensions).allowed();
    let (word, status, message, error) = match api.read().await {
        Ok(_) => ("Healthy", "True", "ok", String::new()),
        Err(refused) => ("Unhealthy", "False", "", refused.message),
    };
    let object = |name: &str| {
        json!({"apiVersion": "v1", "kind": "ComponentStatus", "metadata": {"name": name},
            "conditions": [{"type": "Healthy", "status": status, "message": message, "error": error}]})
    };
    let names =
        COMPONENTS.into_iter().filter(|component| name.is_none_or(|name| name == *component));
    let answer = match (negotiate::form(&parts.headers, None)?, name) {
        (_, Some(name)) if !COMPONENTS.contains(&name) => return Err(not_found()),
        (Form::Table(version, _), _) => {
            let columns = ["Name", "Status", "Message", "Error"]
                .map(|name| json!({"name": name, "type": "string"}));
            let row = |name| json!({"cells": [name, word, message, error], "object": object(name)});
            json!({"apiVersion": version.api_version(), "kind": "Table", "metadata": {},
                "columnDefinitions": columns, "rows": names.map(row).collect::<Value>()})
        }
        (Form::Plain | Form::Metadata(_), Some(name)) => object(name),
        (Form::Plain | Form::Metadata(_), None) => {
            json!({"apiVersion": "v1", "kind": "ComponentStatusList", "metadata": {},
                "items": names.map(object).collect::<Value>()})
        }
    };
    Ok(response::ok(&answer))
}
