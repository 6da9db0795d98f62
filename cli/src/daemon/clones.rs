//! Gives the server the operations for its drills and rehearsals.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use skiff_backup::wire::Rehearsal;
use skiff_client::Client;
use skiff_control_plane::backup::TemporaryClones;
use skiff_engine::policy::backup::drill::{Outcome, Settings};
use skiff_operations::Progress;
use skiff_operations::data::restore::clone::{Purpose, Request};
use skiff_operations::data::{Session, drill};

/// When the clone of a rehearsal is deleted, if its command never ends it.
const REHEARSAL_LIFE: Duration = Duration::from_secs(6 * 3600);

#[derive(Debug)]
pub(super) struct Operations;

fn session(client: Client) -> Session {
    let observer = |progress| {
        if let Progress::Warning(text) = progress {
            tracing::debug!(text, "an operation warns");
        }
    };
    Session { client, observer: Arc::new(observer) }
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::other(error)
}

fn rehearsal(namespace: &str) -> Request {
    Request::temporary("rehearsal", namespace, REHEARSAL_LIFE)
}

impl TemporaryClones for Operations {
    fn drill<'a>(
        &self,
        client: Client,
        namespace: &'a str,
        settings: Settings,
    ) -> BoxFuture<'a, io::Result<Outcome>> {
        Box::pin(async move {
            let session = session(client);
            let running = drill::run(&session, namespace, settings, drill::Runner::Leader);
            Box::pin(running).await.map_err(failed)
        })
    }

    fn begin_rehearsal<'a>(
        &self,
        client: Client,
        namespace: &'a str,
    ) -> BoxFuture<'a, io::Result<Rehearsal>> {
        Box::pin(async move {
            let clone = rehearsal(namespace);
            let created = Box::pin(clone.create(&session(client), Purpose::Rehearsal)).await;
            let report = created.map_err(failed)?;
            match report.errors.into_iter().next() {
                Some(error) => Err(failed(error)),
                None => Ok(Rehearsal { namespace: clone.new, claims: report.claims.len() }),
            }
        })
    }

    fn end_rehearsal<'a>(
        &self,
        client: Client,
        namespace: &'a str,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let removed = rehearsal(namespace).remove(&session(client)).await;
            removed.map(drop).map_err(failed)
        })
    }
}
