//! The Kubernetes HTTP API (step 3 of the walk): requests become kinds, keys and values; answers
//! are objects, lists, watches and `Status`es. Thin: `engine` decides, the store keeps.
//!
//! One handler routes every request by itself, because what a path means is data (`api::Kind`).
//! It never writes but through `Store::propose`, and never answers without an identity.
//!
//! - `path`, `query`, `options`, `negotiate`, `body`: what is asked; `reply`, `encode`, `table`:
//!   how it is answered;
//! - `filter`, `fields`, `pages`: which objects; `list`, `watching`, `socket`, `read`: reads;
//! - `create`, `change`, `apply`, `remove`, `pod`, `allocation`, `owner`, `pace`: writes;
//! - `session`, `proxy`: connections to pods; `metrics`: what pods and nodes use;
//! - `about`, `discovery`, `openapi`, `access`: about the API.

mod about;
pub(crate) mod access;
mod allocation;
mod apply;
pub(crate) mod body;
mod change;
mod create;
mod discovery;
mod encode;
mod fields;
mod filter;
mod json;
mod lapse;
mod list;
mod metrics;
mod negotiate;
mod openapi;
mod options;
mod owner;
mod pace;
mod pages;
mod path;
mod pod;
mod proxy;
pub(crate) mod query;
mod read;
mod remove;
pub(crate) mod reply;
mod request;
mod session;
mod socket;
mod store;
mod table;
mod token;
mod watching;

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
use skiff_store::Store;
use skiff_store::watch::WatchHub;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::auth::{self, Who};
use crate::authn::Authenticator;
use crate::nodes::Nodes;
use crate::webhooks::Webhooks;
use negotiate::BodyType;
use pace::Pace;
use pages::Pages;
use path::Route;
use reply::{Refused, refuse};
use request::{Call, Verb};
use socket::Upgrade;

pub(crate) use path::leads_into_pod;

/// Large objects that are worked on at once, each on a thread of its own.
const HEAVY_AT_ONCE: usize = 8;
/// The same for large objects that webhooks may review. They mostly wait, and take no turn of the others.
const HEAVY_REVIEWED_AT_ONCE: usize = 32;

/// What the API is made of.
pub struct Api {
    /// Where objects are read and written.
    pub store: Store,
    /// Where watches begin.
    pub hub: WatchHub,
    /// The way to the agents.
    pub nodes: Nodes,
    /// Who signs and verifies tokens.
    authn: Authenticator,
    /// The way to admission webhooks.
    webhooks: Webhooks,
    /// The states that clients are paging through.
    pages: Pages,
    /// When it was last found out whether reads are answered, and whether they are. Whoever asks waits
    /// for that: anybody may ask, and must not take the reads of others.
    ready: tokio::sync::Mutex<Option<(Instant, bool)>>,
    /// Whose turn it is to work on a large object.
    heavy: Semaphore,
    /// The same for large objects that may wait for webhooks.
    heavy_reviewed: Semaphore,
    /// How many Events nodes write.
    pace: Pace,
    /// Whose turn it is to give addresses and ports to services.
    services: Arc<tokio::sync::Mutex<()>>,
}

impl Api {
    /// The API of a store.
    #[must_use]
    pub(crate) fn new(store: Store, hub: WatchHub, nodes: Nodes, authn: Authenticator) -> Self {
        Self {
            authn,
            store,
            hub,
            webhooks: Webhooks::new(nodes.clone()),
            nodes,
            pages: Pages::default(),
            ready: tokio::sync::Mutex::default(),
            heavy: Semaphore::new(HEAVY_AT_ONCE),
            heavy_reviewed: Semaphore::new(HEAVY_REVIEWED_AT_ONCE),
            pace: Pace::default(),
            services: Arc::default(),
        }
    }

    async fn answer(self: Arc<Self>, request: Request) -> Result<Response, Refused> {
        let (mut parts, body) = request.into_parts();
        let upgrade = Upgrade::take(&mut parts)?;
        let who = Who::of(&parts, request::now());
        refuse_yaml_of_nodes(&who, &parts.headers)?;
        let reads =
            matches!(parts.method, Method::GET | Method::HEAD) || leads_into_pod(parts.uri.path());
        if !reads {
            self.store
                .caught_up()
                .await
                .map_err(|err| store::unreadable(&err))?;
        }
        let route = self.route(parts.uri.path(), &who).await?;
        let Route::Objects(target) = route else {
            return Box::pin(self.about(&route, &who, &parts, body)).await;
        };
        let talks = parts.extensions.remove();
        let connects = target
            .subresource
            .is_some_and(|part| Subresource::CONNECTING.contains(&part));
        let line = connects.then(|| (parts.method.clone(), parts.uri.clone()));
        let call = Call::begin(self, target, parts).await?;
        if let Some((method, uri)) = line {
            let answer = Box::pin(connect(&call, method, &uri, body, upgrade)).await?;
            return Ok(lapse::end_with_rights(call, talks, answer));
        }
        let term = call.api.store.term();
        let answered = if is_heavy(&body) {
            Box::pin(call.api.apart(&call, dispatch(&call, body))).await
        } else {
            dispatch(&call, body).await
        };

        if !reads && answered.as_ref().is_err_and(|refused| refused.code < 500) {
            call.api.led_since(term).await?;
        }
        let mut answer = answered.unwrap_or_else(|status| reply::status(&status));
        reply::warn(answer.headers_mut(), &call.take_warnings());
        if let Some(socket) = upgrade.filter(|to| {
            to.is_websocket() && call.verb == Verb::Watch && answer.status().is_success()
        }) {
            answer = socket.carry(answer);
        }
        Ok(lapse::end_with_rights(call, talks, answer))
    }

    /// Where a path leads. Clients give up a kind that is not found, so the latest state is asked before that is said.
    async fn route(&self, path: &str, who: &Who<'_>) -> Result<Route, Refused> {
        let find = |group: &str, version: &str, plural: &str| {
            let own = Resource::by_path(group, version, plural);
            own.or_else(|| self.store.state().resource(group, version, plural))
        };
        if let Some(route) = Route::parse(path, &find) {
            return Ok(route);
        }
        // Strangers do not learn which paths there are.
        who.identity.ok_or_else(auth::unauthorized)?;
        self.read().await?;
        Route::parse(path, &find).ok_or_else(not_found)
    }

    /// Does work that may take long without holding up the requests that share its thread.
    async fn apart<T>(&self, call: &Call, work: impl Future<Output = T>) -> T {
        let runtime = Handle::current();
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return work.await;
        }
        let turns = if call.may_be_reviewed() {
            &self.heavy_reviewed
        } else {
            &self.heavy
        };
        // Closed never: it is ours.
        let _turn = turns.acquire().await;
        tokio::task::block_in_place(|| runtime.block_on(work))
    }
}

/// Agents send JSON. What YAML costs to read is hard to bound, so a stolen node gets none read.
fn refuse_yaml_of_nodes(who: &Who<'_>, headers: &http::HeaderMap) -> Result<(), Refused> {
    let is_node = who.identity.is_some_and(|who| who.node().is_some());
    if is_node
        && matches!(
            negotiate::body_type(headers),
            Ok(BodyType::Yaml | BodyType::Apply)
        )
    {
        return Err(refuse(
            Reason::Forbidden,
            "nodes may not send YAML or use server-side apply",
        ));
    }
    Ok(())
}

/// Whether an object is so large that reading, checking and writing it takes milliseconds.
fn is_heavy(body: &Body) -> bool {
    const BYTES: u64 = 64 << 10;
    body.size_hint().lower() > BYTES
}

/// The API as an axum router. Each request brings its [`auth::Identity`] as an extension; without one
/// only health and version are answered.
pub(crate) fn router(api: Arc<Api>) -> Router {
    Router::new().fallback(move |request| serve(Arc::clone(&api), request))
}

/// Answers a request, without the way through a router.
pub(crate) async fn serve(api: Arc<Api>, request: Request) -> Response {
    let is_head = request.method() == Method::HEAD;
    let response = match api.answer(request).await {
        Ok(response) => response,
        Err(status) => reply::status(&status),
    };
    if is_head {
        reply::without_body(response)
    } else {
        response
    }
}

/// Connects the client to a pod.
async fn connect(
    call: &Call,
    method: Method,
    uri: &http::Uri,
    body: Body,
    upgrade: Option<Upgrade>,
) -> Result<Response, Refused> {
    let mut answer = match call.target.subresource {
        Some(Subresource::Proxy) => proxy::answer(call, method, uri, body, upgrade).await?,
        Some(Subresource::PortForward) => session::port_forward(call, upgrade).await?,
        _ => session::process(call, upgrade).await?,
    };
    reply::warn(answer.headers_mut(), &call.take_warnings());
    Ok(answer)
}

/// The larger futures are boxed: each request would otherwise carry, and copy, room for the largest.
async fn dispatch(call: &Call, body: Body) -> Result<Response, Refused> {
    use skiff_api::Subresource::{
        Approval, Binding, EphemeralContainers, Eviction, Log, Resize, Scale, Status, Token,
    };
    match (call.verb, call.target.subresource) {
        (Verb::Get, None | Some(Status | Approval | Resize | EphemeralContainers)) => {
            read::object(call).await
        }
        (Verb::Get, Some(Scale)) => read::scale(call).await,
        (Verb::Get, Some(Log)) => Box::pin(pod::log(call)).await,
        (Verb::List, None) => Box::pin(list::answer(call)).await,
        (Verb::Watch, None) => Box::pin(watching::answer(call)).await,
        (Verb::Create, None) => Box::pin(create::answer(call, body)).await,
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
    refuse(
        Reason::NotFound,
        "the server could not find the requested resource",
    )
}

fn not_allowed() -> Refused {
    let message = "the server does not allow this method on the requested resource";
    refuse(Reason::MethodNotAllowed, message)
}
