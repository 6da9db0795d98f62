//! The counters that a server keeps about its own work, which `/metrics` exports. They belong to the process and start
//! at zero. Recording takes one short lock, and the number of series is limited.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use prometheus_client::metrics::histogram::Histogram;
use skiff_api::Millis;

use crate::util::{lock, now};

/// Maximum number of request classes, each of about 500 bytes. Custom kinds could otherwise add any number.
const CLASSES_MAX: usize = 1024;
/// Upper bounds of the duration histograms. Kubernetes' latency objectives use 1, 5 and 30 seconds.
const BUCKETS_SECONDS: [f64; 12] =
    [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0];

static REQUESTS: Mutex<Requests> = Mutex::new(Requests(BTreeMap::new()));
static CONTROLLERS: Mutex<BTreeMap<&str, ControllerCounts>> = Mutex::new(BTreeMap::new());
static BACKUPS: Mutex<BackupCounts> =
    Mutex::new(BackupCounts { cluster_finished_at: None, volumes_succeeded: 0, volumes_failed: 0 });

/// The labels under which an API request is counted. None of them is text that the client chose freely.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestClass {
    pub(crate) resource: &'static str,
    pub(crate) verb: &'static str,
    pub(crate) subresource: &'static str,
    pub(crate) scope: &'static str,
    pub(crate) group: &'static str,
    pub(crate) version: String,
}

/// The requests of one class.
#[derive(Clone, Debug)]
pub(crate) struct RequestCounts {
    /// The number of responses, by status code.
    pub(crate) codes: BTreeMap<u16, u64>,
    /// The time until the response headers were ready.
    pub(crate) seconds: Histogram,
}

/// The work of one controller.
#[derive(Clone, Debug)]
pub(crate) struct ControllerCounts {
    /// The number of objects reconciled.
    pub(crate) reconciled: u64,
    /// The duration of passes, including the commit of their writes.
    pub(crate) seconds: Histogram,
}

/// The backups that this server has taken.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BackupCounts {
    /// When a control plane backup was last sent to its end.
    pub(crate) cluster_finished_at: Option<Millis>,
    pub(crate) volumes_succeeded: u64,
    pub(crate) volumes_failed: u64,
}

#[derive(Default)]
struct Requests(BTreeMap<RequestClass, RequestCounts>);

impl Requests {
    fn record(&mut self, mut class: RequestClass, code: u16, took: Duration) {
        if self.0.len() >= CLASSES_MAX && !self.0.contains_key(&class) {
            class = RequestClass { verb: class.verb, resource: "other", ..RequestClass::default() };
        }
        let counts = self.0.entry(class).or_insert_with(|| RequestCounts {
            codes: BTreeMap::new(),
            seconds: Histogram::new(BUCKETS_SECONDS),
        });
        *counts.codes.entry(code).or_default() += 1;
        counts.seconds.observe(took.as_secs_f64());
    }
}

/// Counts a response of the Kubernetes API.
pub(crate) fn record_request(class: RequestClass, code: u16, took: Duration) {
    lock(&REQUESTS).record(class, code, took);
}

/// Counts a controller's pass over `objects` objects.
pub(crate) fn record_pass(controller: &'static str, objects: usize, took: Duration) {
    let mut all = lock(&CONTROLLERS);
    let counts = all.entry(controller).or_insert_with(|| ControllerCounts {
        reconciled: 0,
        seconds: Histogram::new(BUCKETS_SECONDS),
    });
    counts.reconciled += objects as u64;
    counts.seconds.observe(took.as_secs_f64());
}

/// Records that a control plane backup was sent to its end.
pub(crate) fn record_cluster_backup() {
    lock(&BACKUPS).cluster_finished_at = Some(now());
}

/// Counts a scheduled volume backup.
pub(crate) fn record_volume_backup(succeeded: bool) {
    let mut counts = lock(&BACKUPS);
    counts.volumes_succeeded += u64::from(succeeded);
    counts.volumes_failed += u64::from(!succeeded);
}

pub(crate) fn requests() -> BTreeMap<RequestClass, RequestCounts> {
    lock(&REQUESTS).0.clone()
}

pub(crate) fn controllers() -> BTreeMap<&'static str, ControllerCounts> {
    lock(&CONTROLLERS).clone()
}

pub(crate) fn backups() -> BackupCounts {
    *lock(&BACKUPS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_beyond_the_limit_are_counted_together() {
        let mut requests = Requests::default();
        for number in (0..CLASSES_MAX + 10).chain([0]) {
            let class = RequestClass {
                verb: "GET",
                resource: "widgets",
                version: format!("v{number}"),
                ..RequestClass::default()
            };
            requests.record(class, 200, Duration::ZERO);
        }
        assert_eq!(requests.0.len(), CLASSES_MAX + 1);
        let repeated: Vec<_> = requests
            .0
            .iter()
            .map(|(class, counts)| (class.resource, counts.codes[&200]))
            .filter(|(_, count)| *count > 1)
            .collect();
        assert_eq!(repeated, [("other", 10), ("widgets", 2)]);
    }
}
