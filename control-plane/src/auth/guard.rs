//! Puts the question before the handlers: a request that may not be made reaches none of them, and its
//! body is not read.

use axum::Router;
use axum::extract::{Request, State as Shared};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use skiff_api::{Reason, Status};
use skiff_engine::State;
use skiff_store::Store;

use super::{What, Who, authorize, paths};
use crate::audit::Entry;
use crate::http::reply::{self, Refused, retry_after};

/// Seconds after which a server without a leader may be asked again.
const RETRY_SECONDS: u32 = 1;

/// Lets only those through to a router's paths whom [`authorize`] allows it.
pub(crate) fn guard(router: Router, store: Store) -> Router {
    router.route_layer(from_fn_with_state(store, ask))
}

async fn ask(Shared(store): Shared<Store>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let permitted = async {
        let who = Who::of(&parts, jiff::Timestamp::now().into());
        let (method, path) = (parts.method.as_str(), parts.uri.path());
        permit(&store, &who, &What::Path { method, path }).await
    };
    match permitted.await {
        Ok(()) => {
            Entry::of(&parts.extensions).allowed();
            next.run(Request::from_parts(parts, body)).await
        }
        Err(refused) => reply::status(&refused),
    }
}

/// Asks [`authorize`]. A server that does not lead asks again with the newest state before it refuses:
/// a node may have heard of its pod from another server.
///
/// # Errors
/// What [`authorize`] says; 503 if that depends on a leader and there is none.
pub(crate) async fn permit(store: &Store, who: &Who<'_>, what: &What<'_>) -> Result<(), Refused> {
    // Anybody can make up a token, and the newest state is asked of the other servers.
    if who.identity.is_none() && !paths::takes_token(what) {
        return Ok(authorize(who, what, &store.state())?);
    }
    with_newest(store, |state| Ok(authorize(who, what, state)?)).await
}

/// Decides by this server's state; by the newest state before a server refuses that does not lead.
///
/// # Errors
/// The refusal; 503 if there is no leader to ask.
pub(crate) async fn with_newest<T>(
    store: &Store,
    decide: impl Fn(&State) -> Result<T, Refused>,
) -> Result<T, Refused> {
    let decided = decide(&store.state());
    if decided.is_ok() || store.is_leader() {
        return decided;
    }
    let state = Box::pin(store.read()).await.map_err(|err| {
        let lost = Status::failure(Reason::ServiceUnavailable, err.to_string());
        retry_after(lost, RETRY_SECONDS)
    })?;
    decide(&state)
}
