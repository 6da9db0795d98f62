//! This server's own part in an upgrade. It never installs or starts a binary that cannot read the cluster's data.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use skiff_api::{Reason, Status};
use skiff_store::Store;
use skiff_upgrade::compatibility::{self, PREVIOUS_RELEASE};
use skiff_upgrade::versions::{self, Foreign};
use skiff_upgrade::wire::{Description, Report};
use skiff_upgrade::{Role, UpgradeError, switch};
use skiff_util::Chain;
use tokio_util::sync::CancellationToken;

use super::parse;
use crate::cluster::members::{self, write_format};
use crate::http::failure::ErrorResponse;
use crate::http::response::ok;
use crate::util::ticker;

/// Time limit for a read that shows that this server has a leader and is up to date.
const READ_MAX: Duration = Duration::from_secs(2);
/// Interval between such reads after a switch.
const READ_INTERVAL: Duration = Duration::from_millis(100);

/// What a server reports to the one that relays an upgrade.
#[derive(Serialize, Deserialize)]
pub(super) struct OwnState {
    pub report: Report,
    pub ready: bool,
}

pub(super) async fn state(Shared(store): Shared<Store>) -> Response {
    let (report, ready) = tokio::join!(switch::report(Role::Server), is_ready(&store));
    ok(&OwnState { report, ready })
}

/// Stores the binary in the body.
pub(super) async fn put(
    Shared(store): Shared<Store>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Result<Response, ErrorResponse> {
    let query = parse(query.as_deref())?;
    let sha256 = query.get("sha256").unwrap_or_default();
    Ok(ok(&receive(&store, sha256, body).await?))
}

/// Starts the switch to a stored binary.
pub(super) async fn post(
    Shared(store): Shared<Store>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = parse(query.as_deref())?;
    let id = query.get("build").unwrap_or_default();
    let description = versions::describe(id).await.map_err(refused)?;
    check_binary(&description, write_format(&members::of(&store.state())))?;
    switch::start(Role::Server, id).await.map_err(refused)?;
    Ok(ok(&description))
}

pub(super) async fn receive(
    store: &Store,
    sha256: &str,
    body: Body,
) -> Result<Description, Status> {
    let pieces = body.into_data_stream().map_err(io::Error::other);
    let received = Box::pin(versions::receive(Role::Server, sha256, pieces)).await;
    let description = received.map_err(refused)?;
    check_binary(&description, write_format(&members::of(&store.state())))?;
    Ok(description)
}

pub(super) async fn receive_foreign(sha256: &str, body: Body) -> Result<Foreign, Status> {
    let pieces = body.into_data_stream().map_err(io::Error::other);
    let received = Box::pin(Foreign::receive(sha256, pieces)).await;
    received.map_err(refused)
}

fn check_binary(binary: &Description, written: u16) -> Result<(), Status> {
    if compatibility::check("the binary", &binary.version).is_err() {
        let why = format!(
            "Skiff {} cannot run beside this version; go back to {PREVIOUS_RELEASE} first",
            binary.version
        );
        return Err(Status::failure(Reason::BadRequest, why));
    }
    let (oldest, newest) = (binary.oldest_format, binary.newest_format);
    if (oldest..=newest).contains(&written) {
        return Ok(());
    }
    let why = format!(
        "Skiff {} supports the storage formats {oldest} to {newest}, but the cluster writes format {written}",
        binary.version
    );
    Err(Status::failure(Reason::BadRequest, why))
}

/// Whether this server has a leader and has applied all acknowledged writes.
pub(super) async fn is_ready(store: &Store) -> bool {
    let read = tokio::time::timeout(READ_MAX, store.read()).await;
    read.is_ok_and(|read| read.is_ok())
}

/// If an upgrade has started this server, waits until it is ready and tells the supervisor.
pub(crate) async fn end_trial(store: Store, stop: CancellationToken) {
    let mut ticker = ticker(READ_INTERVAL);
    while switch::is_on_trial(Role::Server) && !stop.is_cancelled() {
        if is_ready(&store).await {
            return switch::rejoined(Role::Server);
        }
        ticker.tick().await;
    }
}

fn refused(error: UpgradeError) -> Status {
    Status::failure(Reason::BadRequest, Chain(&error).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_must_be_recent_and_support_the_written_format() {
        let binary = Description { version: "0.3.0".into(), oldest_format: 7, newest_format: 9 };
        let accepted = [6, 7, 9, 10].map(|written| check_binary(&binary, written).is_ok());
        assert_eq!(accepted, [false, true, true, false]);
        let too_old = Description { version: "0.2.0".into(), ..binary };
        assert!(check_binary(&too_old, 8).is_err());
    }
}
