//! Decides which findings an alert target is told about, and when. What was seen and sent is a [`Ledger`], which the
//! leader replicates in the target's Secret, so that its successor neither repeats nor delays an alert.

pub mod message;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff_api::alert::Target;
use skiff_api::finding::{Cause, Finding, Reference};
use skiff_api::json::{map_at, text};
use skiff_api::{BadTime, Key, Kind, Millis, Object};
use skiff_engine::{Draft, Stamper, State, Write};

use crate::problem::warning;

/// The namespace of the targets' Secrets.
pub const NAMESPACE: &str = "kube-system";
/// The start of their names. Only cluster administrators may write Secrets whose name starts with `skiff-`.
const PREFIX: &str = "skiff-alert-";
/// Maximum number of subjects tracked for each cause, which bounds the ledger. Others wait for a free place.
const SUBJECTS_MAX: usize = 100;
/// How long a due alert may wait for others of the same cause, so that they share a message.
const GROUP_WAIT: Duration = Duration::from_secs(5);
/// How long a finding must be gone before its recovery is sent, unless the target's delay is shorter.
const RECOVERY_WAIT: Duration = Duration::from_secs(30);

/// The key of a target's Secret.
#[must_use]
pub fn key(name: &str) -> Key {
    Key::new(Kind::Secret, NAMESPACE, &format!("{PREFIX}{name}"))
}

/// A target as it is stored.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The Secret.
    pub secret: Object,
    /// The settings.
    pub target: Target,
    /// What the target was told.
    pub ledger: Ledger,
}

impl Stored {
    /// Parses a Secret; `None` if it holds no target.
    #[must_use]
    pub fn read(secret: &Object) -> Option<Self> {
        let value = secret.to_value();
        Some(Self {
            secret: secret.clone(),
            target: decode(&value, "/data/target")?,
            ledger: decode(&value, "/data/ledger").unwrap_or_default(),
        })
    }

    /// The write that replaces the ledger; `None` if it is unchanged.
    #[must_use]
    pub fn with_ledger(&self, ledger: &Ledger) -> Option<Write> {
        if self.ledger == *ledger {
            return None;
        }
        let mut draft = Draft::of(&self.secret);
        map_at(&mut draft.value, "data")?.insert("ledger".to_owned(), encode(ledger).into());
        draft.write()
    }
}

fn decode<T: DeserializeOwned>(secret: &Value, pointer: &str) -> Option<T> {
    serde_json::from_slice(&STANDARD.decode(text(secret, pointer)).ok()?).ok()
}

fn encode(value: &impl Serialize) -> String {
    STANDARD.encode(serde_json::to_vec(value).unwrap_or_default())
}

/// All targets, by name.
#[must_use]
pub fn targets(state: &State) -> Vec<Stored> {
    let first = key("");
    let secrets = state.list_after(&first, Some(NAMESPACE));
    let ours = secrets.take_while(|secret| secret.key().name.starts_with(PREFIX));
    ours.filter_map(Stored::read).collect()
}

/// A finding for each target whose latest delivery failed.
pub(crate) fn failing(state: &State) -> Vec<Finding> {
    let finding = |stored: Stored| {
        let (name, error) = (stored.target.name, stored.ledger.error?);
        let evidence = format!("The latest delivery failed: {error}");
        let remedy =
            format!("Repair the receiver or replace the target, then: skiff alert test {name}");
        let target = Reference { kind: "AlertTarget".to_owned(), namespace: String::new(), name };
        Some(warning(Cause::AlertTargetFailing, target, &evidence, remedy))
    };
    targets(state).into_iter().filter_map(finding).collect()
}

/// The write that stores a new target.
pub fn create(target: &Target, stamper: &mut Stamper) -> Write {
    Draft::new(Kind::Secret, NAMESPACE, &key(&target.name).name, stamper)
        .with("type", "skiff.io/alert-target".into())
        .with("data", json!({"target": encode(target)}))
        .create()
}

/// The findings that one target is waiting for or was told about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    entries: Vec<Entry>,
    /// Why the latest delivery failed, if it did.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    cause: Cause,
    subject: Reference,
    seen_millis: i64,
    /// How long the finding has been present. `None` in a ledger of version 0.2.0.
    present: Option<BadTime>,
    is_sent: bool,
    /// Whether its alert has been due. Its end is then reported even if the alert was never delivered.
    #[serde(default)]
    was_due: bool,
    /// Since when the finding has been gone.
    gone_millis: Option<i64>,
}

/// Whether a notification reports problems or their end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transition {
    /// The problems have lasted for the target's delay.
    Firing,
    /// The problems are over.
    Resolved,
}

/// One subject of a notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// What the alert is about.
    pub subject: Reference,
    /// When a leader first saw the finding.
    pub started: Millis,
    /// When the finding disappeared, if it has.
    pub ended: Option<Millis>,
    /// Whether the target was told that it began.
    pub was_sent: bool,
    /// The finding, unless it has disappeared.
    pub finding: Option<Finding>,
    /// The container's last log lines. The caller adds them, if the target asks for them.
    pub logs: Vec<String>,
}

/// One message to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// Whether the alerts begin or end.
    pub transition: Transition,
    /// The cause that the alerts share.
    pub cause: Cause,
    /// The alerts; never empty.
    pub alerts: Vec<Alert>,
}

type Current<'a> = BTreeMap<(Cause, &'a Reference), &'a Finding>;

impl Ledger {
    /// The number of alerts that were delivered and have not recovered.
    #[must_use]
    pub fn firing(&self) -> usize {
        self.entries.iter().filter(|entry| entry.is_sent).count()
    }

    /// Takes note of the current findings, and returns the notifications that are due. Each stays due until it is
    /// passed to [`Self::delivered`].
    pub fn advance(
        &mut self,
        findings: &[Finding],
        delay: Duration,
        now: Millis,
    ) -> Vec<Notification> {
        // A target that recovers would otherwise be told of its own failure.
        let is_alert =
            |finding: &&Finding| finding.is_problem() && finding.cause != Cause::AlertTargetFailing;
        let problems = findings.iter().filter(is_alert);
        let current: Current<'_> =
            problems.map(|problem| ((problem.cause, problem.subject()), problem)).collect();
        self.track(findings, &current, delay, now);
        let mut groups: BTreeMap<(Transition, Cause), Vec<(Millis, &Entry)>> = BTreeMap::new();
        for entry in &self.entries {
            let Some((transition, due)) = entry.next(delay) else {
                continue;
            };
            groups.entry((transition, entry.cause)).or_default().push((due, entry));
        }
        let due: Vec<Notification> = groups
            .into_iter()
            .filter_map(|((transition, cause), entries)| {
                let first = entries.iter().map(|(due, _)| *due).min()?;
                let awaits_more =
                    |(due, _): &(Millis, &Entry)| now < *due && *due <= first.after(GROUP_WAIT);
                if entries.iter().any(awaits_more) {
                    return None;
                }
                let ready = entries.iter().filter(|(due, _)| *due <= now);
                let alerts = ready.map(|(_, entry)| entry.alert(&current)).collect();
                Some(Notification { transition, cause, alerts })
            })
            .collect();
        for entry in &mut self.entries {
            entry.was_due |= due.iter().any(|notification| entry.is_in(notification));
        }
        due
    }

    fn track(&mut self, findings: &[Finding], current: &Current<'_>, delay: Duration, now: Millis) {
        // A machine that is down reports nothing, which does not mean that its other problems are over.
        let is_down = |finding: &&Finding| {
            matches!(
                finding.cause,
                Cause::QuorumAtRisk
                    | Cause::NodeUnreachable
                    | Cause::NodeNotReady
                    | Cause::AgentRestarting
            )
        };
        let down: BTreeSet<&Reference> =
            findings.iter().filter(is_down).map(Finding::subject).collect();
        self.entries.retain_mut(|entry| {
            // The previous leader's clock may have been ahead.
            entry.seen_millis = entry.seen_millis.min(now.0);
            let is_present = current.contains_key(&(entry.cause, &entry.subject));
            let is_unknown = down.contains(&entry.subject)
                && matches!(
                    entry.cause,
                    Cause::DiskFilling
                        | Cause::NetworkCheckFailed
                        | Cause::MemoryLow
                        | Cause::ClockSkew
                );
            let gone = entry.gone_millis.map_or(now.0, |gone| gone.min(now.0));
            entry.gone_millis = (!is_present && !is_unknown).then_some(gone);
            let present = entry.present.get_or_insert(BadTime::since(Millis(entry.seen_millis)));
            present.record(is_present, delay, now);
            is_present || entry.is_sent || entry.was_due || !present.sum(now).is_zero()
        });
        self.add_new(current, now);
    }

    fn add_new(&mut self, current: &Current<'_>, now: Millis) {
        let mut tracked: BTreeMap<Cause, BTreeSet<Reference>> = BTreeMap::new();
        for entry in &self.entries {
            tracked.entry(entry.cause).or_default().insert(entry.subject.clone());
        }
        for &(cause, subject) in current.keys() {
            let subjects = tracked.entry(cause).or_default();
            if subjects.len() < SUBJECTS_MAX && subjects.insert(subject.clone()) {
                self.entries.push(Entry {
                    cause,
                    subject: subject.clone(),
                    seen_millis: now.0,
                    present: Some(BadTime::since(now)),
                    is_sent: false,
                    was_due: false,
                    gone_millis: None,
                });
            }
        }
    }

    /// Records that the target has accepted a notification.
    pub fn delivered(&mut self, notification: &Notification) {
        self.entries.retain_mut(|entry| {
            let is_named = entry.is_in(notification);
            entry.is_sent |= is_named;
            !is_named || notification.transition == Transition::Firing
        });
    }
}

impl Entry {
    /// The next message about this finding, and when it is due if nothing changes.
    fn next(&self, delay: Duration) -> Option<(Transition, Millis)> {
        match self.gone_millis {
            Some(gone) if self.is_sent || self.was_due => {
                Some((Transition::Resolved, Millis(gone).after(delay.min(RECOVERY_WAIT))))
            }
            None if !self.is_sent => Some((Transition::Firing, self.present?.reaches(delay)?)),
            Some(_) | None => None,
        }
    }

    fn is_in(&self, notification: &Notification) -> bool {
        let mut alerts = notification.alerts.iter();
        self.cause == notification.cause && alerts.any(|alert| alert.subject == self.subject)
    }

    fn alert(&self, current: &Current<'_>) -> Alert {
        let finding = current.get(&(self.cause, &self.subject));
        Alert {
            subject: self.subject.clone(),
            started: Millis(self.seen_millis),
            ended: self.gone_millis.map(Millis),
            was_sent: self.is_sent,
            finding: finding.map(|finding| (*finding).clone()),
            logs: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use skiff_api::alert::Format;

    use super::*;

    fn problem(name: &str, evidence: &str) -> Finding {
        warning(Cause::CrashLoop, Reference::server(name), evidence, String::new())
    }

    fn slack_text(notification: &Notification) -> String {
        let target = Target {
            name: String::new(),
            url: String::new(),
            format: Format::Slack,
            delay_seconds: 1,
            logs: true,
            ca: None,
        };
        let body: Value = serde_json::from_str(&message::of(&target, notification).body).unwrap();
        text(&body, "/text").to_owned()
    }

    #[test]
    fn a_fault_whose_alert_was_never_delivered_is_reported_when_it_ends() {
        let mut ledger = Ledger::default();
        ledger.advance(&[problem("a", "")], Duration::ZERO, Millis(0));
        let mut ledger: Ledger = serde_json::from_value(json!(ledger)).unwrap();
        let due = ledger.advance(&[], Duration::ZERO, Millis(9000)).remove(0);
        assert_eq!(due.transition, Transition::Resolved);
        assert!(slack_text(&due).contains("could not be delivered"));
        ledger.delivered(&due);
        assert_eq!(ledger, Ledger::default());
    }

    #[test]
    fn a_fault_that_comes_and_goes_is_sent_once_and_a_single_short_one_never() {
        let messages = |is_down: fn(i64) -> bool| {
            let mut ledger = Ledger::default();
            let mut sent = Vec::new();
            for second in 0..600 {
                let findings: Vec<_> =
                    is_down(second).then(|| problem("a", "")).into_iter().collect();
                for due in ledger.advance(&findings, Duration::from_secs(60), Millis(second * 1000))
                {
                    ledger.delivered(&due);
                    sent.push((due.transition, second));
                }
            }
            assert_eq!(ledger, Ledger::default());
            sent
        };
        let flapping = messages(|second| second < 220 && second % 55 < 40);
        assert_eq!(flapping, [(Transition::Firing, 79), (Transition::Resolved, 235)]);
        assert_eq!(messages(|second| second < 59), []);
    }

    #[test]
    fn a_slack_message_has_fewer_than_2000_characters_after_escaping() {
        for piece in ["a", "&", " @", "\u{1f600}"] {
            let finding = |number: u8| problem(&number.to_string(), &piece.repeat(600));
            let findings: Vec<_> = (0..100).map(finding).collect();
            let mut due = Ledger::default().advance(&findings, Duration::ZERO, Millis(0));
            due[0].alerts[0].logs = vec![piece.repeat(200); 10];
            let sent = slack_text(&due[0]);
            assert!(sent.encode_utf16().count() < 2000, "{sent}");
            assert!(sent.ends_with("more; see: skiff status"), "{sent}");
        }
    }
}
