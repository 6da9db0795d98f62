//! Endpoints that serve no stored objects: health, version, discovery, schemas, metrics and access reviews.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::request::Parts;
use http::{Method, StatusCode};
use skiff_api::usage;
use skiff_engine::State;
use skiff_engine::rbac::Action;
use tokio::time::Instant;

use super::path::Route;
use super::{Api, access, discovery, issuer, metrics, not_allowed, not_found, openapi, prometheus};
use crate::http::response::{self, Refused};
use crate::identity::audit::Entry;
use crate::identity::auth::{AccessRequest, Requester, permit};

/// How long the result of a readiness check is cached.
const READINESS_CACHE_TTL: Duration = Duration::from_millis(100);

/// Body of the `/readyz` response when the server's disk is full.
const DISK_FULL: &str = "the disk is full: reads are served, but larger writes are refused; free space in the data directory's \
     file system";

impl Api {
    /// Authorizes and handles a request for any route other than stored objects.
    pub(super) async fn about(
        &self,
        route: &Route,
        who: &Requester<'_>,
        parts: &Parts,
        body: Body,
    ) -> Result<Response, Refused> {
        let path = parts.uri.path();
        let path = path.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(path);
        let is_review = matches!(route, Route::Review(..));
        if let Route::NodeProxy(node, path) = route {
            prometheus::permit_node(self, who, parts, (node, *path)).await?;
        } else {
            self.permit_about(route, who, path).await?;
        }
        Entry::of(&parts.extensions).allowed();
        let fits = match parts.method {
            Method::GET | Method::HEAD => !is_review,
            Method::POST => is_review,
            _ => false,
        };
        match (route, who.identity) {
            _ if !fits => Err(not_allowed()),
            (Route::Health, _) => Ok(self.health(path).await),
            (Route::Metrics, Some(who)) => {
                prometheus::server(self, &who.user, parts.uri.query()).await
            }
            (Route::ObjectMetrics, _) => prometheus::objects(self).await,
            (Route::NodeProxy(node, path), Some(who)) => {
                prometheus::node(self, &who.user, node, *path).await
            }
            (Route::Usage(target), Some(who)) => {
                metrics::objects(self, &who.user, target, parts.uri.query()).await
            }
            (Route::Groups, who) => {
                let state = self.served_kinds(parts, who).await?;
                Ok(discovery::groups(self, &parts.headers, &state).await)
            }
            (Route::Version, _) => Ok(discovery::version()),
            (Route::Issuer, _) => Ok(issuer::configuration()),
            (Route::IssuerKeys, _) => Ok(issuer::keys(&self.authn.authorities())),
            (Route::Review(asked, namespace), Some(who)) => {
                access::review(self, who, (*asked, namespace), parts, body).await
            }
            (route, _) => {
                describe(route, &parts.headers, &self.read().await?).ok_or_else(not_found)
            }
        }
    }

    async fn permit_about(
        &self,
        route: &Route,
        who: &Requester<'_>,
        path: &str,
    ) -> Result<(), Refused> {
        if let Route::Usage(target) = route {
            let name = target.name.as_deref();
            let namespace = target.namespace.as_deref().unwrap_or("");
            let verb = if name.is_some() { "get" } else { "list" };
            let action = Action::new(verb, usage::GROUP, target.kind().info().plural, name);
            return permit(&self.store, who, &AccessRequest::Action(namespace, action)).await;
        }
        let Route::Review(asked, namespace) = route else {
            let method = "GET";
            return permit(&self.store, who, &AccessRequest::Path { method, path }).await;
        };
        let (group, plural) = (asked.group(), asked.plural());
        let path = format!("/apis/{group}/v1/{plural}");
        let what = if asked.is_own() {
            AccessRequest::Path { method: "POST", path: &path }
        } else {
            AccessRequest::Action(namespace, Action::new("create", group, &plural, None))
        };
        permit(&self.store, who, &what).await
    }

    /// Handles a health check. `/readyz` succeeds if reads and writes would be served; liveness checks always succeed.
    async fn health(&self, path: &str) -> Response {
        let failure = if !path.starts_with("/readyz") {
            None
        } else if !self.is_ready().await {
            Some("there is no leader")
        } else {
            self.store.status().disk_full.then_some(DISK_FULL)
        };
        let code = match failure {
            None => StatusCode::OK,
            Some(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        response::full(code, response::TEXT, failure.unwrap_or("ok"))
    }

    async fn is_ready(&self) -> bool {
        let mut known = self.ready.lock().await;
        let fresh = known.filter(|(at, _)| at.elapsed() < READINESS_CACHE_TTL);
        if let Some((_, ready)) = fresh {
            return ready;
        }
        let ready = self.store.read().await.is_ok();
        *known = Some((Instant::now(), ready));
        ready
    }
}

/// Serves the discovery and OpenAPI routes; `None` for an unknown group or version, or any other route.
fn describe(route: &Route, headers: &http::HeaderMap, state: &State) -> Option<Response> {
    match route {
        Route::Root => Some(discovery::root(state)),
        Route::CoreVersions => Some(discovery::core_versions(headers, state)),
        Route::Group(name) => discovery::group(name, state),
        Route::Resources(version) => discovery::resources(version, state),
        Route::OpenApiV2 => Some(openapi::legacy(headers, state)),
        Route::OpenApiV3 => Some(openapi::root(state)),
        Route::OpenApiV3Of(version) => openapi::document(version, state),
        Route::Version
        | Route::Groups
        | Route::Health
        | Route::Issuer
        | Route::IssuerKeys
        | Route::Legacy(_)
        | Route::Review(..)
        | Route::Metrics
        | Route::ObjectMetrics
        | Route::NodeProxy(..)
        | Route::Usage(_)
        | Route::Objects(_) => None,
    }
}
