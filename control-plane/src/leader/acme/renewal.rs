//! ACME Renewal Information (ARI, RFC 9773): asks the ACME server when each certificate should be renewed and records
//! the time on its Secret. A certificate that the CA is about to revoke is thereby renewed early.

use std::collections::BTreeMap;
use std::time::Duration;

use instant_acme::Error;
use skiff_api::{Key, Millis};
use skiff_engine::controllers::StoredCertificate;
use skiff_store::Store;
use tokio::time::Instant;

use super::certificate::Certificate;
use super::failure::OrderError;
use super::schedule::{self, CHECK_AFTER_FAILURE, DAY};
use super::settings::{self, Revision, Settings};
use super::transport::builder;

/// Time of the next renewal information request for each Secret. A new leader checks all Secrets.
#[derive(Default)]
pub(super) struct RenewalChecks {
    next: BTreeMap<Key, Instant>,
    settings: Revision,
}

impl RenewalChecks {
    /// Schedules the first check of a newly issued certificate.
    pub(super) fn issued(&mut self, secret: &Key, certificate: &Certificate) {
        let first = Instant::now() + schedule::first_check(certificate);
        self.next.insert(secret.clone(), first);
    }

    /// Drops the entries of Secrets that were deleted or are due for renewal. Drops all entries if the settings
    /// changed.
    pub(super) fn prune(&mut self, store: &Store, current: &[StoredCertificate]) {
        let settings = settings::revision(&store.state());
        let mut before = std::mem::take(&mut self.next);
        if std::mem::replace(&mut self.settings, settings) == settings {
            let kept = |stored: &StoredCertificate| before.remove_entry(stored.secret.key());
            self.next = current.iter().filter_map(kept).collect();
        }
    }

    /// Checks at most one certificate that is due for a check, so that orders are not delayed for long.
    pub(super) async fn check_one(&mut self, store: &Store, current: &[StoredCertificate]) {
        let is_due = |stored: &&StoredCertificate| {
            let next = self.next.get(stored.secret.key());
            stored.directory.is_some() && next.is_none_or(|next| *next <= Instant::now())
        };
        let Some(stored) = current.iter().find(is_due) else {
            return;
        };
        let secret = stored.secret.key();
        let delay = check(store, stored).await.unwrap_or_else(|why| {
            tracing::warn!(%secret, %why, "cannot get renewal information for a certificate");
            CHECK_AFTER_FAILURE
        });
        self.next.insert(secret.clone(), Instant::now() + delay);
    }
}

/// Fetches and records the suggested renewal time. Returns the delay until the next check.
async fn check(store: &Store, stored: &StoredCertificate) -> Result<Duration, OrderError> {
    let settings = Settings::read(&store.state())?;
    let certificate = Certificate::of(stored);
    let Some((Some(id), certificate)) =
        certificate.map(|certificate| (certificate.id.clone(), certificate))
    else {
        return Ok(DAY);
    };
    // A renewal information request is unsigned, but `instant-acme` needs an account to send it. Use a throwaway key.
    let (_, key) = instant_acme::Key::generate_pkcs8()?;
    let anonymous = builder(&settings)?.from_parts(String::new(), key, settings.directory.clone());
    let (info, retry_after) = match anonymous.await?.renewal_info(&id).await {
        Err(Error::Unsupported(_)) => return Ok(DAY),
        answer => answer?,
    };
    let window = [info.suggested_window.start, info.suggested_window.end];
    let [start, end] = window.map(|at| Millis(at.unix_timestamp().saturating_mul(1000)));
    let renew_at = schedule::suggested_renewal(&certificate, (start, end));
    let renew_at = renew_at
        .ok_or_else(|| OrderError::Other("the suggested renewal window is empty".to_owned()))?;
    if let Some(write) = stored.with_renewal(renew_at) {
        let (secret, explanation) = (stored.secret.key(), info.explanation_url);
        tracing::info!(%secret, %renew_at, explanation, "the ACME server suggests a renewal time");
        if !super::write(store, |_, _| Some(write.clone())).await {
            return Err(OrderError::NotStored);
        }
    }
    Ok(schedule::next_check(retry_after))
}
