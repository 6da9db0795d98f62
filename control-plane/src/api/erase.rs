//! Erases a version from the journal: adds it to the replicated list, then asks each server to rewrite its files.
//! It reports a server as done only after that server has said so.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use futures_util::future::join_all;
use skiff_api::{Reason, Revision, protocol};
use skiff_engine::Outcome;
use skiff_engine::journal::ErasureReport;

use super::{Api, journal::key_in, store::propose_error_status};
use crate::cluster::{Cluster, members};
use crate::http::response::{Refused, bad_request, ok, refuse};
use crate::http::{failure::ErrorResponse, query::Query};
use crate::identity::audit::{DRY_RUN, Entry};
use crate::identity::auth::Identity;
use crate::util::stamper;

/// How long a server may take. It fits in the timeout of a forwarded request.
const SERVER_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone)]
struct Eraser {
    api: Arc<Api>,
    cluster: Cluster,
}

pub(crate) fn router(api: Arc<Api>, cluster: Cluster) -> Router {
    Router::new()
        .route(protocol::JOURNAL_ERASE, post(everywhere))
        .route(protocol::SERVER_ERASE, post(here))
        .with_state(Eraser { api, cluster })
}

/// Erases the version that an object had at the parameter `revision`. With `dryRun`, only finds it.
async fn everywhere(
    Shared(eraser): Shared<Eraser>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
    extensions: http::Extensions,
) -> Result<Response, ErrorResponse> {
    let api = &eraser.api;
    let query = Query::parse(query.as_deref())?;
    let viewer = api.viewer(&who).await?;
    let key = key_in(&query, &viewer.state)?;
    let revision = query.number("revision")?.ok_or_else(|| bad_request("revision: required"))?;
    let revision = Revision(revision.cast_unsigned());
    let found = api.analyze(&viewer, move |past| past.version_to_erase(&key, revision));
    let mut report =
        ErasureReport { version: found.await??, erased: Vec::new(), pending: BTreeMap::new() };
    if query.get("dryRun").is_some() {
        Entry::of(&extensions).remark(DRY_RUN.to_owned());
        return Ok(ok(&report));
    }
    if let Some(write) = report.version.record(&api.store.state(), &mut stamper())? {
        let outcomes = api.store.propose(vec![write]).await;
        if !matches!(outcomes.map_err(propose_error_status)?[..], [Outcome::Done(_)]) {
            return Err(refuse(
                Reason::Conflict,
                "another version was erased at the same time; try again",
            )
            .into());
        }
    }
    let servers = members::of(&api.store.state());
    let asks = servers
        .iter()
        .map(|(id, server)| tokio::time::timeout(SERVER_TIMEOUT, eraser.ask(*id, &server.address)));
    for (server, answer) in
        servers.values().zip(join_all(asks.into_iter().collect::<Vec<_>>()).await)
    {
        let name = server.name.clone();
        match answer {
            Ok(Ok(())) => report.erased.push(name),
            Ok(Err(status)) => _ = report.pending.insert(name, status.message),
            Err(_) => _ = report.pending.insert(name, "it did not respond in time".into()),
        }
    }
    Ok(ok(&report))
}

async fn here(Shared(eraser): Shared<Eraser>) -> Result<Response, ErrorResponse> {
    eraser.rewrite_files().await?;
    Ok(ok(&()))
}

impl Eraser {
    async fn ask(&self, member: u64, address: &str) -> Result<(), Refused> {
        if member == self.api.store.status().member {
            return self.rewrite_files().await;
        }
        let request = self.cluster.server_request(address, protocol::SERVER_ERASE);
        let answer = request.post(&()).await;
        answer.map_err(|error| {
            refuse(Reason::ServiceUnavailable, skiff_util::Chain(&error).to_string())
        })
    }

    async fn rewrite_files(&self) -> Result<(), Refused> {
        let state = self.api.read().await?;
        let done = self.api.store.journal().erase(&state).await;
        done.map_err(|error| {
            refuse(Reason::InternalError, format!("cannot rewrite the journal: {error}"))
        })
    }
}
