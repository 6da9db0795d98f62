//! Serves the list of applications on the leader, which knows the gateways and their traffic.

use std::sync::Arc;
use std::time::Instant;

use axum::Extension;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use skiff_api::{Reason, Status};
use skiff_diagnosis::applications;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Scanner;
use super::status::TURN_TIMEOUT;
use crate::http::failure::ErrorResponse;
use crate::http::query::Query;
use crate::http::response::{ok, overloaded, unavailable};
use crate::identity::auth::Identity;

pub(super) async fn list(
    Shared(scanner): Shared<Scanner>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let only = Query::parse(query.as_deref())?.get("namespace").map(str::to_owned);
    let turn = timeout(TURN_TIMEOUT, Arc::clone(&scanner.listing_turn).lock_owned()).await;
    let turn = turn.map_err(|_| overloaded("too many requests for applications are waiting"))?;
    let viewer = who.viewer(scanner.cluster.store().read().await.map_err(unavailable)?);
    let listed = spawn_blocking(move || {
        let _turn = turn;
        let reports = &scanner.reports;
        let gateways = reports.gateways.known(&viewer.state, Instant::now());
        let traffic = |service: &_| reports.usage.traffic(service);
        let mut list = applications::list(&viewer, only.as_deref(), &gateways, &traffic);
        let requests = reports.gateways.requests();
        list.items.iter_mut().for_each(|application| application.add_requests(&requests));
        ok(&list)
    });
    Ok(listed.await.map_err(|error| Status::failure(Reason::InternalError, error.to_string()))?)
}
