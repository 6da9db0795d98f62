//! The `/skiff/v1/network/…` endpoints: network information for nodes and administrators that ordinary objects do not
//! provide.
//!
//! | path | purpose |
//! |---|---|
//! | `pods` | streams the addresses and labels of all pods, then their changes ([`pods`]) |
//! | `applied?revision=R&timeoutMillis=T` | waits until all nodes and gateways have applied the endpoints of revision R ([`applied`]) |
//! | `gateways` | receives the gateways' reports and lists the active gateways ([`gateways`]) |
//! | `routes?namespace=N` | the cluster-wide inputs of a namespace's gateway routes ([`routes`]) |
//! | `gateway?revision=R&timeoutMillis=T` | like `applied`, for this server's own gateway; called by other servers |

pub mod applied;
pub mod canary;
pub mod gateways;
mod pods;
pub(crate) mod routes;

use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::get;
use skiff_api::protocol;
use skiff_store::Store;
use skiff_store::watch::WatchHub;

use self::applied::Applied;
pub use skiff_engine::policy::network::Range;

use crate::http::response::status;

/// Shared state of the handlers.
struct Network {
    store: Store,
    hub: WatchHub,
    applied: Applied,
}

/// The router for the `pods`, `applied` and `gateway` endpoints.
pub fn router(store: Store, hub: WatchHub, applied: Applied) -> Router {
    let network = Network { store, hub, applied };
    Router::new()
        .route(protocol::NETWORK_PODS, get(pods))
        .route(protocol::NETWORK_APPLIED, get(applied_by_all))
        .route(protocol::NETWORK_GATEWAY, get(applied_by_gateway))
        .with_state(Arc::new(network))
}

async fn pods(Shared(network): Shared<Arc<Network>>) -> Response {
    let response = pods::handle(&network.store, &network.hub).await;
    response.unwrap_or_else(|refused| status(&refused))
}

async fn applied_by_all(
    Shared(network): Shared<Arc<Network>>,
    RawQuery(query): RawQuery,
) -> Response {
    match applied::Wanted::parse(query.as_deref()) {
        Ok(wanted) => network.applied.by_all(wanted).await,
        Err(refused) => status(&refused),
    }
}

async fn applied_by_gateway(
    Shared(network): Shared<Arc<Network>>,
    RawQuery(query): RawQuery,
) -> Response {
    match applied::Wanted::parse(query.as_deref()) {
        Ok(wanted) => network.applied.by_gateway(wanted).await,
        Err(refused) => status(&refused),
    }
}
