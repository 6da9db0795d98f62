//! The leader's alert loop. While a target exists, it scans for findings and hands them to one task for each target,
//! so that a slow webhook delays nothing else. Without a target it only waits for one to be added.
//!
//! A notification is recorded after its delivery. A leader that dies between the two causes a duplicate, never a loss.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::alert::{Format, Target};
use skiff_api::finding::{Cause, Finding};
use skiff_api::{Key, Kind, Uid};
use skiff_diagnosis::alerts::{self, Ledger, Notification, Stored};
use skiff_diagnosis::{alerts::message, observe::Run, status};
use skiff_engine::{State, Viewer};
use skiff_store::watch::{Interest, WatchHub};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Scanner;
use super::observe::Cache;
use super::webhook::{self, DeliveryError};
use crate::nodes::volumes::update;
use crate::util::{now, ticker, while_leading};

/// The shortest and the longest pause between scans. In between, scans take a twentieth of the time.
const SCAN_PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(10));
/// The first and the longest delay after a failed delivery. It doubles with each failure.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// Maximum number of alerts in one notification that get log lines.
const LOGS_MAX: usize = 3;
/// The number of log lines of a container.
const LOG_LINES: usize = 10;
/// Timeout for reading them. The alert is then sent without.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

type Findings = Arc<[Finding]>;

/// Runs the loop whenever this server is the leader, until `stop` is cancelled.
pub(crate) async fn run(scanner: Scanner, hub: WatchHub, stop: CancellationToken) {
    while_leading(scanner.cluster.store(), &stop, || lead(&scanner, &hub)).await;
}

async fn lead(scanner: &Scanner, hub: &WatchHub) {
    loop {
        let state = scanner.cluster.store().state();
        if !alerts::targets(&state).is_empty() {
            serve_targets(scanner).await;
            continue;
        }
        let secrets = Interest::Namespace(Kind::Secret, alerts::NAMESPACE.into());
        let changes = hub.watch(secrets, state.revision());
        drop(state);
        let has_changed = match changes {
            Ok(mut changes) => changes.next().await.is_some(),
            Err(_) => false,
        };
        if !has_changed {
            sleep(SCAN_PAUSE.0).await;
        }
    }
}

/// Scans and keeps the targets' tasks running, until no target is left.
async fn serve_targets(scanner: &Scanner) {
    let store = scanner.cluster.store();
    let scans = watch::Sender::new(Findings::default());
    let mut tasks: BTreeMap<Uid, (Target, AbortOnDropHandle<()>)> = BTreeMap::new();
    let cache = Cache::default();
    let mut term = store.term();
    loop {
        // Another leader may have sent alerts in between, so the ledgers in memory are outdated.
        if std::mem::replace(&mut term, store.term()) != term {
            tasks.clear();
        }
        let targets = alerts::targets(&store.state());
        if targets.is_empty() {
            return;
        }
        let needs_findings = targets.iter().any(|stored| stored.target.format != Format::Heartbeat);
        let mut old = std::mem::take(&mut tasks);
        for stored in targets {
            let uid = stored.secret.meta().uid.clone();
            let kept = old
                .remove(&uid)
                .filter(|(target, task)| *target == stored.target && !task.is_finished());
            tasks.insert(
                uid,
                kept.unwrap_or_else(|| Delivery::start(scanner, stored, scans.subscribe())),
            );
        }
        drop(old);
        let mut took = Duration::ZERO;
        if needs_findings {
            let begun = Instant::now();
            let inquirer = scanner.inquirer(Viewer::admin(store.state()), cache.clone());
            let scan = move || (status::survey(inquirer.context(), None), inquirer.waited());
            match tokio::task::spawn_blocking(scan).await {
                Ok((status, waited)) => {
                    let sent = status.findings.into_iter().filter(status::Entry::is_alert);
                    scans.send_replace(sent.map(|entry| entry.finding).collect());
                    took = begun.elapsed().saturating_sub(waited);
                }
                Err(error) => tracing::error!(%error, "cannot scan for findings"),
            }
        }
        sleep((20 * took).clamp(SCAN_PAUSE.0, SCAN_PAUSE.1)).await;
    }
}

/// The task of one target.
struct Delivery {
    scanner: Scanner,
    secret: (Key, Uid),
    target: Target,
    /// Ahead of the stored ledger while writes fail, as on a full disk, so that nothing is sent twice then.
    ledger: Ledger,
    /// Whether the ledger's error is newer than the stored one, which `skiff alert test` also writes.
    has_new_outcome: bool,
    /// The end of the pause that the target has asked for.
    paused_until: Instant,
}

impl Delivery {
    fn start(
        scanner: &Scanner,
        stored: Stored,
        scans: watch::Receiver<Findings>,
    ) -> (Target, AbortOnDropHandle<()>) {
        let delivery = Self {
            scanner: scanner.clone(),
            secret: (stored.secret.key().clone(), stored.secret.meta().uid.clone()),
            target: stored.target.clone(),
            ledger: stored.ledger,
            has_new_outcome: false,
            paused_until: Instant::now(),
        };
        let task = match delivery.target.format {
            Format::Heartbeat => tokio::spawn(delivery.send_heartbeats()),
            Format::Json | Format::Slack | Format::Ntfy => {
                tokio::spawn(delivery.send_alerts(scans))
            }
        };
        (stored.target, AbortOnDropHandle::new(task))
    }

    fn delay(&self) -> Duration {
        Duration::from_secs(self.target.delay_seconds.max(1).into())
    }

    /// Whether a quorum confirms this leader, and the target still exists.
    async fn may_send(&self) -> bool {
        let store = self.scanner.cluster.store();
        let exists = store.read().await.is_ok_and(|state| self.stored(&state).is_some());
        exists && store.is_leader()
    }

    fn stored(&self, state: &State) -> Option<Stored> {
        let (key, uid) = &self.secret;
        Stored::read(state.get(key).filter(|secret| secret.meta().uid == *uid)?)
    }

    async fn send_heartbeats(mut self) {
        let mut ticker = ticker(self.delay());
        loop {
            ticker.tick().await;
            if self.paused_until <= Instant::now() && self.may_send().await {
                let sent = webhook::send(&self.target, message::test(&self.target)).await;
                self.note_outcome(sent.err());
                self.save().await;
            }
        }
    }

    async fn send_alerts(mut self, mut scans: watch::Receiver<Findings>) {
        let (mut retry, mut not_before) = (RETRY.0, Instant::now());
        while scans.changed().await.is_ok() {
            let findings = Arc::clone(&scans.borrow_and_update());
            let delay = self.delay();
            let due = self.ledger.advance(&findings, delay, now());
            if !due.is_empty() && not_before.max(self.paused_until) <= Instant::now() {
                let failure = self.deliver(due).await;
                (not_before, retry) = match failure {
                    Some(_) => (Instant::now() + retry, RETRY.1.min(2 * retry)),
                    None => (not_before, RETRY.0),
                };
                self.note_outcome(failure);
            }
            self.save().await;
        }
    }

    /// Sends notifications in order, and returns the last failure.
    async fn deliver(&mut self, due: Vec<Notification>) -> Option<DeliveryError> {
        let mut failure = None;
        for mut notification in due {
            if self.target.logs {
                self.add_logs(&mut notification).await;
            }
            if !self.may_send().await {
                break;
            }
            match webhook::send(&self.target, message::of(&self.target, &notification)).await {
                Ok(()) => {
                    self.ledger.delivered(&notification);
                    self.save().await;
                }
                // The target may accept the other notifications.
                Err(error @ DeliveryError::Refused { pause: None, .. }) => failure = Some(error),
                Err(error) => return Some(error),
            }
        }
        failure
    }

    fn note_outcome(&mut self, failure: Option<DeliveryError>) {
        if let Some(pause) = failure.as_ref().and_then(DeliveryError::pause) {
            self.paused_until = Instant::now() + pause;
        }
        let error = failure.map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != self.ledger.error) {
            tracing::warn!(
                name = self.target.name,
                error,
                "cannot deliver to an alert target; will retry"
            );
        }
        self.ledger.error = error;
        self.has_new_outcome = true;
    }

    /// Replicates the ledger if it has changed. The next scan is the retry.
    async fn save(&mut self) {
        let write = |state: &State| {
            let (stored, mut ledger) = (self.stored(state)?, self.ledger.clone());
            if !self.has_new_outcome {
                ledger.error.clone_from(&stored.ledger.error);
            }
            stored.with_ledger(&ledger)
        };
        match update(self.scanner.cluster.store(), write).await {
            Ok(()) => self.has_new_outcome = false,
            Err(error) => {
                let name = &self.target.name;
                tracing::debug!(name, %error, "cannot store what an alert target was sent");
            }
        }
    }

    async fn add_logs(&self, notification: &mut Notification) {
        if !matches!(notification.cause, Cause::CrashLoop | Cause::OutOfMemory) {
            return;
        }
        for alert in notification.alerts.iter_mut().take(LOGS_MAX) {
            let Some(finding) = &alert.finding else {
                continue;
            };
            let lines = timeout(LOG_TIMEOUT, self.read_log(finding)).await;
            alert.logs = lines.ok().flatten().unwrap_or_default();
        }
    }

    async fn read_log(&self, finding: &Finding) -> Option<Vec<String>> {
        let (namespace, name) = (&finding.object.namespace, &finding.object.name);
        let key = Key::new(Kind::Pod, namespace, name);
        let pod = self.scanner.cluster.store().state().get(&key).cloned()?;
        let text = self.scanner.log(&pod, finding.container.as_ref()?, Run::Previous).await?;
        let skipped = text.lines().count().saturating_sub(LOG_LINES);
        Some(text.lines().skip(skipped).map(str::to_owned).collect())
    }
}
