//! Lets nobody in, and nobody stay, who shows a node's certificate that is not good any more, or a join
//! token that was made for another CA.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use skiff_api::identity::{PUBLIC_KEY, Refusal};
use skiff_api::{Key, Kind, Reason, Status};
use skiff_engine::{Draft, State};
use skiff_store::{ReadError, Store};
use tokio::sync::watch;

use super::{KEPT_SINCE, KeyHash, Standing, refused, standing};
use crate::auth::{self, Identity};
use crate::handler::{Gate, Handler};
use crate::http::reply;
use crate::members::{self, write_format};
use crate::pki::Authorities;
use crate::token::Token;

/// Open connections are looked at so often: within this, a removed node is cut off.
const LOOK: Duration = Duration::from_secs(1);
/// Refusals that are remembered, so that each is told once; more of them are told again.
const TOLD_MAX: usize = 1024;
/// Seconds after which a server that could not find out may be asked again.
const RETRY_SECONDS: u32 = 1;

/// Looks at the certificates of nodes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Warden {
    store: Store,
    /// Join tokens name the CA that the servers show certificates of.
    authorities: watch::Receiver<Arc<Authorities>>,
    told: Arc<Mutex<Told>>,
}

/// Who was refused, with which key, and why.
type Told = BTreeMap<(String, Option<KeyHash>), Refusal>;

/// A request brings its [`Identity`] and its [`KeyHash`] as extensions; one that another server vouches for may
/// lack the latter.
impl Gate for Warden {
    type Held = ();

    async fn pass(&self, request: Request) -> Result<(Request, ()), Response> {
        let extensions = request.extensions();
        let Some(who) = extensions.get::<Identity>() else {
            let token = auth::bearer(request.headers()).and_then(Token::parse);
            if token.is_some_and(|token| !self.is_of_this_ca(&token)) {
                let why =
                    "the join token was made for another CA; make a new one: skiff token create";
                return Err(reply::status(&Status::failure(Reason::Unauthorized, why)));
            }
            return Ok((request, ()));
        };
        let Some(node) = who.node() else {
            return Ok((request, ()));
        };
        let key = extensions.get::<KeyHash>();
        match self.ask(node, key).await {
            Ok(None) => Ok((request, ())),
            Ok(Some(refusal)) => {
                self.tell(&who.user, key, refusal);
                Err(reply::status(&refused(&who.user, refusal)))
            }
            Err(err) => {
                let status = Status::failure(Reason::ServiceUnavailable, err.to_string());
                Err(reply::status(&reply::retry_after(status, RETRY_SECONDS)))
            }
        }
    }
}

/// What somebody gets on a connection whose certificate is not good: the reason, whatever is asked.
pub(crate) fn refusing(user: &str, refusal: Refusal) -> Handler {
    let status = refused(user, refusal);
    Handler::new(move |_| std::future::ready(reply::status(&status)))
}

impl Warden {
    /// The warden of a cluster with these CAs.
    pub(crate) fn new(store: Store, authorities: watch::Receiver<Arc<Authorities>>) -> Self {
        Self {
            store,
            authorities,
            told: Arc::default(),
        }
    }

    fn is_of_this_ca(&self, token: &Token) -> bool {
        token.ca_hash() == self.authorities.borrow().shown().hash()
    }

    /// Whether the node's certificate is refused from the beginning. If no leader can say so, it is not.
    pub(crate) async fn first_look(&self, node: &str, key: &KeyHash) -> Option<Refusal> {
        self.ask(node, Some(key)).await.unwrap_or(None)
    }

    /// Waits until the node's certificate is refused; that may be at once. Meanwhile a name that
    /// belongs to nobody yet becomes this key's.
    pub(crate) async fn refusal(&self, node: &str, key: &KeyHash) -> Refusal {
        loop {
            match self.ask(node, Some(key)).await {
                Ok(Some(refusal)) => return refusal,
                Ok(None) => self.claim(node, key).await,
                // Without a leader nobody can have removed it since.
                Err(err) => tracing::debug!(node, error = %err, "cannot look at the certificate"),
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Why the node is refused, if it is.
    async fn ask(&self, node: &str, key: Option<&KeyHash>) -> Result<Option<Refusal>, ReadError> {
        let look = |state: &State| match standing(node, key, state) {
            Standing::Refused(refusal) => Some(refusal),
            Standing::Good | Standing::Unclaimed => None,
        };
        let found = look(&self.store.state());
        if found.is_none() || self.store.is_leader() {
            return Ok(found);
        }
        // A node that joined just now may be ahead of this server.
        Ok(look(&self.store.read().await?))
    }

    async fn claim(&self, node: &str, key: &KeyHash) {
        let state = self.store.state();
        if !self.store.is_leader() || standing(node, Some(key), &state) != Standing::Unclaimed {
            return;
        }
        let Some(found) = state.get(&Key::cluster(Kind::Node, node)) else {
            return;
        };
        if write_format(&members::of(&state)) < KEPT_SINCE {
            return;
        }
        let mut draft = Draft::of(found);
        draft.annotate(PUBLIC_KEY, Some(&key.to_string()));
        // Whatever goes wrong, or whoever is faster: the next look finds out.
        match self
            .store
            .propose(draft.write().into_iter().collect())
            .await
        {
            Ok(_) => tracing::info!(node, "the node's name belongs to its key from now on"),
            Err(err) => tracing::debug!(node, error = %err, "cannot write down the node's key"),
        }
    }

    /// Says once who is refused and why.
    pub(crate) fn tell(&self, who: &str, key: Option<&KeyHash>, refusal: Refusal) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.len() >= TOLD_MAX {
            told.clear();
        }
        if told.insert((who.to_owned(), key.cloned()), refusal) != Some(refusal) {
            tracing::info!(who, reason = refusal.word(), "a certificate was refused");
        }
    }
    /// Whoever has joined anew is told of again.
    pub(crate) fn forget(&self, who: &str) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        told.retain(|(told, _), _| told != who);
    }
}

#[cfg(test)]
mod tests;
