//! Handles the servers' volume requests: inventory, export, import, measure and remove.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _};
use http::Request;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use serde_json::json;
use skiff_api::volume::{health, inventory, is_directory_name};
use skiff_api::{Millis, Reason, Status};
use skiff_util::Chain;
use tokio::task::{JoinError, spawn_blocking};

use super::Tunnel;
use super::export::export_directory;
use super::router::{TunnelResponse, json_response};
use crate::runtime::{BlockingArchiveReader, RuntimeError};
use crate::volumes::Unusable;

/// Linux's limit for a path.
const PATH_BYTES_MAX: usize = 4096;

/// Why a request about a volume fails. Servers decide by the status code, and never by the text.
#[derive(Debug, thiserror::Error)]
enum VolumeRouteError {
    #[error("unsupported")]
    Unsupported,
    #[error("{}", Unusable::Missing)]
    VolumeMissing,
    #[error("a pod on the node is still using the volume")]
    InUse,
    #[error(transparent)]
    Docker(#[from] RuntimeError),
    #[error(transparent)]
    Interrupted(#[from] JoinError),
    #[error(transparent)]
    Failed(io::Error),
}

impl From<io::Error> for VolumeRouteError {
    fn from(error: io::Error) -> Self {
        // A file that vanishes during a walk is `NotFound` too.
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(Unusable::Missing) => Self::VolumeMissing,
            Some(Unusable::NoDataDirectory(_) | Unusable::NotRepaired { .. }) | None => {
                Self::Failed(error)
            }
        }
    }
}

impl From<VolumeRouteError> for Status {
    fn from(error: VolumeRouteError) -> Self {
        use VolumeRouteError::{Docker, Failed, InUse, Interrupted, Unsupported, VolumeMissing};
        let reason = match error {
            Unsupported => Reason::NotFound,
            VolumeMissing => Reason::Gone,
            InUse => Reason::Conflict,
            Docker(_) | Interrupted(_) | Failed(_) => Reason::InternalError,
        };
        Self::failure(reason, Chain(&error).to_string())
    }
}

impl Tunnel {
    pub(super) async fn volume(
        self: &Arc<Self>,
        path: &[&str],
        request: Request<Incoming>,
    ) -> Result<TunnelResponse, Status> {
        Ok(self.route_volume(path, request).await?)
    }

    async fn route_volume(
        self: &Arc<Self>,
        path: &[&str],
        request: Request<Incoming>,
    ) -> Result<TunnelResponse, VolumeRouteError> {
        match (request.method().as_str(), path) {
            ("POST", ["volumes", name, "export", pause_millis]) if is_directory_name(name) => {
                let pause_max = Duration::from_millis(pause_millis.parse().unwrap_or(0));
                Ok(self.export((*name).into(), pause_max).await?)
            }
            ("POST", ["volumes", name, "export-failure"]) => {
                Ok(json_response(json!({"message": self.take_export_failure(name)}).to_string()))
            }
            ("POST", ["volumes", name, "changed-since", uid])
                if is_directory_name(name) && is_directory_name(uid) =>
            {
                let [name, uid] = [name, uid].map(|text| (*text).to_owned());
                // A copy's snapshot has only what was synced.
                self.act_on_replicated(&name, "sync").await?;
                let volumes = self.volumes.clone();
                let has_changed = spawn_blocking(move || volumes.has_changed_since(&name, &uid));
                Ok(json_response(json!(has_changed.await??).to_string()))
            }
            ("POST", ["volumes"]) => Ok(self.inventory(request.into_body()).await?),
            ("POST", ["volumes", name, operation]) if is_directory_name(name) => {
                self.act((*name).into(), operation, request.into_body()).await
            }
            ("POST", ["volumes", "export-directory"]) => {
                let path = Limited::new(request.into_body(), PATH_BYTES_MAX).collect().await;
                let path = path.map_err(io::Error::other)?.to_bytes();
                let space = self.runtime.mount_space().await?;
                Ok(export_directory(space, OsStr::from_bytes(&path).into()).await?)
            }
            ("POST", ["docker-volumes", name, "remove"]) => {
                self.runtime.remove_volume(name).await?;
                Ok(TunnelResponse::default())
            }
            _ => Err(VolumeRouteError::Unsupported),
        }
    }

    async fn act(
        &self,
        name: String,
        operation: &str,
        body: Incoming,
    ) -> Result<TunnelResponse, VolumeRouteError> {
        if let Some(result) = self.act_on_replicated(&name, operation).await? {
            return Ok(json_response(result.to_string()));
        }
        let volumes = self.volumes.clone();
        let result = match operation {
            "measure" => {
                let dir = volumes.managed().existing(&name)?;
                let bytes = crate::sync::storage::directory_size(dir.clone()).await?;
                let has_files = spawn_blocking(move || crate::volumes::anonymous::has_files(&dir));
                json!({"bytes": bytes, "isEmpty": !has_files.await?})
            }
            "estimate" => {
                json!({"bytes": spawn_blocking(move || volumes.estimate(&name)).await??})
            }
            "import" => {
                let archive = BlockingArchiveReader::new(
                    body.into_data_stream().map_err(io::Error::other).boxed(),
                );
                let taken = spawn_blocking(move || volumes.import(&name, archive)).await??;
                json!({"taken": taken.map(Millis::rfc3339)})
            }
            "remove" => {
                let space = self.runtime.mount_space().await?;
                let view = self.view.borrow().clone();
                let remove = move || {
                    if volumes.is_attached(&name, |uid| may_run(&view, uid)) {
                        return Err(VolumeRouteError::InUse);
                    }
                    tracing::info!(volume = name, "removing a volume");
                    Ok(volumes.managed().remove(&name, &space)?)
                };
                spawn_blocking(remove).await??;
                json!({})
            }
            _ => return Err(VolumeRouteError::Unsupported),
        };
        Ok(json_response(result.to_string()))
    }

    async fn inventory(&self, body: Incoming) -> io::Result<TunnelResponse> {
        let body =
            Limited::new(body, inventory::BYTES_MAX).collect().await.map_err(io::Error::other)?;
        let (labels, volumes) = (serde_json::from_slice(&body.to_bytes())?, self.volumes.clone());
        let mut answer = health::Inventory::default();
        answer.report = spawn_blocking(move || volumes.inventory(&labels)).await??;
        if let Ok(replicated) = self.volumes.replicated() {
            answer.versions = replicated.supervisor.versions();
        }
        Ok(json_response(serde_json::to_vec(&answer)?))
    }
}

/// Whether a pod may still be running. Only a terminal pod without running containers is known to have stopped; a
/// force-deleted one may still run.
pub(super) fn may_run(view: &crate::sync::reconcile::View, uid: &str) -> bool {
    let (pod, observed) = (view.desired.pods.get(uid), view.observed_pods.get(uid));
    pod.is_none_or(|pod| !pod.terminal)
        || observed.is_some_and(|pod| pod.all().any(crate::pod::observed::is_running))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_directory_has_the_code_of_a_missing_volume() {
        let code = |error: io::Error| Status::from(VolumeRouteError::from(error)).code;
        assert_eq!(code(io::Error::new(io::ErrorKind::NotFound, Unusable::Missing)), 410);
        assert_eq!(code(io::ErrorKind::NotFound.into()), 500, "a file has vanished");
        let named_alike = format!("cannot read the file {:?}", Unusable::Missing.to_string());
        assert_eq!(code(io::Error::other(named_alike)), 500);
    }
}
