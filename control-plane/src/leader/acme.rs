//! Obtains certificates for Ingresses from an ACME server (RFC 8555), using `instant-acme`. The engine's `certificates`
//! function lists the missing ones, and the leader orders them one at a time.
//!
//! Gateways only serve the challenge responses, which they get from the leader. The account key never leaves the
//! servers.

mod account;
mod certificate;
mod failure;
mod order;
mod reach;
mod renewal;
mod schedule;
mod settings;
mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skiff_api::{Key, Uid};
use skiff_engine::controllers::{
    IssuedCertificate, NeededCertificate, StoredCertificate, certificate, certificates,
};
use skiff_engine::object::event::{self, Note, Severity};
use skiff_engine::policy::release;
use skiff_engine::{Outcome, Stamper, State, Write};
use skiff_store::Store;

use self::certificate::Certificate;
use self::failure::OrderError;
use self::order::{Finalized, Request};
use self::reach::Reach;
use self::renewal::RenewalChecks;
use self::settings::{Revision, Settings};
use crate::nodes::network::gateways::Gateways;
use crate::util::{now, stamper, ticker};

/// Interval between passes of the certificate controller, and so the longest delay before it notices that an Ingress
/// needs a certificate.
const INTERVAL: Duration = Duration::from_secs(2);

/// How often the names of a missing certificate are checked while its order waits.
const RECHECK: Duration = Duration::from_secs(15);

/// The inputs of an attempt to order a certificate. If any of them changes after a failure, the order is retried
/// without waiting for the backoff.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AttemptInputs {
    ingress: Uid,
    generation: i64,
    settings: Revision,
    has_gateway: bool,
    /// The last release of the Ingress's project, so that a deployment tries again.
    release: Option<u32>,
}

/// Backoff state of a failed order.
struct FailedAttempt {
    inputs: AttemptInputs,
    consecutive_failures: u32,
    next: Instant,
    finalized: Option<Finalized>,
    /// The best that is known of its names, and when they are checked again. A renewal has none.
    reach: Option<(Reach, Instant)>,
}

/// Identifies an order by its Secret, hosts and Ingress.
type OrderKey = (Key, BTreeSet<String>, Key);

fn order_key(lacking: &NeededCertificate) -> OrderKey {
    let ingress = lacking.ingress.key().clone();
    (lacking.secret.clone(), lacking.hosts.clone(), ingress)
}

/// State of the certificate controller, kept in the leader's memory between passes.
struct Controller {
    store: Store,
    gateways: Gateways,
    failed: BTreeMap<OrderKey, FailedAttempt>,
    checks: RenewalChecks,
}

/// Runs the certificate controller until the future is dropped.
pub(crate) async fn run(store: Store, gateways: Gateways) {
    let mut controller =
        Controller { store, gateways, failed: BTreeMap::new(), checks: RenewalChecks::default() };
    let mut ticker = ticker(INTERVAL);
    loop {
        ticker.tick().await;
        controller.pass().await;
    }
}

impl Controller {
    async fn pass(&mut self) {
        let state = self.store.state();
        let directory = settings::directory(&state);
        let found = certificates(&state, directory.as_deref(), now());
        // Before ordering, record the issuing ACME server on certificate Secrets that lack it. The value comes from
        // the saved ACME account, which an order may replace.
        for stored in &found.current {
            if stored.directory.is_none()
                && let Some(issuer) = account::directory(&state).or_else(|| directory.clone())
            {
                mark_issuer(&self.store, stored, &issuer).await;
            }
        }
        let orders: BTreeSet<OrderKey> = found.lacking.iter().map(order_key).collect();
        self.failed.retain(|order, _| orders.contains(order));
        self.checks.prune(&self.store, &found.current);
        Box::pin(self.checks.check_one(&self.store, &found.current)).await;
        for lacking in &found.lacking {
            Box::pin(self.attempt(lacking)).await;
        }
    }

    /// Orders a certificate, unless the order is still backing off after a failure.
    async fn attempt(&mut self, lacking: &NeededCertificate) {
        let state = self.store.state();
        let inputs = AttemptInputs {
            ingress: lacking.ingress.meta().uid.clone(),
            generation: lacking.ingress.meta().generation,
            settings: settings::revision(&state),
            has_gateway: !self.gateways.known(&state, Instant::now()).is_empty(),
            release: release::last_number(&state, &lacking.ingress),
        };
        let key = order_key(lacking);
        let last = self.failed.get(&key).filter(|last| last.inputs == inputs);
        let earlier = last.map_or(0, |last| last.consecutive_failures);
        let is_waiting = last.is_some_and(|last| Instant::now() < last.next);
        let is_overdue = last.is_some() && !is_waiting;
        let known = last.and_then(|last| last.reach.clone());
        if is_waiting && known.as_ref().is_none_or(|(_, due)| Instant::now() < *due) {
            return;
        }
        let found = self.reach(lacking, &state).await;
        let best = known.map(|(reach, _)| reach);
        let reach = best.clone().max(found.clone());
        let reach = reach.map(|reach| (reach, Instant::now() + RECHECK));
        if let Some(last) = self.failed.get_mut(&key)
            && is_waiting
            && found <= best
        {
            last.reach = reach;
            return;
        }
        let mut finalized = self.failed.remove(&key).and_then(|last| last.finalized);
        // The leader's DNS may differ from the public one, so an obstacle only delays the order.
        let obtained = match found.as_ref().and_then(Reach::obstacle).filter(|_| !is_overdue) {
            Some(why) => Err(OrderError::NotHere(why)),
            None => self.obtain(lacking, &inputs, &mut finalized).await,
        };
        let Err(why) = obtained else {
            return;
        };
        let in_use = lacking.stored.as_ref().and_then(Certificate::of);
        let remaining =
            in_use.map_or(Duration::ZERO, |certificate| certificate.not_after.since(now()));
        let pause = schedule::pause(earlier, &why, remaining);
        let message = failure_message(lacking, &why, pause);
        record_event(&self.store, lacking, &message, Severity::Warning).await;
        let failed = FailedAttempt {
            inputs,
            consecutive_failures: earlier.saturating_add(1),
            next: Instant::now() + pause,
            finalized,
            reach,
        };
        self.failed.insert(key, failed);
    }

    /// Where the names of a first certificate lead.
    async fn reach(&self, lacking: &NeededCertificate, state: &State) -> Option<Reach> {
        if lacking.refused.is_some() || lacking.is_renewal() {
            return None;
        }
        let settings = Settings::read(state).ok()?;
        Some(reach::check(lacking, &settings, &self.gateways).await)
    }

    /// Obtains a certificate and stores it in its Secret.
    async fn obtain(
        &mut self,
        lacking: &NeededCertificate,
        inputs: &AttemptInputs,
        finalized: &mut Option<Finalized>,
    ) -> Result<(), OrderError> {
        if let Some(why) = &lacking.refused {
            return Err(OrderError::Refused(why.clone()));
        }
        let settings = Settings::read(&self.store.state())?;
        if !inputs.has_gateway {
            return Err(OrderError::NoGateway);
        }
        finalized.take_if(|earlier| earlier.directory != settings.directory);
        let replaced = lacking.replaced(&settings.directory);
        let request = Request {
            store: &self.store,
            gateways: &self.gateways,
            settings: &settings,
            hosts: &lacking.hosts,
            replaces: replaced.and_then(Certificate::of).and_then(|certificate| certificate.id),
        };
        let chain = order::order(request, finalized).await?;
        let key = finalized.as_ref().map(|finalized| &finalized.key);
        let pair = Certificate::parse(chain.as_bytes()).zip(key);
        let Some((new, key)) = pair.filter(|(new, key)| new.public_key == key.public_key_raw())
        else {
            *finalized = None;
            let why = "the ACME server's response is not a certificate for the requested key";
            return Err(OrderError::Other(why.to_owned()));
        };
        let issued = IssuedCertificate {
            chain: STANDARD.encode(chain),
            key: STANDARD.encode(key.serialize_pem()),
            directory: settings.directory,
            renew_at: schedule::default_renewal(&new, now()),
        };
        let put =
            |state: &State, stamper: &mut Stamper| certificate(state, lacking, &issued, stamper);
        if !write(&self.store, put).await {
            return Err(OrderError::NotStored);
        }
        self.checks.issued(&lacking.secret, &new);
        let hosts: Vec<&str> = lacking.hosts.iter().map(String::as_str).collect();
        let (hosts, secret, renew_at) = (hosts.join(", "), &lacking.secret.name, issued.renew_at);
        let message =
            format!("Secret {secret} has a certificate for {hosts}, to be renewed on {renew_at}");
        record_event(&self.store, lacking, &message, Severity::Normal).await;
        Ok(())
    }
}

/// Records the ACME directory on a Secret written by an older version, so that a later change of ACME server is
/// detected.
async fn mark_issuer(store: &Store, stored: &StoredCertificate, directory: &str) {
    if !write(store, |_, _| stored.with_directory(directory)).await {
        tracing::debug!(secret = %stored.secret.key(), "cannot record the certificate's issuer; will retry");
    }
}

fn failure_message(lacking: &NeededCertificate, why: &OrderError, pause: Duration) -> String {
    let secret = &lacking.secret.name;
    if matches!(why, OrderError::NotHere(_)) {
        return format!("no certificate for Secret {secret}: {why}");
    }
    let minutes = pause.as_secs().div_ceil(60);
    let meanwhile =
        if lacking.stored.is_some() { "; the current certificate stays in use" } else { "" };
    format!(
        "no certificate for Secret {secret}: {why}; next attempt in {minutes} minutes{meanwhile}"
    )
}

async fn record_event(
    store: &Store,
    lacking: &NeededCertificate,
    message: &str,
    severity: Severity,
) {
    let note = Note {
        about: &lacking.ingress,
        severity,
        reason: match severity {
            Severity::Normal => "CertificateIssued",
            Severity::Warning => "CertificateFailed",
        },
        message,
        source: "certificate-controller",
    };
    let record = |state: &State, stamper: &mut Stamper| Some(event::record(state, &note, stamper));
    if !write(store, record).await {
        tracing::warn!(message, "cannot record a certificate event");
    }
}

/// Builds a write from the current state and proposes it, retrying on conflict. Returns whether it was applied.
async fn write(store: &Store, make: impl Fn(&State, &mut Stamper) -> Option<Write>) -> bool {
    /// Maximum number of attempts. The Secrets and Events written here rarely have concurrent writers.
    const ATTEMPTS: usize = 5;
    for _ in 0..ATTEMPTS {
        let Some(write) = make(&store.state(), &mut stamper()) else {
            return false;
        };
        match store.propose(vec![write]).await.as_deref() {
            Ok([Outcome::Done(_)]) => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
    false
}
