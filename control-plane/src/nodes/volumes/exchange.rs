//! The steps of a restore of claims that are in use. The engine's `copies::exchange` decides.

use std::io;

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use skiff_api::{Key, Kind};
use skiff_backup::wire::ExchangeStep;
use skiff_engine::controllers::storage::copies::exchange::{self, Exchange, Replaced};
use skiff_engine::policy::backup::release_points::CopyContents;
use skiff_engine::{State, Write};
use skiff_store::Store;

use super::{bad, perform, propose};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::ok;
use crate::util::stamper;

/// A pod's status changes often just after its workload was written, and each change is a conflict.
const ATTEMPTS: usize = 50;

pub(super) async fn operate(
    Shared(store): Shared<Store>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    match read(&body)? {
        ExchangeStep::Stage { namespace, claim, node } => {
            let claim = Key::new(Kind::PersistentVolumeClaim, &namespace, &claim);
            Ok(ok(&stage(&store, &claim, node.as_deref()).await.map_err(bad)?))
        }
        ExchangeStep::Switch(exchange) => {
            Ok(ok(&switch(&store, &exchange, |_| Ok(None)).await.map_err(bad)?))
        }
    }
}

/// Reserves a copy for a claim.
pub(crate) async fn stage(
    store: &Store,
    claim: &Key,
    node: Option<&str>,
) -> io::Result<CopyContents> {
    let key = perform(store, |state| exchange::stage(state, claim, node, &mut stamper())).await?;
    let copy = store.state().get(&key).map(|copy| CopyContents::of(&copy.to_value()));
    copy.ok_or_else(|| io::Error::other("the reserved volume has been deleted"))
}

/// Makes an exchange, in one atomic write with what `also` builds from the state before it.
pub(crate) async fn switch(
    store: &Store,
    exchange: &Exchange,
    also: impl Fn(&State) -> io::Result<Option<Write>>,
) -> io::Result<Replaced> {
    for _ in 0..ATTEMPTS {
        let state = store.state();
        let decided = exchange.decide(&state, &mut stamper());
        let Some(write) = decided.map_err(io::Error::other)? else {
            return Ok(Replaced::default());
        };
        if propose(store, also(&state)?.into_iter().fold(write, Write::and)).await? {
            return Ok(exchange.replaced(&state));
        }
    }
    Err(io::Error::other("the claims or their pods keep changing; try again"))
}
