//! HTTP API for cluster membership: `/skiff/v1/servers…` for servers and agents, `/skiff/v1/cluster/…` for
//! administrators. The `members` module makes the decisions; this module carries them out, one change at a time.

use std::sync::Arc;

use axum::routing::{get, post};
use axum::{Extension, Router};
use skiff_api::{Reason, Status, protocol};
use skiff_engine::{Outcome, Write};
use skiff_store::raft::RaftStatus;
use skiff_store::{ChangeError, MemberChange, ProposeError, Store, TransferError};
use tokio::sync::Mutex;

use crate::cluster::members::{List, Member, Members};
use crate::cluster::request::{ServerRequest, ServerRequestError};
use crate::http::response::unavailable;
use crate::identity::auth::Identity;
use crate::identity::pki::Pki;
use crate::util::stamper;

pub(crate) mod audit_history;
pub mod bootstrap;
mod ca_rotation;
mod change;
pub mod forward;
mod join;
pub mod joining;
pub(crate) mod locate;
pub mod members;
pub(crate) mod pause;
pub mod peers;
mod reconcile;
pub mod replaced;
pub(crate) mod request;
mod status;
pub(crate) mod upgrade;
mod users;
pub(crate) mod versions;

pub(crate) use join::{Announcement, ServerJoinResponse, TokensRequest};
pub use reconcile::run;

/// Maximum number of attempts to update the member list when concurrent writes conflict.
const ATTEMPTS_MAX: usize = 5;

/// Handle for membership operations and server-to-server requests. Cheap to clone.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    store: Store,
    pki: Arc<Pki>,
    /// TLS configuration for connecting to other servers.
    tls: Arc<rustls::ClientConfig>,
    /// The initial voters of the Raft group.
    founders: Vec<u64>,
    /// Held during a membership change, to serialize the reconcile loop and request handlers.
    changing: Mutex<()>,
    writes: pause::WritePause,
}

/// The caller's identity, if the request is authenticated.
type OptionalIdentity = Option<Extension<Identity>>;

impl Cluster {
    /// Creates the handle. `founders` are the initial voters of the Raft group.
    #[must_use]
    pub fn new(
        store: &Store,
        pki: &Arc<Pki>,
        tls: Arc<rustls::ClientConfig>,
        founders: &[u64],
    ) -> Self {
        Self(Arc::new(Inner {
            store: store.clone(),
            pki: pki.clone(),
            tls,
            founders: founders.to_vec(),
            changing: Mutex::new(()),
            writes: pause::WritePause::default(),
        }))
    }

    /// The membership routes.
    pub fn router(&self) -> Router {
        Router::new()
            .route(protocol::SERVERS, get(status::servers))
            .route(protocol::SERVER_JOIN, post(join::join))
            .route(protocol::SERVER_ANNOUNCE, post(join::announce))
            .route(protocol::SERVER_TOKENS, post(join::tokens))
            .route(protocol::CLUSTER_STATUS, get(status::status))
            .route(protocol::SERVER_CA, get(ca_rotation::progress))
            .route(protocol::CLUSTER_CA, get(ca_rotation::status).post(ca_rotation::change))
            .route(protocol::CLUSTER_TOKEN, post(join::create_token))
            .route(protocol::UPGRADE, post(upgrade::change))
            .route(protocol::USERS, post(users::add))
            .route(protocol::CLUSTER_REMOVE, post(change::remove))
            .route(protocol::CLUSTER_PROMOTE, post(change::promote))
            .route(protocol::CLUSTER_TRANSFER, post(change::transfer))
            .with_state(self.clone())
    }

    /// The store of this server.
    pub(crate) fn store(&self) -> &Store {
        &self.0.store
    }

    /// This server's keys and certificates.
    pub(crate) fn pki(&self) -> &Arc<Pki> {
        &self.0.pki
    }

    /// The initial voters of the Raft group.
    pub(crate) fn founders(&self) -> &[u64] {
        &self.0.founders
    }

    /// Holds back writes during a leadership transfer.
    pub(crate) fn write_pause(&self) -> &pause::WritePause {
        &self.0.writes
    }

    /// Fails unless this server is the leader.
    fn require_leader(&self) -> Result<(), Status> {
        if self.0.store.is_leader() {
            return Ok(());
        }
        Err(not_leader(self.leader().map(|leader| leader.address)))
    }

    /// The current leader, as far as this server knows.
    fn leader(&self) -> Option<Member> {
        let leader = self.0.store.status().leader?;
        self.members().remove(&leader)
    }

    /// The member list in this server's state.
    fn members(&self) -> Members {
        members::of(&self.0.store.state())
    }

    /// The up-to-date member list and the Raft status. Meant for the leader.
    async fn view(&self) -> Result<(List, RaftStatus), Status> {
        let state = self.0.store.read().await.map_err(unavailable)?;
        Ok((List::read(&state), self.0.store.status()))
    }

    /// Replaces the member list with the result of `decide`, retrying on conflict.
    async fn change_list<T>(
        &self,
        decide: impl Fn(&List, &RaftStatus) -> Result<(Members, T), Status>,
    ) -> Result<T, Status> {
        for _ in 0..ATTEMPTS_MAX {
            let (list, status) = self.view().await?;
            let (members, decided) = decide(&list, &status)?;
            let Some(write) = list.replace_by(&members, &mut stamper()) else {
                return Ok(decided);
            };
            if self.propose(vec![write]).await? {
                return Ok(decided);
            }
        }
        let why = "the server list was changed concurrently; try again";
        Err(unavailable(why))
    }

    /// Changes the Raft group's membership.
    async fn change_members(&self, change: MemberChange) -> Result<(), Status> {
        let changed = self.0.store.change_members(change).await;
        changed.map_err(change_error_status)
    }

    /// Proposes writes; `false` if any of them conflicted with a concurrent change.
    async fn propose(&self, writes: Vec<Write>) -> Result<bool, Status> {
        let proposed = self.0.store.propose(writes).await;
        let outcomes = proposed.map_err(|err| match err {
            ProposeError::NotLeader { .. } => {
                not_leader(self.leader().map(|member| member.address))
            }
            ProposeError::LeadershipLost | ProposeError::Stopped => {
                Status::failure(Reason::Timeout, err.to_string())
            }
            ProposeError::DiskFull => Status::failure(Reason::InsufficientStorage, err.to_string()),
            ProposeError::Overloaded
            | ProposeError::TooLarge { .. }
            | ProposeError::TooNew { .. } => unavailable(err),
        })?;
        let done = |outcome: &Outcome| matches!(outcome, Outcome::Done(_));
        Ok(outcomes.iter().all(done))
    }

    /// Prepares a request to another server, authenticated with this server's certificate.
    pub(crate) fn server_request<'a>(&self, address: &'a str, path: &'a str) -> ServerRequest<'a> {
        ServerRequest { address, tls: self.0.tls.clone(), path, token: None }
    }
}

/// A 409 for a request that is not possible in the current state.
fn refuse(why: impl Into<String>) -> Status {
    Status::failure(Reason::Conflict, why)
}

fn not_leader(leader: Option<String>) -> Status {
    let why = match leader {
        Some(address) => {
            format!("this server is not the leader; send the request to https://{address}")
        }
        None => "the cluster currently has no leader".to_owned(),
    };
    unavailable(why)
}

fn change_error_status(err: ChangeError) -> Status {
    let why = err.to_string();
    match err {
        ChangeError::NotLeader { .. } | ChangeError::UnderWay => unavailable(why),
        ChangeError::Refused(_) => refuse(why),
        ChangeError::Unconfirmed => Status::failure(Reason::Timeout, why),
    }
}

fn transfer_error_status(err: TransferError) -> Status {
    let why = err.to_string();
    match err {
        TransferError::NotLeader { .. } => unavailable(why),
        TransferError::NoSuchVoter => refuse(why),
        TransferError::TimedOut => Status::failure(Reason::Timeout, why),
    }
}

/// Converts a failed request to another server into a `Status`.
fn request_error_status(err: ServerRequestError) -> Status {
    match err {
        ServerRequestError::Refused(status) => *status,
        ServerRequestError::Unreachable { .. }
        | ServerRequestError::ForeignCluster { .. }
        | ServerRequestError::NameMismatch { .. }
        | ServerRequestError::Broken { .. } => Status::failure(Reason::Timeout, err.to_string()),
    }
}

#[cfg(test)]
mod tests;
