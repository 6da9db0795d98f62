//! The Kubernetes HTTP API: parses requests into kinds, keys and values, and responds with objects, lists, watches and
//! `Status` objects. This layer is thin: `engine` makes the decisions and the store persists them.
//!
//! A single handler routes every request, because the meaning of a path is data (`api::Kind`). It writes only through
//! `Store::propose`, and never serves objects to a client without an identity.
//!
//! - `listener`, `bodies`, `fairness`, `path`, `options`, `request`: reading requests; `encode`, `table`: responses;
//! - `filter`, `fields`, `pages`: object selection; `list`, `watching`, `socket`, `read`, `routing`, `derived`: reads;
//! - `create`, `change`, `apply`, `remove`, `pod`, `write`, `webhooks`, `owner`, `preconditions`, `event_limiter`: writes;
//! - `journal`, `plan`, `undo`: the past, and forecasts; `denials`: what pods were refused;
//! - `session`, `proxy`: connections to pods; `metrics`, `prometheus`: resource usage and other metrics;
//! - `aggregation`, `conversion`, `backend`: extension API servers and conversion webhooks;
//! - `about`, `discovery`, `openapi`, `access`, `issuer`: health, discovery, schemas, access reviews and token keys.

mod about;
pub(crate) mod access;
pub(crate) mod aggregation;
mod apply;
mod backend;
pub(crate) mod bodies;
mod change;
mod conversion;
mod create;
pub(crate) mod denials;
mod derived;
mod discovery;
mod encode;
pub(crate) mod erase;
mod event_limiter;
pub(crate) mod exchange;
pub(crate) mod fairness;
mod fields;
mod filter;
pub(crate) mod ingress;
mod issuer;
pub(crate) mod journal;
mod json;
mod legacy;
mod list;
pub mod listener;
mod metrics;
mod openapi;
mod operation;
mod options;
mod owner;
mod pages;
mod path;
pub(crate) mod plan;
mod pod;
mod preconditions;
mod prometheus;
mod proxy;
mod read;
mod reauthorize;
mod remove;
mod renewals;
mod request;
mod routing;
mod session;
mod slow_rules;
mod socket;
mod store;
mod table;
mod token;
mod undo;
mod watching;
pub(crate) mod webhooks;
mod write;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::Method;
use hyper::body::Body as _;
use skiff_api::{Reason, Resource, Subresource};
use skiff_engine::policy::extension::ExtensionApi;
use skiff_store::Store;
use skiff_store::watch::WatchHub;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::http::negotiate::{self, BodyType};
use crate::http::response::{self, Refused, refuse};
use crate::identity::auth::{self, Requester};
use crate::identity::authn::Authenticator;
use crate::nodes::Nodes;
use crate::util::now;
use event_limiter::EventRateLimiter;
use pages::Pages;
use path::Route;
use request::{Call, Verb};
use socket::Upgrade;

pub(crate) use crate::cluster::forward::is_pod_connection;

/// Maximum number of requests with large bodies that are processed concurrently, each on its own thread.
const HEAVY_CONCURRENCY: usize = 8;
/// Concurrency limit for large requests that may call admission webhooks. These requests mostly wait for the webhooks,
/// so they do not count against `HEAVY_CONCURRENCY`.
const HEAVY_REVIEWED_CONCURRENCY: usize = 32;

/// Shared state of the API handlers.
pub struct Api {
    /// The replicated object store.
    pub store: Store,
    /// Source of watch streams.
    pub hub: WatchHub,
    /// Connections to the node agents.
    pub nodes: Nodes,
    /// Signs and verifies tokens.
    authn: Authenticator,
    /// Client for admission webhooks.
    webhooks: webhooks::Webhooks,
    /// Cached discovery and open requests of extension APIs.
    extensions: aggregation::Extensions,
    /// State snapshots kept for paginated lists.
    pages: Pages,
    /// The changes of Nodes that all agents watch.
    routing: routing::Feed,
    /// Time and result of the last readiness check. Concurrent probes wait on this lock and share one result: `/readyz`
    /// is unauthenticated and must not use up the store's read capacity.
    ready: tokio::sync::Mutex<Option<(Instant, bool)>>,
    /// Limits concurrent requests with large bodies.
    heavy: Semaphore,
    /// Limits concurrent requests with large bodies that may wait for webhooks.
    heavy_reviewed: Semaphore,
    /// Finds the warnings about an Ingress.
    pub(crate) ingress_check: Option<ingress::IngressCheck>,
    /// Limits concurrent forecasts, explanations and scans of the journal.
    analyses: Arc<Semaphore>,
    /// Limits concurrent plans, and so leaves one analysis for everything else.
    plans: Semaphore,
    /// The requests of pods that were recently denied.
    denials: Arc<denials::Denials>,
    /// Without one, a plan observes nothing.
    observatory: Option<Arc<dyn plan::Observatory>>,
    /// Per-node rate limit for creating Events.
    event_limiter: EventRateLimiter,
    /// Serializes the allocation of Service addresses, ports and quota.
    allocation_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Api {
    /// Creates the API on top of `store`.
    #[must_use]
    pub(crate) fn new(store: Store, hub: WatchHub, nodes: Nodes, authn: Authenticator) -> Self {
        skiff_engine::cel::set_slow_runner(slow_rules::run);
        Self {
            authn,
            store,
            hub,
            webhooks: webhooks::Webhooks::new(nodes.clone()),
            nodes,
            extensions: aggregation::Extensions::default(),
            pages: Pages::default(),
            routing: routing::Feed::default(),
            ready: tokio::sync::Mutex::default(),
            heavy: Semaphore::new(HEAVY_CONCURRENCY),
            heavy_reviewed: Semaphore::new(HEAVY_REVIEWED_CONCURRENCY),
            ingress_check: None,
            analyses: Arc::new(Semaphore::new(journal::ANALYSES_MAX)),
            plans: Semaphore::new(journal::ANALYSES_MAX - 1),
            denials: Arc::default(),
            observatory: None,
            event_limiter: EventRateLimiter::default(),
            allocation_lock: Arc::default(),
        }
    }

    async fn response(
        self: Arc<Self>,
        request: Request,
        class: &mut crate::telemetry::RequestClass,
    ) -> Result<Response, Refused> {
        let (mut parts, body) = request.into_parts();
        let upgrade = Upgrade::take(&mut parts)?;
        let who = Requester::of(&parts, now());
        refuse_yaml_from_nodes(&who, &parts.headers)?;
        if let Some(to) = ExtensionApi::serving(parts.uri.path(), || self.store.state()) {
            return Box::pin(self.forward(to, parts, body, upgrade)).await;
        }
        let reads = matches!(parts.method, Method::GET | Method::HEAD)
            || is_pod_connection(parts.uri.path());
        if !reads {
            self.store.caught_up().await.map_err(store::read_error_status)?;
        }
        let route = self.route(&parts, &who).await?;
        let Route::Objects(target) = route else {
            prometheus::requests::label_route(class, &route);
            if let Route::Legacy(target) = route {
                return Box::pin(target.handle(self, parts, body)).await;
            }
            return Box::pin(self.about(&route, &who, &parts, body)).await;
        };
        let sessions = parts.extensions.remove();
        let connects =
            target.subresource.is_some_and(|part| Subresource::CONNECTING.contains(&part));
        let line = connects.then(|| (parts.method.clone(), parts.uri.clone()));
        let call = Call::begin(self, target, parts).await?;
        prometheus::requests::label_call(class, &call);
        if let Some((method, uri)) = line {
            let answer = Box::pin(connect(&call, method, &uri, body, upgrade)).await?;
            return Ok(reauthorize::end_on_access_loss(call, sessions, answer));
        }
        let term = call.api.store.term();
        let result = if is_heavy(&body) {
            Box::pin(call.api.run_blocking(&call, dispatch(&call, body))).await
        } else {
            dispatch(&call, body).await
        };

        if !reads && result.as_ref().is_err_and(|refused| refused.code < 500) {
            call.api.confirm_leadership(term).await?;
        }
        let mut answer = result.unwrap_or_else(|status| response::status(&status));
        response::warn(answer.headers_mut(), &call.take_warnings());
        if let Some(socket) = upgrade.filter(Upgrade::is_websocket) {
            answer = socket.serve(&call, answer)?;
        }
        Ok(reauthorize::end_on_access_loss(call, sessions, answer))
    }

    /// Resolves a path to a route. Before returning 404, repeats the lookup against the latest cluster state: a custom
    /// kind may have just been defined, and clients do not retry a 404.
    async fn route(
        &self,
        parts: &http::request::Parts,
        who: &Requester<'_>,
    ) -> Result<Route, Refused> {
        let path = parts.uri.path();
        let find = |group: &str, version: &str, plural: &str| {
            let own = Resource::by_path(group, version, plural);
            own.or_else(|| self.store.state().resource(group, version, plural))
        };
        if let Some(route) = Route::parse(path, &find) {
            return Ok(route);
        }
        // Do not reveal to unauthenticated clients which paths exist.
        who.identity.ok_or_else(auth::unauthorized)?;
        let state = Box::pin(self.served_kinds(parts, who.identity)).await?;
        Route::parse(path, &|group, version, plural| state.resource(group, version, plural))
            .ok_or_else(not_found)
    }

    /// Runs CPU-heavy `work` without stalling the other requests on this runtime thread.
    async fn run_blocking<T>(&self, call: &Call, work: impl Future<Output = T>) -> T {
        let runtime = Handle::current();
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return work.await;
        }
        let permits = if call.may_be_reviewed() || call.target.of.conversion().is_some() {
            &self.heavy_reviewed
        } else {
            &self.heavy
        };
        // `acquire` cannot fail: the semaphore is never closed.
        let _permit = permits.acquire().await;
        tokio::task::block_in_place(|| runtime.block_on(work))
    }
}

/// Rejects YAML bodies from nodes. Agents send JSON, and the cost of parsing YAML is hard to limit, so a compromised
/// node could overload the server with it.
fn refuse_yaml_from_nodes(who: &Requester<'_>, headers: &http::HeaderMap) -> Result<(), Refused> {
    let is_node = who.identity.is_some_and(|who| who.node().is_some());
    let is_yaml = |of| matches!(of, BodyType::Yaml | BodyType::Apply);
    if is_node && negotiate::body_type(headers).is_ok_and(is_yaml) {
        let message = "nodes may not send YAML or use server-side apply";
        return Err(refuse(Reason::Forbidden, message));
    }
    Ok(())
}

/// Whether the body is so large that parsing, validating and writing it takes milliseconds.
fn is_heavy(body: &Body) -> bool {
    const BYTES: u64 = 64 << 10;
    body.size_hint().lower() > BYTES
}

/// The API as an axum router. Each request carries its [`auth::Identity`] as an extension; without one, only the health
/// and version endpoints are served.
pub(crate) fn router(api: Arc<Api>) -> Router {
    Router::new().fallback(move |request| serve(Arc::clone(&api), request))
}

/// Handles a request directly, without a router.
pub(crate) async fn serve(api: Arc<Api>, request: Request) -> Response {
    let is_head = request.method() == Method::HEAD;
    let (began, mut class) = (Instant::now(), prometheus::requests::of_method(request.method()));
    let response = api.response(request, &mut class).await;
    let response = response.unwrap_or_else(|status| response::status(&status));
    crate::telemetry::record_request(class, response.status().as_u16(), began.elapsed());
    if is_head { response::without_body(response) } else { response }
}

/// Handles exec, attach, port-forward and proxy requests to a pod.
async fn connect(
    call: &Call,
    method: Method,
    uri: &http::Uri,
    body: Body,
    upgrade: Option<Upgrade>,
) -> Result<Response, Refused> {
    let mut answer = match call.target.subresource {
        Some(Subresource::Proxy) => proxy::response(call, method, uri, body, upgrade).await?,
        Some(Subresource::PortForward) => session::port_forward(call, upgrade).await?,
        _ => session::process(call, upgrade).await?,
    };
    response::warn(answer.headers_mut(), &call.take_warnings());
    Ok(answer)
}

/// Calls the handler for the request's verb and subresource. Large futures are boxed; otherwise the future of every
/// request would be as large, and as costly to move, as the largest.
async fn dispatch(call: &Call, body: Body) -> Result<Response, Refused> {
    use skiff_api::Subresource::{
        Approval, Binding, EphemeralContainers, Eviction, Log, Resize, Scale, Status, Token,
    };
    if let Some(derived) = derived::Derived::of(call.target.kind())
        && !derived::Derived::VERBS.contains(&call.verb.as_str())
    {
        return Err(derived.read_only());
    }
    match (call.verb, call.target.subresource) {
        (Verb::Get, None | Some(Status | Approval | Resize | EphemeralContainers)) => {
            read::object(call).await
        }
        (Verb::Get, Some(Scale)) => read::scale(call).await,
        (Verb::Get, Some(Log)) => Box::pin(pod::log(call)).await,
        (Verb::List | Verb::Watch, None) if routing::is_requested(call) => {
            Box::pin(routing::handle(call)).await
        }
        (Verb::List, None) => Box::pin(list::handle(call)).await,
        (Verb::Watch, None) => Box::pin(watching::handle(call)).await,
        (Verb::Create, None) => Box::pin(create::handle(call, body)).await,
        (Verb::Create, Some(Token)) => Box::pin(token::issue(call, body)).await,
        (Verb::Create, Some(Binding)) => Box::pin(pod::bind(call, body)).await,
        (Verb::Create, Some(Eviction)) => Box::pin(pod::evict(call, body)).await,
        (Verb::Update, None | Some(Status | Approval | Scale | Resize | EphemeralContainers)) => {
            Box::pin(change::update(call, body)).await
        }
        (Verb::Patch, None | Some(Status | Approval | Scale | Resize | EphemeralContainers)) => {
            Box::pin(change::patch(call, body)).await
        }
        (Verb::Delete, None) => Box::pin(remove::object(call, body)).await,
        (Verb::DeleteCollection, None) => Box::pin(remove::collection(call, body)).await,
        (..) => Err(not_allowed()),
    }
}

fn not_found() -> Refused {
    refuse(Reason::NotFound, "the server could not find the requested resource")
}

fn not_allowed() -> Refused {
    let message = "the server does not allow this method on the requested resource";
    refuse(Reason::MethodNotAllowed, message)
}
