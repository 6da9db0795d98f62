//! Revocation check: rejects requests and closes connections that use a revoked node certificate, and rejects join
//! tokens issued for another CA.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use skiff_api::identity::{PUBLIC_KEY, Refusal};
use skiff_api::{Key, Kind, Reason, Status};
use skiff_engine::{Draft, State};
use skiff_store::watch::{Interest, Watch, WatchHub};
use skiff_store::{ReadError, Store};
use tokio::sync::watch;

use super::{KeyHash, NodeKeyStatus, node_key_status, refused};
use crate::http::handler::{Gate, Handler};
use crate::http::response;
use crate::identity::auth::{self, Identity};
use crate::identity::pki::Authorities;
use crate::identity::token::Token;
use crate::util::lock;

/// Least interval between checks of an open connection, and so the longest time that a removed node stays connected.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of rejections remembered to avoid duplicate log lines. When it is reached, they are all forgotten.
const LOGGED_MAX: usize = 1024;

/// Checks node certificates for revocation. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RevocationCheck {
    store: Store,
    hub: WatchHub,
    /// Used to check that a join token names the CA that the servers currently present.
    authorities: watch::Receiver<Arc<Authorities>>,
    logged: Arc<Mutex<LoggedRejections>>,
}

/// The rejections that were already logged, by user and key.
type LoggedRejections = BTreeMap<(String, Option<KeyHash>), Refusal>;

/// Reads the [`Identity`] and [`KeyHash`] from the request's extensions. A request forwarded by another server may have
/// no key hash.
impl Gate for RevocationCheck {
    type Kept = ();

    async fn pass(&self, request: Request) -> Result<(Request, ()), Response> {
        let extensions = request.extensions();
        let Some(who) = extensions.get::<Identity>() else {
            let token = auth::bearer(request.headers()).and_then(Token::parse);
            if token.is_some_and(|token| !self.is_of_this_ca(&token)) {
                let why = "the join token was issued for a different CA; create a new one: skiff token create";
                let status = Status::failure(Reason::Unauthorized, why);
                return Err(response::status(&status));
            }
            return Ok((request, ()));
        };
        let Some(node) = who.node() else {
            return Ok((request, ()));
        };
        let key = extensions.get::<KeyHash>();
        match self.check(node, key).await {
            Ok(None) => Ok((request, ())),
            Ok(Some(refusal)) => {
                self.log_rejection(&who.user, key, refusal);
                Err(response::status(&refused(&who.user, refusal)))
            }
            Err(err) => Err(response::status(&response::unavailable(err))),
        }
    }
}

/// A handler for connections with a rejected certificate. It responds to every request with the reason.
pub(crate) fn refusing(user: &str, refusal: Refusal) -> Handler {
    let status = refused(user, refusal);
    Handler::new(move |_| std::future::ready(response::status(&status)))
}

impl RevocationCheck {
    /// Creates the check for a cluster with the given CAs.
    pub(crate) fn new(
        store: Store,
        hub: WatchHub,
        authorities: watch::Receiver<Arc<Authorities>>,
    ) -> Self {
        Self { store, hub, authorities, logged: Arc::default() }
    }

    fn is_of_this_ca(&self, token: &Token) -> bool {
        token.ca_hash() == self.authorities.borrow().serving().hash()
    }

    /// Checks a node's certificate on a new connection. Accepts it if the check needs a leader and there is none.
    pub(crate) async fn check_on_connect(&self, node: &str, key: &KeyHash) -> Option<Refusal> {
        self.check(node, Some(key)).await.unwrap_or(None)
    }

    /// Waits until the node's certificate is revoked, returning immediately if it already is. While waiting, records
    /// `key` on the Node if the Node has no key yet.
    pub(crate) async fn rejection(&self, node: &str, key: &KeyHash) -> Refusal {
        loop {
            match self.check(node, Some(key)).await {
                Ok(Some(refusal)) => return refusal,
                Ok(None) => self.claim(node, key).await,
                // The check failed because there is no leader. Keep the connection, since no Node can be deleted
                // without a leader.
                Err(err) => {
                    tracing::debug!(node, error = %err, "cannot check the node's certificate")
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(mut changes) = self.watch_if_valid(node, key) {
                changes.next().await;
            }
        }
    }

    /// A valid key stays valid until its Node changes, so thousands of connections need not poll.
    fn watch_if_valid(&self, node: &str, key: &KeyHash) -> Option<Watch> {
        let state = self.store.state();
        if node_key_status(node, Some(key), &state) != NodeKeyStatus::Valid {
            return None;
        }
        self.hub.watch(Interest::Object(Key::cluster(Kind::Node, node)), state.revision()).ok()
    }

    /// Returns the reason for rejecting the node, if any.
    async fn check(&self, node: &str, key: Option<&KeyHash>) -> Result<Option<Refusal>, ReadError> {
        let rejection_in = |state: &State| match node_key_status(node, key, state) {
            NodeKeyStatus::Refused(refusal) => Some(refusal),
            NodeKeyStatus::Valid | NodeKeyStatus::Unclaimed => None,
        };
        let found = rejection_in(&self.store.state());
        if found.is_none() || self.store.is_leader() {
            return Ok(found);
        }
        // The local state may not include a node that has just joined, so check the latest state.
        Ok(rejection_in(&self.store.read().await?))
    }

    async fn claim(&self, node: &str, key: &KeyHash) {
        let state = self.store.state();
        if !self.store.is_leader()
            || node_key_status(node, Some(key), &state) != NodeKeyStatus::Unclaimed
        {
            return;
        }
        let Some(found) = state.get(&Key::cluster(Kind::Node, node)) else {
            return;
        };
        let mut draft = Draft::of(found);
        draft.annotate(PUBLIC_KEY, Some(&key.to_string()));
        let writes = draft.write().into_iter().collect();
        // After a failure or conflict, the next check retries.
        match self.store.propose(writes).await {
            Ok(_) => tracing::info!(node, "bound the node's name to its key"),
            Err(err) => tracing::debug!(node, error = %err, "cannot record the node's key"),
        }
    }

    /// Logs a rejection, unless it was already logged.
    pub(crate) fn log_rejection(&self, who: &str, key: Option<&KeyHash>, refusal: Refusal) {
        let mut logged = lock(&self.logged);
        if logged.len() >= LOGGED_MAX {
            logged.clear();
        }
        if logged.insert((who.to_owned(), key.cloned()), refusal) != Some(refusal) {
            tracing::info!(who, reason = refusal.word(), "rejected a certificate");
        }
    }
    /// Clears the record of a user's logged rejections, so that the next rejection is logged again. Called when a node
    /// rejoins.
    pub(crate) fn forget(&self, who: &str) {
        let mut logged = lock(&self.logged);
        logged.retain(|(logged, _), _| logged != who);
    }
}

#[cfg(test)]
mod tests;
