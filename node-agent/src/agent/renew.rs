//! Keeps the node's certificate good, without a restart and without breaking a connection: renews it at two
//! thirds of its life and when the cluster's CA is replaced, and joins again where that helps. Ends when
//! the servers deal no more with this agent and only people can change that.

use std::sync::Arc;
use std::time::Duration;

use skiff_api::identity::Refusal;
use skiff_client::{Client, Trust};
use tokio::sync::watch;

use super::AgentError;
use crate::chain::Chain;
use crate::config::AgentConfig;
use crate::identity::{Home, Identity, IdentityError, validity, wall_clock};
use crate::join::{self, JoinError};
use crate::refusal::{Means, Refused, Remedy, remedy};
use crate::token::JoinToken;

/// The wait after a renewal failed; a third of the certificate's life is left for this.
const RETRY: Duration = Duration::from_secs(60);

/// A new certificate is not renewed sooner than this, even if the machine's clock says that it
/// does not hold.
const PAUSE: Duration = Duration::from_secs(60);

/// Keeps the certificate good.
pub(super) struct Renewal {
    pub(super) client: Client,
    pub(super) home: Home,
    pub(super) known: watch::Sender<Arc<Identity>>,
    /// What the agent was started with, for joining again.
    pub(super) config: AgentConfig,
    /// What the reverse connections hear.
    pub(super) refused: watch::Receiver<Option<Refused>>,
    /// The CAs that the servers trust, as the directory hears; none if it has heard nothing.
    pub(super) authorities: watch::Receiver<Vec<String>>,
    /// Whether people were told what is waited for.
    pub(super) waits: bool,
}

#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error(transparent)]
    Ask(#[from] Box<JoinError>),
    #[error(transparent)]
    Keep(#[from] IdentityError),
    #[error("use the new certificate")]
    Use(#[source] skiff_client::TlsError),
    #[error("use the new certificate")]
    Switch(#[source] skiff_client::ConfigError),
}

impl Renewal {
    /// Runs until the agent has to end, and says why.
    pub(super) async fn run(mut self, node: &str) -> AgentError {
        // While two CAs are trusted, the last process may have ended before it told which one it holds.
        let mut due_in = (self.known.borrow().authorities().len() > 1).then_some(Duration::ZERO);
        loop {
            let wait = match validity(&self.known.borrow().pair) {
                Ok(held) => held.renew_in(wall_clock()).max(PAUSE),
                Err(error) => {
                    tracing::error!(error = %Chain(&error), "cannot read the certificate's life");
                    RETRY
                }
            };
            let refused = tokio::select! {
                () = tokio::time::sleep(due_in.unwrap_or(wait)) => None,
                () = replaced(&mut self.authorities, &self.known) => None,
                refused = refusal(&mut self.refused) => Some(refused),
            };
            let Some(refused) = refused else {
                due_in = self.renew(node).await;
                continue;
            };
            if let Err(error) = self.join_again(node, refused).await {
                return error;
            }
        }
    }

    /// Renews the certificate. Returns how soon to do so again, if that cannot wait: the servers learn by the next
    /// renewal that a certificate of another CA was kept.
    async fn renew(&self, node: &str) -> Option<Duration> {
        let held = Arc::clone(&self.known.borrow());
        let renewed = async {
            let key = self.home.key()?;
            let renewed = join::renew(&self.client, node, key, &held).await;
            self.take(renewed.map_err(Box::new)?).await
        };
        match renewed.await {
            Ok(()) => {
                tracing::info!(node, "certificate renewed");
                (self.known.borrow().signer() != held.signer()).then_some(Duration::ZERO)
            }
            Err(error) => {
                tracing::warn!(error = %Chain(&error), "certificate not renewed; will retry");
                Some(RETRY)
            }
        }
    }

    /// Joins with the token if that helps.
    async fn join_again(&mut self, node: &str, refused: Refused) -> Result<(), AgentError> {
        let Refused { why, .. } = refused;
        let refusal = || AgentError::Refused {
            node: node.to_owned(),
            why,
        };
        let token = super::token(&self.config).ok();
        let token = token.filter(|token| why != Refusal::OtherCa || self.is_news(token));
        let held = validity(&self.known.borrow().pair);
        let means = Means {
            has_token: token.is_some(),
            has_expired: held.is_ok_and(|held| held.until <= wall_clock()),
        };
        let token = match (remedy(refused, means), token) {
            (Remedy::Join, Some(token)) => token,
            (Remedy::Join, None) | (Remedy::End, _) => return Err(refusal()),
            (Remedy::Wait, _) if why == Refusal::Expired => {
                self.wait("a server says that the node's certificate has expired, and this machine's clock does \
                     not: set the clocks right");
                return Ok(());
            }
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
            // The token is as old as the certificate.
            Err(JoinError::WrongCa { .. }) if why == Refusal::OtherCa => {
                self.wait(refusal());
                return Ok(());
            }
            joined => joined?,
        };
        let taken = self.take(joined).await;
        taken.map_err(|error| AgentError::Ended(Chain(&error).to_string()))?;
        self.home.forget_next_key()?;
        // Whatever else was said was about the old certificate.
        self.refused.mark_unchanged();
        self.waits = false;
        tracing::info!(node, reason = why.word(), "joined the cluster again");
        Ok(())
    }

    /// Joins with a new key, unless the node's name still belongs to the old one. The node may have been removed
    /// because its key was stolen, and that key must not become good again.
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
        // The other refusals do not tell whether the node was removed as well.
        match with(self.home.next_key()?).await {
            Err(JoinError::NameTaken { .. }) => with(self.home.key()?).await,
            joined => joined,
        }
    }

    /// Says once what people have to do.
    fn wait(&mut self, why: impl std::fmt::Display) {
        if !std::mem::replace(&mut self.waits, true) {
            tracing::warn!("{why}; the containers go on");
        }
    }

    /// Whether a token names another CA than the one whose certificate the node has.
    fn is_news(&self, token: &JoinToken) -> bool {
        let signer = self.known.borrow().signer();
        signer.as_deref() != Some(token.ca_hash())
    }

    /// Keeps an identity and uses it from now on.
    async fn take(&self, identity: Identity) -> Result<(), RenewError> {
        let pair = identity.pair.as_bytes();
        let own = skiff_client::Identity::from_pem(pair, pair).map_err(RenewError::Use)?;
        let trust = Trust::from_pem(identity.ca.as_bytes()).map_err(RenewError::Use)?;
        self.home.keep(&identity)?;
        let switched = self.client.set_identity(&own, &trust).await;
        switched.map_err(RenewError::Switch)?;
        self.known.send_replace(Arc::new(identity));
        Ok(())
    }
}

/// Waits until the servers say that they trust other CAs than this node does: then it needs a certificate of
/// the newest one, and must forget the one that is gone.
async fn replaced(told: &mut watch::Receiver<Vec<String>>, known: &watch::Sender<Arc<Identity>>) {
    loop {
        if told.changed().await.is_err() {
            return std::future::pending().await;
        }
        let now = told.borrow_and_update();
        if !now.is_empty() && *now != known.borrow().authorities() {
            return;
        }
    }
}

/// Waits for the next refusal.
async fn refusal(told: &mut watch::Receiver<Option<Refused>>) -> Refused {
    loop {
        if told.changed().await.is_err() {
            // No reverse connection will be made any more: the agent ends.
            return std::future::pending().await;
        }
        if let Some(refused) = *told.borrow_and_update() {
            return refused;
        }
    }
}
