//! Derives findings from the state and the leader's observations. `skiff status` and alerts show these findings, and
//! diagnose nothing themselves.
//!
//! A scan reads the summary of every pod, but parses only a few suspects of each workload. Evidence never quotes a
//! container's output, because logs may hold secrets.

mod addresses;
pub mod alerts;
mod backups;
mod certificates;
mod extensions;
mod machines;
pub mod message;
mod pods;
mod replication;
mod services;
mod storage;
mod workloads;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::finding::{Cause, Disks, Finding, Reference, Severity};
use skiff_api::{Key, Kind, Millis, Object};

use crate::State;
use crate::controllers::network::addresses::Problems;
use crate::kinds::age;

pub use certificates::certificate_secrets;

/// Maximum length of a finding's evidence, in characters. Nodes and users supply parts of it.
const EVIDENCE_MAX: usize = 600;

/// What the leader knows beyond the replicated state.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// The voting servers by name, and whether each responds to the leader.
    pub voters: BTreeMap<String, bool>,
    /// The servers' file systems, by server name.
    pub server_disks: BTreeMap<String, Disks>,
    /// The nodes' file systems, by node name. Older agents report none.
    pub node_disks: BTreeMap<Arc<str>, Disks>,
    /// The validity of the certificate in each of the [`certificate_secrets`].
    pub certificates: BTreeMap<Key, Validity>,
    /// When the cluster's CA expires.
    pub ca_expires: Option<Millis>,
    /// The result of the address controller's latest pass.
    pub address_problems: Problems,
}

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start.
    pub not_before: Millis,
    /// The end.
    pub not_after: Millis,
}

/// All findings, the worst first. No two have the same cause and subject.
#[must_use]
pub fn derive(state: &State, observed: &Observations, now: Millis) -> Vec<Finding> {
    let pods = pods::scan(state, now);
    let mut all = machines::find(state, observed, now);
    all.extend(workloads::find(state, &pods.unready, now));
    let unserved = services::find(state, &pods.unready);
    all.extend(addresses::find(
        state,
        &observed.address_problems,
        &unserved,
        now,
    ));
    all.extend(unserved);
    all.extend(replication::find(state));
    all.extend(extensions::find(state));
    all.extend(storage::find(state, now));
    all.extend(backups::find(state, now));
    all.extend(certificates::find(state, observed, now));
    all.extend(alerts::failing(state));
    all.extend(pods.findings);
    all.sort_by(|a, b| (a.severity, a.cause, a.subject()).cmp(&(b.severity, b.cause, b.subject())));
    all
}

/// A warning about an object.
fn warning(cause: Cause, object: Reference, evidence: &str, remedy: String) -> Finding {
    Finding {
        cause,
        severity: Severity::Warning,
        object,
        workload: None,
        container: None,
        evidence: one_line(evidence, EVIDENCE_MAX),
        since: None,
        remedy,
    }
}

/// Shortens untrusted text, and replaces its line breaks and other control characters.
pub(crate) fn one_line(text: &str, characters_max: usize) -> String {
    let is_break = |one: char| one.is_control() || matches!(one, '\u{2028}' | '\u{2029}');
    let mut rest = text.trim_end().chars();
    let kept = rest.by_ref().take(characters_max);
    let mut line: String = kept
        .map(|one| if is_break(one) { ' ' } else { one })
        .collect();
    if rest.next().is_some() {
        line.push('…');
    }
    line
}

/// The workload that a user manages: a pod's Deployment instead of its ReplicaSet, a Job's CronJob.
fn workload_of(state: &State, object: &Object) -> Option<Reference> {
    let namespace = &object.key().namespace;
    let owner = object.meta().controller()?;
    let intermediate = owner
        .served_kind()
        .filter(|kind| matches!(*kind, Kind::ReplicaSet | Kind::Job))
        .and_then(|kind| state.get(&Key::new(kind, namespace, &owner.name)));
    let top = intermediate.and_then(|found| found.meta().controller());
    let top = top.unwrap_or(owner);
    // Admission does not restrict the names in an owner reference.
    Some(Reference {
        kind: one_line(&top.kind, 63),
        namespace: namespace.to_string(),
        name: one_line(&top.name, 253),
    })
}

/// A command line that applies `verb` to an object, such as `skiff describe pod/web -n shop`.
pub(crate) fn command(verb: &str, key: &Key) -> String {
    let (kind, name) = (key.kind.info().singular, &key.name);
    match &*key.namespace {
        "" => format!("skiff {verb} {kind}/{name}"),
        namespace => format!("skiff {verb} {kind}/{name} -n {namespace}"),
    }
}

/// Formats a duration as kubectl formats ages.
pub(crate) fn human(duration: Duration) -> String {
    age::human(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

/// Formats a size with one decimal, such as `1.5 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    let (unit, name) = match bytes {
        0..0x10_0000 => (1 << 10, "KiB"),
        0x10_0000..0x4000_0000 => (1 << 20, "MiB"),
        _ => (1 << 30, "GiB"),
    };
    let tenths = u128::from(bytes) * 10 / unit;
    format!("{}.{} {name}", tenths / 10, tenths % 10)
}

/// `part` as a percentage of `whole`, rounded down; zero if `whole` is zero.
fn percent(part: u64, whole: u64) -> u128 {
    let hundredfold = u128::from(part) * 100;
    hundredfold.checked_div(whole.into()).unwrap_or(0)
}

#[cfg(test)]
mod tests;

/// The findings that can be about one kind of object. For the common kinds, this does not read all pods.
pub(crate) fn for_kind(
    kind: &str,
    state: &State,
    observed: &Observations,
    now: Millis,
) -> Vec<Finding> {
    match kind {
        "Node" | "Server" => machines::find(state, observed, now),
        "PersistentVolumeClaim" => [replication::find(state), storage::find(state, now)].concat(),
        _ => derive(state, observed, now),
    }
}
