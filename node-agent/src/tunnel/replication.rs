//! `POST /replication`, the leader's long poll, and the volume operations that differ for a replicated volume.

use std::io;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use serde_json::{Value, json};
use skiff_api::Status;

use super::Tunnel;
use super::router::{TunnelResponse, bad_request, json_response};

/// The largest list of assignments: enough for thousands of volumes.
const BODY_MAX: usize = 4 << 20;

impl Tunnel {
    /// Takes the leader's assignments, and responds with a report for each copy.
    pub(super) async fn exchange_replication(
        &self,
        body: Incoming,
    ) -> Result<TunnelResponse, Status> {
        let body = Limited::new(body, BODY_MAX).collect().await.ok();
        let assignments = body.and_then(|body| serde_json::from_slice(&body.to_bytes()).ok());
        let assignments = assignments
            .ok_or_else(|| bad_request("expected a list of volume assignments".into()))?;
        let replicated =
            self.volumes.replicated().map_err(|error| bad_request(error.to_string()))?;
        let reports = replicated.supervisor.exchange(assignments).await;
        Ok(json_response(json!(reports).to_string()))
    }

    /// `None` if the volume is not replicated, or if the operation is the same for all volumes.
    pub(super) async fn act_on_replicated(
        &self,
        name: &str,
        operation: &str,
    ) -> io::Result<Option<Value>> {
        let Some(replicated) = self.volumes.replicating(name) else {
            return Ok(None);
        };
        let operation = match operation.strip_prefix("remove-at-") {
            Some(version) => {
                // A delayed request must not delete a copy that a later leader has assigned again.
                let status = replicated.supervisor.status(name);
                let known = status.and_then(|status| status.report.placement);
                if Ok(known.map_or(0, |known| known.version)) != version.parse() {
                    return Err(io::Error::other("the copy has changed since its last report"));
                }
                "remove"
            }
            None => operation,
        };
        let space = async { self.runtime.mount_space().await.unwrap_or_default() };
        match operation {
            "measure" => {
                let (bytes, file_system) = replicated.measure(name, space.await).await?;
                return Ok(Some(json!({"bytes": bytes, "fileSystem": file_system})));
            }
            "sync" => replicated.sync(name, space.await).await?,
            "remove" => {
                replicated.remove(name).await?;
                tracing::info!(volume = name, "removed this node's copy of a replicated volume");
            }
            _ => return Ok(None),
        }
        Ok(Some(json!({})))
    }
}
