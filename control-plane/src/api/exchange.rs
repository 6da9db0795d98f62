//! Serves the steps by which claims get other data. The last one also changes objects: each of those writes goes through
//! its real handler, with the user's rights, and all of it is stored at once or not at all.

use std::io;
use std::sync::Arc;

use axum::extract::State as Shared;
use axum::response::Response;
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use http::request::Parts;
use skiff_api::{Key, Kind, Reason, protocol};
use skiff_backup::wire::{Commit, ExchangeStep};
use skiff_engine::controllers::storage::copies::exchange::{self, Replaced};
use skiff_engine::controllers::storage::copies::staging::{self, Goal};
use skiff_engine::controllers::storage::writers;
use skiff_engine::policy::release::lease_of;
use skiff_engine::{Outcome, State, Write};
use skiff_records::lease::{Hold, LeaseId};
use skiff_records::points::CopyContents;
use skiff_store::Store;

use super::plan::Sandbox;
use super::{Api, journal};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::{Refused, bad_request, ok, refuse};
use crate::identity::auth::Identity;
use crate::nodes::volumes::perform;
use crate::util::stamper;

/// A pod's status changes often just after its workload was written, and each change is a conflict.
const ATTEMPTS: usize = 50;

/// Who asks for an exchange.
pub(crate) struct Caller {
    pub(crate) api: Arc<Api>,
    pub(crate) who: Identity,
    pub(crate) request: Parts,
}

pub(crate) fn router(api: Arc<Api>) -> Router {
    Router::new().route(protocol::VOLUME_EXCHANGE, post(operate)).with_state(api)
}

async fn operate(
    Shared(api): Shared<Arc<Api>>,
    Extension(who): Extension<Identity>,
    request: Parts,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let caller = Caller { api, who, request };
    Ok(match read(&body)? {
        ExchangeStep::Stage { namespace, claim, node, goal } => {
            let claim = Key::new(Kind::PersistentVolumeClaim, &namespace, &claim);
            let staged = stage(&caller.api.store, &claim, node.as_deref(), goal).await;
            ok(&staged.map_err(|error| bad_request(error.to_string()))?)
        }
        ExchangeStep::Hold { lease, hold } => ok(&caller.hold(&lease, &hold).await?),
        ExchangeStep::Commit(commit) => ok(&Box::pin(caller.commit(&commit, |_| Ok(None))).await?),
    })
}

/// Reserves a copy for a claim.
pub(crate) async fn stage(
    store: &Store,
    claim: &Key,
    node: Option<&str>,
    goal: Goal,
) -> io::Result<CopyContents> {
    let key =
        perform(store, |state| staging::stage(state, claim, node, goal, &mut stamper())).await?;
    let copy = store.state().get(&key).map(|copy| CopyContents::of(&copy.to_value()));
    copy.ok_or_else(|| io::Error::other("the reserved volume has been deleted"))
}

fn refused(error: exchange::Refused) -> Refused {
    let is_taken_over = matches!(error, exchange::Refused::TakenOver);
    refuse(if is_taken_over { Reason::Expired } else { Reason::BadRequest }, error.to_string())
}

fn unsettled() -> Refused {
    bad_request("the claims or their pods keep changing; try again")
}

impl Caller {
    async fn hold(&self, lease: &LeaseId, hold: &Hold) -> Result<Replaced, Refused> {
        for _ in 0..ATTEMPTS {
            let state = self.api.read().await?;
            let (write, running) =
                writers::stop(&state, lease, hold, &mut stamper()).map_err(refused)?;
            let lock = self.api.lock_allocations().await?;
            if let [Outcome::Done(_)] = self.api.propose_locked(lock, None, write).await?[..] {
                return Ok(running);
            }
        }
        Err(unsettled())
    }

    /// Makes the exchanges, in one atomic write with what `also` builds from the state before it. A repetition replaces nothing.
    pub(crate) async fn commit(
        &self,
        commit: &Commit,
        also: impl Fn(&State) -> io::Result<Option<Write>>,
    ) -> Result<Vec<Replaced>, Refused> {
        let Self { api, who, request } = self;
        // The journal undoes no data, so an exchange of data alone is nobody's command.
        let author = (!commit.writes.is_empty()).then(|| journal::author(who, &request.headers));
        for _ in 0..ATTEMPTS {
            let viewer = api.viewer(who).await?;
            if commit.exchanges.iter().any(|exchange| exchange.is_done(&viewer.state)) {
                return Ok(Vec::new());
            }
            // The writes would fail for other reasons then.
            if commit.leases.iter().any(|id| lease_of(&viewer.state, id).is_none()) {
                return Err(refused(exchange::Refused::TakenOver));
            }
            let sandbox = Sandbox::new(api, request, &viewer, false);
            for write in &commit.writes {
                Box::pin(sandbox.send(write.clone())).await?;
            }
            let fork = sandbox.fork().clone();
            let (write, replaced) =
                exchange::commit(fork.clone(), &commit.exchanges, &commit.leases, &mut stamper())
                    .map_err(refused)?;
            let also = also(&viewer.state).map_err(|error| bad_request(error.to_string()))?;
            let Some(write) = write.into_iter().chain(also).reduce(Write::and) else {
                return Ok(replaced);
            };
            if write.size() > Write::BYTES_MAX {
                let message = format!(
                    "the changes exceed the {} MB of one atomic write; restore one namespace or project at a time",
                    Write::BYTES_MAX >> 20
                );
                return Err(refuse(Reason::RequestEntityTooLarge, message));
            }
            if api.commit_fork(&fork, author.clone(), write).await? {
                return Ok(replaced);
            }
        }
        Err(unsettled())
    }
}
