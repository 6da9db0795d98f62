//! The routes of `skiff backup`. A password travels only in a request's body, and is never logged.

use std::io;
use std::sync::Arc;

use axum::extract::State as Shared;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use skiff_api::{Millis, Reason, Status, json, protocol};
use skiff_backup::wire::{Call, Catalog, Operation, ScheduleView, Verification};
use skiff_engine::State;
use skiff_objects::{ConfigMap, Parse as _};

use super::policy::{self, Stored, catalog::Backup};
use super::{Backups, OBJECTS_FILE, cluster_name, list, when_unlocked};
use crate::api::Api;
use crate::http::failure::{ErrorResponse, read};
use crate::http::progress::Progress;
use crate::http::response::{bad_request, ok, unavailable};
use crate::nodes::volumes::{update, with_progress};
use crate::util::{lock, now, stamper};

impl Backups {
    pub(crate) fn router(&self, api: Arc<Api>) -> Router {
        Router::new()
            .route(protocol::BACKUP_SCHEDULES, get(schedules))
            .route(protocol::BACKUP_NOW, post(request_run))
            .route(protocol::BACKUP_REPOSITORY, post(call))
            .route(protocol::BACKUP_LIVE, get(super::live::describe))
            .route(protocol::RELEASE_DATA, post(super::releases::serve).layer(Extension(api)))
            .with_state(self.clone())
    }

    async fn operate(&self, call: Call, progress: &Progress) -> io::Result<Value> {
        let repository =
            self.open(&call.access, matches!(call.operation, Operation::Prepare)).await?;
        Ok(match call.operation {
            Operation::Prepare => Value::Null,
            Operation::List => {
                let items = list(&repository, progress).await?;
                json!(Catalog { cluster: cluster_name(&self.transfer.store.state()), items })
            }
            Operation::Verify { read_data } => {
                let found =
                    when_unlocked(progress, || repository.verify(read_data, progress)).await?;
                let all = list(&repository, progress).await?;
                let is_damaged = |backup: &Backup| {
                    backup.snapshots().any(|data| found.damaged_snapshots.contains(&data.snapshot))
                };
                json!(Verification {
                    backups: all.len(),
                    read_bytes: found.read_bytes,
                    damaged_backups: all
                        .into_iter()
                        .filter(is_damaged)
                        .map(|backup| backup.id)
                        .collect(),
                    problems: found.problems,
                })
            }
            Operation::Objects(snapshot) => {
                let bytes =
                    when_unlocked(progress, || repository.read_blob(&snapshot, OBJECTS_FILE))
                        .await?;
                String::from_utf8(bytes.into()).map_err(io::Error::other)?.into()
            }
            Operation::Images { snapshot, records } => {
                when_unlocked(progress, || {
                    repository.restore_images(&snapshot, &records, progress)
                })
                .await?;
                Value::Null
            }
            Operation::Fill { snapshot, volume } => {
                when_unlocked(progress, || {
                    repository.restore_volume(&snapshot, &volume, None, progress)
                })
                .await?;
                Value::Null
            }
        })
    }
}

async fn schedules(Shared(backups): Shared<Backups>) -> Result<Response, ErrorResponse> {
    let state = backups.transfer.store.read().await.map_err(unavailable)?;
    let running = lock(&backups.running);
    let views = policy::schedules(&state).into_iter().map(|stored| {
        let running = running.as_ref().filter(|running| running.schedule == stored.name);
        ScheduleView {
            settings: serde_json::from_value(stored.object.parse::<ConfigMap>().data().0.clone())
                .unwrap_or_default(),
            next_run: stored.due(now()).map(|due| due.max(now())).map(Millis::rfc3339),
            step: running.map(|running| running.step.clone()),
            progress: running.map(|running| json!(running.progress.report())),
            name: stored.name,
            status: stored.status,
        }
    });
    Ok(ok(&views.collect::<Vec<_>>()))
}

/// Stores a request for a run, so that it survives a leader change. Responds with the schedule's status.
async fn request_run(
    Shared(backups): Shared<Backups>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let (store, body) = (&backups.transfer.store, read::<Value>(&body)?);
    let name = json::text(&body, "/name");
    let request = |state: &State| {
        let mut stored = Stored::get(state, name)?;
        stored.status.requested = stored.status.requested.saturating_add(1);
        stored.save(state, &mut stamper())
    };
    update(store, request).await.map_err(unavailable)?;
    let stored = Stored::get(&store.read().await.map_err(unavailable)?, name);
    let missing =
        || Status::failure(Reason::NotFound, format!("backup schedule {name:?} not found"));
    Ok(ok(&stored.ok_or_else(missing)?.status))
}

async fn call(Shared(backups): Shared<Backups>, body: Bytes) -> Result<Response, ErrorResponse> {
    let (call, progress): (Call, _) = (read(&body)?, Progress::new());
    let slot = Arc::clone(&backups.slots).try_acquire_owned();
    let slot = slot.map_err(|_| {
        Status::failure(Reason::TooManyRequests, "too many `skiff backup` commands are running")
    })?;
    let watched = progress.clone();
    let work = async move {
        let _held = slot;
        let result = Box::pin(backups.operate(call, &progress)).await;
        let result = result.map_err(|error| bad_request(error.to_string()))?;
        Ok(Value::from_iter([("result", result)]))
    };
    Ok(with_progress(work.boxed(), watched))
}
