//! Keeps the node's certificate valid, without restarting the agent or dropping connections. Renews it at two thirds of
//! its lifetime and on CA rotation, and rejoins the cluster when that can fix a rejection. Exits when the servers
//! reject the agent and an administrator must intervene.

use std::sync::Arc;
use std::time::Duration;

use skiff_api::identity::Refusal;
use skiff_client::{Client, Trust};
use skiff_util::Chain;
use skiff_util::clock::ClockReading;
use skiff_util::systemd::is_service;
use tokio::sync::watch;

use super::AgentError;
use crate::config::AgentConfig;
use crate::identity::join::{self, JoinError};
use crate::identity::refusal::{Refused, RejectionContext, Remedy, remedy};
use crate::identity::token::JoinToken;
use crate::identity::{Identity, IdentityError, IdentityStore, validity, wall_clock};

/// Delay before a failed renewal is retried. A third of the certificate's lifetime remains for retries.
const RETRY: Duration = Duration::from_secs(60);

/// Minimum wait before a new certificate is renewed.
const RENEW_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The task that renews the certificate.
pub(super) struct Renewal {
    pub(super) client: Client,
    pub(super) home: IdentityStore,
    pub(super) known: watch::Sender<Arc<Identity>>,
    /// The agent's configuration, needed to rejoin.
    pub(super) config: AgentConfig,
    /// The servers' rejections of this agent, as reported by its tunnels (reverse connections).
    pub(super) refused: watch::Receiver<Option<Refused>>,
    /// The CAs that the servers trust, from server discovery; empty until a server has reported them.
    pub(super) authorities: watch::Receiver<Vec<String>>,
    /// Whether the warning about the current rejection has been logged.
    pub(super) warned: bool,
}

#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error(transparent)]
    Ask(#[from] Box<JoinError>),
    #[error(transparent)]
    Keep(#[from] IdentityError),
    #[error("cannot use the new certificate")]
    Use(#[source] skiff_client::TlsError),
    #[error("cannot switch to the new certificate")]
    Switch(#[source] skiff_client::ConfigError),
}

impl Renewal {
    /// Runs until the agent must exit, and returns the reason.
    pub(super) async fn run(mut self, node: &str) -> AgentError {
        // During a CA rotation, renew immediately: the previous process may have exited before reporting which CA
        // signed its certificate.
        let mut due_in = (self.known.borrow().ca_hashes().len() > 1).then_some(Duration::ZERO);
        loop {
            let clock = ClockReading::now();
            let wait = match validity(&self.known.borrow().pair) {
                Ok(held) => held.renew_in(wall_clock()).max(RENEW_INTERVAL_MIN),
                Err(error) => {
                    tracing::error!(error = %Chain(&error), "cannot read the validity period of the node's certificate");
                    RETRY
                }
            };
            let refused = tokio::select! {
                () = tokio::time::sleep(due_in.unwrap_or(wait)) => None,
                () = clock.stepped() => continue,
                () = ca_changed(&mut self.authorities, &self.known) => None,
                refused = refusal(&mut self.refused) => Some(refused),
            };
            let Some(refused) = refused else {
                due_in = self.renew(node).await;
                continue;
            };
            if let Err(error) = self.rejoin(node, refused).await {
                return error;
            }
        }
    }

    /// Renews the node's certificate. Returns a delay if the next renewal is needed early: after a failure, or when a
    /// different CA signed the new certificate. That extra renewal tells the servers that the node has stored a
    /// certificate from the new CA.
    async fn renew(&self, node: &str) -> Option<Duration> {
        let held = Arc::clone(&self.known.borrow());
        let renewed = async {
            let key = self.home.key()?;
            let renewed = join::renew(&self.client, node, key, &held).await;
            self.install(renewed.map_err(Box::new)?).await
        };
        match renewed.await {
            Ok(()) => {
                tracing::info!(node, "renewed the node's certificate");
                (self.known.borrow().signer() != held.signer()).then_some(Duration::ZERO)
            }
            Err(error) => {
                tracing::warn!(error = %Chain(&error), "cannot renew the node's certificate; will retry");
                Some(RETRY)
            }
        }
    }

    /// Handles a server's rejection of this agent: rejoins with the token if that can help, and otherwise waits or
    /// fails.
    async fn rejoin(&mut self, node: &str, refused: Refused) -> Result<(), AgentError> {
        let Refused { why, .. } = refused;
        let refusal = || AgentError::Refused { node: node.to_owned(), why };
        let token = super::token(&self.config).ok();
        let token = token.filter(|token| why != Refusal::OtherCa || self.has_different_ca(token));
        let held = validity(&self.known.borrow().pair);
        let context = RejectionContext {
            has_token: token.is_some(),
            has_expired: held.is_ok_and(|held| held.until <= wall_clock()),
        };
        let token = match (remedy(refused, context), token) {
            (Remedy::Join, Some(token)) => token,
            (Remedy::Join, None) | (Remedy::Exit, _) => return Err(refusal()),
            (Remedy::Wait, _) if why == Refusal::Expired && !context.has_expired => {
                self.wait("a server reports that the node's certificate has expired, but it is valid according to \
                     this machine's clock: synchronize the clocks");
                return Ok(());
            }
            // Only a service waits for a corrected clock, because systemd would not start it again.
            (Remedy::Wait, _) if why == Refusal::Expired && !is_service() => return Err(refusal()),
            (Remedy::Wait, _) => {
                self.wait(refusal());
                return Ok(());
            }
        };
        let joined = self.join(node, &token, why).await;
        if joined.is_err() {
            self.home.forget_next_key()?;
        }
        let joined = match joined {
            // The join token does not match the server's CA either.
            Err(JoinError::WrongCa { .. }) if why == Refusal::OtherCa => {
                self.wait(refusal());
                return Ok(());
            }
            // A clock that is ahead makes the token expire too.
            Err(JoinError::TokenRefused(_)) if why == Refusal::Expired && is_service() => {
                self.wait(refusal());
                return Ok(());
            }
            joined => joined?,
        };
        self.home.forget_wireguard_key()?;
        let taken = self.install(joined).await;
        taken.map_err(|error| AgentError::Ended(Chain(&error).to_string()))?;
        self.home.forget_next_key()?;
        // Any other pending rejections refer to the old certificate.
        self.refused.mark_unchanged();
        self.warned = false;
        tracing::info!(node, reason = why.word(), "rejoined the cluster");
        Ok(())
    }

    /// Joins with a new key, and falls back to the old key only if the node's name is still bound to it. The node may
    /// have been removed because the old key was stolen, so that key must not become valid again.
    async fn join(
        &self,
        node: &str,
        token: &JoinToken,
        why: Refusal,
    ) -> Result<Identity, JoinError> {
        let with = |key| join::join(&self.config.servers, token, node, key);
        if why == Refusal::Removed {
            return with(self.home.new_key()?).await;
        }
        // The other rejection reasons do not reveal whether the node was also removed.
        match with(self.home.next_key()?).await {
            Err(JoinError::NameTaken { .. }) => with(self.home.key()?).await,
            joined => joined,
        }
    }

    /// Logs, only once, a problem that an administrator must fix.
    fn wait(&mut self, why: impl std::fmt::Display) {
        if !std::mem::replace(&mut self.warned, true) {
            tracing::warn!("{why}; containers keep running");
        }
    }

    /// Whether the token names a different CA than the one that signed the node's certificate.
    fn has_different_ca(&self, token: &JoinToken) -> bool {
        let signer = self.known.borrow().signer();
        signer.as_deref() != Some(token.ca_hash())
    }

    /// Stores the identity and switches the client to it.
    async fn install(&self, identity: Identity) -> Result<(), RenewError> {
        let pair = identity.pair.as_bytes();
        let own = skiff_client::Identity::from_pem(pair, pair).map_err(RenewError::Use)?;
        let trust = Trust::from_pem(identity.ca.as_bytes()).map_err(RenewError::Use)?;
        self.home.store(&identity)?;
        let switched = self.client.set_identity(&own, &trust).await;
        switched.map_err(RenewError::Switch)?;
        self.known.send_replace(Arc::new(identity));
        Ok(())
    }
}

/// Waits until the servers report a different set of trusted CAs than this node has. The node then needs a certificate
/// from the newest CA and must drop any retired CA.
async fn ca_changed(
    receiver: &mut watch::Receiver<Vec<String>>,
    known: &watch::Sender<Arc<Identity>>,
) {
    loop {
        if receiver.changed().await.is_err() {
            return std::future::pending().await;
        }
        let now = receiver.borrow_and_update();
        if !now.is_empty() && *now != known.borrow().ca_hashes() {
            return;
        }
    }
}

/// Waits for the next rejection.
async fn refusal(receiver: &mut watch::Receiver<Option<Refused>>) -> Refused {
    loop {
        if receiver.changed().await.is_err() {
            // The tunnels have stopped, so the agent is shutting down.
            return std::future::pending().await;
        }
        if let Some(refused) = *receiver.borrow_and_update() {
            return refused;
        }
    }
}
