//! One attempt to get a certificate (RFC 8555, 7.4). Each pass fetches the ACME order and continues from its status, so
//! a pass can be repeated after any failure, including a lost response.

use std::collections::BTreeSet;
use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, Identifier, NewOrder,
    Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use skiff_api::gateway::Challenge;
use skiff_store::Store;
use tokio::time::{Instant, sleep, timeout_at};

use super::account;
use super::failure::{OrderError, describe};
use super::schedule::Retries;
use super::settings::Settings;
use crate::nodes::network::gateways::{Gateways, PublishedChallenges};

/// Timeout of one attempt. Other orders wait while it runs.
const ATTEMPT_MAX: Duration = Duration::from_secs(180);

/// Polling policy for an order's status, used unless the ACME server sends `Retry-After`.
const POLL: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(ATTEMPT_MAX);

/// An ACME order for which a certificate may already have been issued. Later attempts resume this order until the
/// certificate is stored, because CAs issue only a few certificates per week for the same hosts.
pub(super) struct Finalized {
    pub(super) directory: String,
    url: String,
    pub(super) key: KeyPair,
}

/// The hosts to order a certificate for, and the ACME server to order from.
pub(super) struct Request<'a> {
    pub(super) store: &'a Store,
    pub(super) gateways: &'a Gateways,
    pub(super) settings: &'a Settings,
    pub(super) hosts: &'a BTreeSet<String>,
    /// The certificate that the new one replaces (RFC 9773, 5).
    pub(super) replaces: Option<CertificateIdentifier<'static>>,
}

/// State shared by the passes of one attempt.
struct Attempt<'a> {
    request: Request<'a>,
    finalized: &'a mut Option<Finalized>,
    account: Option<Account>,
    /// The URL of the order that this attempt created.
    url: Option<String>,
    /// Gateways serve the challenge responses until this guard is dropped.
    posted: Option<PublishedChallenges>,
    /// Whether the ACME server reported that the saved account does not exist.
    is_account_lost: bool,
}

/// Obtains a PEM certificate chain. On success its private key is in `finalized`.
pub(super) async fn order(
    request: Request<'_>,
    finalized: &mut Option<Finalized>,
) -> Result<String, OrderError> {
    let deadline = Instant::now() + ATTEMPT_MAX;
    let mut retries = Retries::default();
    let mut attempt = Attempt {
        request,
        finalized,
        account: None,
        url: None,
        posted: None,
        is_account_lost: false,
    };
    loop {
        let passed = timeout_at(deadline, Box::pin(attempt.pass())).await;
        match passed.map_err(|_| OrderError::TimedOut)? {
            Err(OrderError::Transient(failed)) => {
                let delay = retries.delay(&failed);
                if let Some(delay) = delay.filter(|delay| Instant::now() + *delay < deadline) {
                    tracing::info!(why = failed.why, ?delay, "retrying an ACME request");
                    sleep(delay).await;
                    continue;
                }
                // Some ACME servers return 500 for an unknown `replaces` value.
                let may_be_replaces = failed.retry_after.is_none() && !failed.is_rate_limit;
                if !(may_be_replaces && attempt.drop_replaces()) {
                    return Err(OrderError::Transient(failed));
                }
            }
            Err(why) if why.is("accountDoesNotExist") && !attempt.is_account_lost => {
                (attempt.account, attempt.is_account_lost) = (None, true);
            }
            Err(OrderError::Rejected(_) | OrderError::Other(_)) if attempt.drop_replaces() => {}
            Err(why @ (OrderError::Rejected(_) | OrderError::Other(_))) if attempt.is_resumed() => {
                // The order resumed from an earlier attempt has failed again. Discard it, so that the next attempt
                // creates a new one.
                *attempt.finalized = None;
                return Err(why);
            }
            done => return done,
        }
    }
}

impl Attempt<'_> {
    /// After a failure to create the order, removes the `replaces` field so that the next pass omits it. Returns
    /// whether the field was removed. The field can cause the failure if the old certificate belongs to another account
    /// or was already replaced, or if the ACME server does not support it.
    fn drop_replaces(&mut self) -> bool {
        let is_creating = self.account.is_some() && self.url.is_none() && self.finalized.is_none();
        is_creating && self.request.replaces.take().is_some()
    }

    /// Whether this attempt is resuming the order of an earlier attempt.
    fn is_resumed(&self) -> bool {
        self.account.is_some() && self.url.is_none() && self.finalized.is_some()
    }

    async fn pass(&mut self) -> Result<String, OrderError> {
        let account = self.account().await?;
        let mut order = self.fetch_or_create(&account).await?;
        if order.state().status == OrderStatus::Pending {
            self.start_challenges(&mut order).await?;
            let polled = order.poll_ready(&POLL).await;
            if order.state().status != OrderStatus::Invalid {
                polled?;
            }
        }
        match order.state().status {
            OrderStatus::Invalid => {
                *self.finalized = None;
                return Err(why_invalid(&account, order.url()).await?);
            }
            OrderStatus::Ready => self.finalize(&mut order).await?,
            OrderStatus::Pending | OrderStatus::Processing | OrderStatus::Valid => {}
        }
        Ok(order.poll_certificate(&POLL).await?)
    }

    async fn account(&mut self) -> Result<Account, OrderError> {
        let (store, settings) = (self.request.store, self.request.settings);
        let account = match self.account.take() {
            Some(account) => account,
            None if self.is_account_lost => account::create(store, settings).await?,
            None => account::open(store, settings).await?,
        };
        Ok(self.account.insert(account).clone())
    }

    async fn fetch_or_create(&mut self, account: &Account) -> Result<Order, OrderError> {
        if let Some(url) = self.url.clone() {
            return Ok(account.order(url).await?);
        }
        if let Some(url) = self.finalized.as_ref().map(|earlier| earlier.url.clone()) {
            match account.order(url).await.map_err(OrderError::from) {
                Ok(mut order) => {
                    if order.state().status != OrderStatus::Invalid {
                        return Ok(order);
                    }
                }
                // The order has expired or belongs to another account.
                Err(OrderError::Rejected(_) | OrderError::Other(_)) => {}
                Err(why) => return Err(why),
            }
            *self.finalized = None;
        }
        let identifiers: Vec<_> = self.request.hosts.iter().cloned().map(Identifier::Dns).collect();
        let mut wanted = NewOrder::new(&identifiers);
        if let Some(replaces) = self.request.replaces.clone() {
            wanted = wanted.replaces(replaces);
        }
        let order = account.new_order(&wanted).await?;
        self.url = Some(order.url().to_owned());
        Ok(order)
    }

    /// Sends the challenge responses to the gateways, then asks the ACME server to validate them.
    async fn start_challenges(&mut self, order: &mut Order) -> Result<(), OrderError> {
        let kind = &self.request.settings.challenge;
        let mut answers = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let host = authorization.identifier().to_string();
            let Some(challenge) = authorization.challenge(kind.clone()) else {
                return Err(OrderError::NoChallenge(host));
            };
            answers.push(Challenge {
                host,
                token: challenge.token.clone(),
                answer: challenge.key_authorization().as_str().to_owned(),
            });
        }
        if self.posted.is_none() {
            self.posted = Some(self.request.gateways.post(answers).await);
        }
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending
                && let Some(mut challenge) = authorization.challenge(kind.clone())
                && challenge.status == ChallengeStatus::Pending
            {
                challenge.set_ready().await?;
            }
        }
        Ok(())
    }

    /// Sends the certificate signing request. The key is saved in `finalized` first, because the response may be lost.
    async fn finalize(&mut self, order: &mut Order) -> Result<(), OrderError> {
        let failed = |why| OrderError::Other(format!("cannot create a signing request: {why}"));
        let key = match self.finalized.take() {
            Some(earlier) => earlier.key,
            None => KeyPair::generate().map_err(failed)?,
        };
        let hosts: Vec<String> = self.request.hosts.iter().cloned().collect();
        let mut params = CertificateParams::new(hosts).map_err(failed)?;
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&key).map_err(failed)?;
        *self.finalized = Some(Finalized {
            directory: self.request.settings.directory.clone(),
            url: order.url().to_owned(),
            key,
        });
        Ok(order.finalize_csr(request.der()).await?)
    }
}

/// Finds out why an order is invalid. The errors of its challenges are more specific than the order's own.
async fn why_invalid(account: &Account, url: &str) -> Result<OrderError, OrderError> {
    // Fetch the order again, because an `Order` value caches the outdated status of its authorizations.
    let mut order = account.order(url.to_owned()).await?;
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let authorization = authorization?;
        let mut challenges = authorization.challenges.iter();
        if let Some(problem) = challenges.find_map(|challenge| challenge.error.as_ref()) {
            return Ok(OrderError::Validation {
                host: authorization.identifier().to_string(),
                why: describe(problem),
            });
        }
    }
    let unexplained = || {
        OrderError::Other(
            "the ACME server marked the order as invalid without giving a reason".to_owned(),
        )
    };
    let problem = order.state().error.clone();
    Ok(problem.map_or_else(unexplained, OrderError::Rejected))
}
