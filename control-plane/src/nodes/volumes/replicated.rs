//! The server's part in commands on replicated volumes: their route, and the choice of the copy to read or fill.

use std::io;
use std::time::Duration;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use bytes::Bytes;
use serde_json::{Value, json};
use skiff_api::volume::health::Hold;
use skiff_api::volume::replicated::{Health, Record};
use skiff_api::{Key, Kind, Object};
use skiff_engine::controllers::storage::replication::operations;
use skiff_engine::controllers::storage::tasks::DataLocation;
use skiff_store::Store;
use tokio::time::{Instant, sleep, timeout};

use super::transfer::Transfer;
use super::{bad, claim_in, perform};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response;
use crate::util::stamper;

/// How long a transfer waits for a new image, for a failover, or for the primary's sync.
const WAIT_MAX: Duration = Duration::from_secs(30);
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Starts an operation on the claim that the query names. Returns `{"copy": NAME}`, the replicated PersistentVolume.
pub(super) async fn operate(
    Shared(store): Shared<Store>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let claim = claim_in(query.as_deref())?;
    let operation = read(&body)?;
    let written =
        perform(&store, |state| operations::decide(state, &claim, &operation, &mut stamper()));
    let volume = written.await.map_err(bad)?;
    Ok(response::ok(&json!({"copy": volume.name})))
}

impl Transfer {
    /// A PersistentVolume, or null. Waits until a replicated one has a primary that can serve it.
    pub(super) async fn available(&self, name: &str) -> io::Result<Value> {
        let (key, deadline) =
            (Key::cluster(Kind::PersistentVolume, name), Instant::now() + WAIT_MAX);
        loop {
            // Read the latest state, because the leader may have only just created the volume.
            let state = self.store.read().await.map_err(io::Error::other)?;
            let volume = state.get(&key).map(Object::to_value).unwrap_or_default();
            let Some(record) = Record::of(&volume).filter(|record| {
                record.placement.is_new()
                    || record.is_unconfirmed
                    || record.health == Health::Unavailable
            }) else {
                return Ok(volume);
            };
            if Instant::now() > deadline {
                let problem = record.problem.unwrap_or_default();
                return Err(io::Error::other(format!("pv/{name} is unavailable. {problem}")));
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Refuses superseded data, whose backup would become the claim's newest.
    async fn check_hold(&self, name: &str) -> io::Result<()> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            match Hold::of(&self.available(name).await?) {
                Some(Hold::Superseded) => {
                    return Err(io::Error::other(
                        "the claim has newer data than its volume; see `skiff status`",
                    ));
                }
                Some(_) if Instant::now() < deadline => sleep(CHECK_EVERY).await,
                Some(_) => {
                    return Err(io::Error::other(
                        "the volume's node has not reported its data since the cluster was restored; it is down, or needs `skiff upgrade`",
                    ));
                }
                None => return Ok(()),
            }
        }
    }

    /// Where to read a PersistentVolume of either class. A replicated one is read from its secondary, once the primary
    /// has sent it the data that no pod has synced.
    pub(crate) async fn source(&self, name: &str) -> io::Result<DataLocation> {
        self.check_hold(name).await?;
        let (volume, primary) = self.volume(name).await?;
        let secondary = |volume| DataLocation::secondary(&self.store.state(), volume);
        if secondary(&volume).is_none() {
            return Ok(primary);
        }
        // Without the sync, the secondary could lack the end of a dump that a backup hook has just written.
        let synced = timeout(WAIT_MAX, self.walk(&primary, "sync")).await;
        if !matches!(synced, Ok(Ok(_))) {
            return Ok(primary);
        }
        // The sync may have ended because the secondary was marked as stale.
        let (volume, primary) = self.volume(name).await?;
        Ok(secondary(&volume).unwrap_or(primary))
    }
}
