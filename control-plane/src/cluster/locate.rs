//! Finds servers that have new addresses. The member list changes only with a quorum, and there is none when most
//! servers have moved. So a server without a leader exchanges addresses directly with each server that it can reach.
//!
//! Only a server's statement about itself is believed, and it only changes where this server dials. A server that still
//! answers at its old address has not moved, but was copied. Membership and the replicated list are never changed here.
//! The same exchange tells the only voter that it was [`replaced`](super::replaced).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State as Shared;
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use futures_util::future::join_all;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use skiff_api::{Status, protocol};
use skiff_util::Chain;
use skiff_util::ticks::next_tick;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::members::admission::{MEMBERS_MAX, check_address};
use super::members::{List, Member, roster::Roster};
use super::request::{ServerRequest, ServerRequestError};
use super::{Cluster, joining::JoinOptions, refuse, replaced};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::ok;

/// Interval between rounds while there is no leader. An ordinary election is over sooner.
const INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for one exchange. Old addresses often do not respond at all.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for asking an old address. It must leave time to answer the exchange that has caused the question.
const OLD_ADDRESS_TIMEOUT: Duration = Duration::from_millis(1500);

/// The refusal of a second server with a member's identity.
#[derive(Debug, thiserror::Error)]
#[error(
    "server {0} still runs at {1}, so this data directory is a copy of its own. To look into a snapshot, keep the \
     machine away from the cluster's network; to move the server, stop the old one first"
)]
pub struct StillRuns(String, String);

/// Refuses a new address of a member while that answers at its `old` one.
///
/// # Errors
/// [`StillRuns`].
pub(crate) async fn check_move(
    tls: &Arc<rustls::ClientConfig>,
    founders: &[u64],
    old: Option<&Member>,
    new: &Member,
) -> Result<(), StillRuns> {
    let Some(old) = old.filter(|old| old.address != new.address) else {
        return Ok(());
    };
    let request = ServerRequest {
        address: &old.address,
        tls: Arc::clone(tls),
        path: protocol::SERVER_LOCATE,
        token: None,
    };
    // A server learns nothing from its own location.
    let question = Location::of(old, founders);
    let answer = timeout(OLD_ADDRESS_TIMEOUT, request.post(&question)).await;
    match answer {
        Ok(Ok(Location { member, .. })) if member.id == old.id && member.address == old.address => {
            Err(StillRuns(member.name, member.address))
        }
        _ => Ok(()),
    }
}

/// The request and the response of an exchange.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Location {
    /// The sender, with its current address.
    pub(super) member: Member,
    /// Distinguishes a restored cluster from the original, which has the same CA.
    founders: Vec<u64>,
    /// The addresses at which the sender dials the other servers.
    others: Vec<String>,
    /// In a response: the index up to which the sender's log is committed.
    #[serde(default)]
    pub(super) commit: u64,
    /// In a response: the cluster has gone on without the server that has asked.
    #[serde(default)]
    pub(super) dismisses: bool,
}

impl Location {
    /// What a server can say before it has opened its store.
    pub(crate) fn of(member: &Member, founders: &[u64]) -> Self {
        let (member, founders) = (member.clone(), founders.to_vec());
        Self { member, founders, others: Vec::new(), commit: 0, dismisses: false }
    }
}

/// Both sides of the exchange. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Locator {
    pub(crate) cluster: Cluster,
    pub(crate) roster: Roster,
    /// This server, with its current address.
    pub(crate) me: Member,
    /// The `--join` addresses, as `HOST:PORT`.
    given: Vec<String>,
    /// Gets the name of the server that has replaced this one.
    pub(crate) successor: watch::Sender<Option<String>>,
}

impl Locator {
    pub(crate) fn new(cluster: &Cluster, roster: &Roster, me: &Member, join: &JoinOptions) -> Self {
        Self {
            cluster: cluster.clone(),
            roster: roster.clone(),
            me: me.clone(),
            given: join.addresses(),
            successor: watch::Sender::new(None),
        }
    }

    /// The route on which other servers start an exchange.
    pub(crate) fn router(&self) -> Router {
        let router = Router::new().route(protocol::SERVER_LOCATE, post(respond));
        router.with_state(self.clone())
    }

    /// Looks for the other servers whenever that is needed, until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let rounds = async {
            let mut suggested = BTreeSet::new();
            loop {
                next_tick(INTERVAL).await;
                suggested = if self.must_search() {
                    Box::pin(self.round(suggested)).await
                } else {
                    BTreeSet::new()
                };
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    /// Whether there is no leader, or this server leads and a member does not respond. That member may hear the leader,
    /// and so not search, while it sends its responses to the leader's old address.
    fn must_search(&self) -> bool {
        let status = self.cluster.store().status();
        let is_silent = |id: &u64| !super::members::is_active(&status, *id);
        status.leader.is_none_or(|leader| {
            leader == self.me.id && self.roster.members().keys().any(is_silent)
        })
    }

    /// Contacts every address at which a server may be. Returns the addresses that the responses suggest.
    async fn round(&self, mut candidates: BTreeSet<String>) -> BTreeSet<String> {
        let own = self.own_location();
        candidates.extend(own.others.iter().chain(&self.given).cloned());
        candidates.remove(&self.me.address);
        let exchanges = candidates.iter().map(|to| self.exchange(to, &own));
        let responses = join_all(exchanges).await.into_iter().flatten();
        let others = responses.flat_map(|found| found.others.into_iter().take(MEMBERS_MAX));
        others.filter(|address| check_address(address).is_ok()).collect()
    }

    async fn exchange(&self, address: &str, own: &Location) -> Option<Location> {
        let path = protocol::SERVER_LOCATE;
        let request = self.cluster.server_request(address, path);
        match timeout(EXCHANGE_TIMEOUT, request.post(own)).await.ok()? {
            Ok(Location { dismisses: true, member, .. })
                if self.cluster.store().status().voters == [self.me.id] =>
            {
                self.successor.send_replace(Some(member.name));
                None
            }
            Ok(found) => self.learn(&found).await.is_ok().then_some(found),
            Err(ServerRequestError::Refused(why)) if why.code == StatusCode::CONFLICT.as_u16() => {
                tracing::warn!(address, %why, "a server has refused this server's address");
                None
            }
            Err(error) => {
                tracing::debug!(address, error = %Chain(&error), "cannot exchange addresses");
                None
            }
        }
    }

    fn own_location(&self) -> Location {
        let members = self.roster.members();
        let others = members.values().filter(|member| member.id != self.me.id);
        Location {
            others: others.map(|member| member.address.clone()).collect(),
            ..Location::of(&self.me, self.cluster.founders())
        }
    }

    async fn learn(&self, found: &Location) -> Result<(), Status> {
        let Member { id, address, .. } = &found.member;
        check_address(address).map_err(refuse)?;
        if found.founders != self.cluster.founders() {
            return Err(refuse("this server belongs to a different cluster"));
        }
        if *id == self.me.id {
            return Ok(());
        }
        let members = self.roster.members();
        let tls = &self.cluster.0.tls;
        let moved = Box::pin(check_move(tls, &found.founders, members.get(id), &found.member));
        moved.await.map_err(|error| refuse(error.to_string()))?;
        if self.roster.relocate(*id, address) {
            tracing::info!(member = id, address, "a server has a new address");
        }
        Ok(())
    }
}

async fn respond(Shared(locator): Shared<Locator>, body: Bytes) -> Result<Response, ErrorResponse> {
    let asker: Location = read(&body)?;
    locator.learn(&asker).await?;
    let store = locator.cluster.store();
    let (list, status) = (List::read(&store.state()), store.status());
    let dismisses = replaced::dismisses(&list, &status, asker.member.id);
    Ok(ok(&Location { commit: status.commit, dismisses, ..locator.own_location() }))
}
