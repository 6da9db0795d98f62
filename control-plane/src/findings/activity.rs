//! While a route's requests are slow, has the nodes watch the pods of its namespace, and keeps the results in the
//! leader's memory. Whoever asks `skiff why` later finds nothing left to observe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use skiff_api::observation::{ACTIVITY_PERIOD, Activity, RouteFailures};
use skiff_api::{Kind, Object};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::Scanner;
use super::requests::pod_route;
use crate::nodes::network::gateways::is_being_slow;
use crate::util::{lock, while_leading};

/// How many rounds a namespace gets within [`EPISODE`]. A round can miss the next slow request.
const ROUNDS_MAX: usize = 3;
const EPISODE: Duration = Duration::from_secs(90);
/// The most pods of one namespace that are watched, and the most namespaces at once.
const PODS_MAX: usize = 32;
const NAMESPACES_MAX: usize = 16;

/// One period in which a namespace was watched.
struct Round {
    began: Instant,
    /// Whether a slow request fell into it. Otherwise it shows only that the pods were idle.
    has_request: bool,
    /// The activity of pods, by their UID.
    pods: Vec<(String, Activity)>,
}

/// The latest rounds of each namespace, oldest first.
#[derive(Clone, Default)]
pub(super) struct Rounds(Arc<Mutex<BTreeMap<String, Vec<Round>>>>);

/// The start of the last round that has a slow request.
fn last_hit(rounds: &[Round]) -> Option<Instant> {
    rounds.iter().rfind(|round| round.has_request).map(|round| round.began)
}

/// Whether a round has a slow request, and belongs to the same run of rounds as the last such one.
fn is_telling(round: &Round, last_hit: Option<Instant>) -> bool {
    round.has_request && last_hit.is_some_and(|last| last - round.began < EPISODE / 2)
}

impl Rounds {
    /// The activity of each pod during the last slow requests that were watched in its namespace.
    pub(super) fn by_pod(&self) -> BTreeMap<String, Vec<Activity>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for rounds in lock(&self.0).values() {
            let telling = rounds.iter().filter(|round| is_telling(round, last_hit(rounds)));
            for (uid, activity) in telling.flat_map(|round| &round.pods) {
                found.entry(uid.clone()).or_default().push(activity.clone());
            }
        }
        found
    }

    fn is_due(&self, namespace: &str) -> bool {
        let all = lock(&self.0);
        let rounds = all.get(namespace).into_iter().flatten();
        rounds.filter(|round| round.began.elapsed() < EPISODE).count() < ROUNDS_MAX
    }

    fn add(&self, namespace: String, round: Round) {
        let mut all = lock(&self.0);
        let rounds = all.entry(namespace).or_default();
        let last_hit = last_hit(rounds);
        rounds.retain(|earlier| earlier.began.elapsed() < EPISODE || is_telling(earlier, last_hit));
        rounds.push(round);
    }

    /// Marks the rounds that have seen half of a request, or half a round of a longer one.
    fn note_request(&self, namespace: &str, took: Duration, ago: Duration) {
        for round in lock(&self.0).get_mut(namespace).into_iter().flatten() {
            let ended = round.began.elapsed().saturating_sub(ago);
            let seen = ended.min(ACTIVITY_PERIOD).saturating_sub(ended.saturating_sub(took));
            round.has_request |= 2 * seen >= took.min(ACTIVITY_PERIOD);
        }
    }
}

/// Runs the loop whenever this server is the leader, until `stop` is cancelled.
pub(crate) async fn run(scanner: Scanner, stop: CancellationToken) {
    while_leading(scanner.cluster.store(), &stop, || lead(&scanner)).await;
}

async fn lead(scanner: &Scanner) {
    let gateways = &scanner.reports.gateways;
    loop {
        gateways.slow().await;
        let mut namespaces = note_requests(scanner);
        namespaces.retain(|namespace| scanner.activity.is_due(namespace));
        let watched = namespaces.into_iter().take(NAMESPACES_MAX);
        join_all(watched.map(|namespace| watch(scanner, namespace))).await;
        note_requests(scanner);
        let state = scanner.cluster.store().state();
        let exists = |name: &str| state.list(Kind::Pod, Some(name)).next().is_some();
        lock(&scanner.activity.0).retain(|namespace, _| exists(namespace));
    }
}

/// Returns the namespaces whose requests are being slow.
fn note_requests(scanner: &Scanner) -> BTreeSet<String> {
    let routes = scanner.reports.gateways.requests().into_iter();
    let records = routes.flat_map(|route| route.troubles).filter(is_being_slow);
    let note = |record: RouteFailures| {
        let took = record.last_span.map_or(0, |span| span.until.abs_diff(span.from));
        let [took, ago] = [took, record.last_millis_ago].map(Duration::from_millis);
        scanner.activity.note_request(&record.namespace, took, ago);
        record.namespace
    };
    records.map(note).collect()
}

async fn watch(scanner: &Scanner, namespace: String) {
    let began = Instant::now();
    let pods: Vec<Object> = {
        let state = scanner.cluster.store().state();
        let all = state.list(Kind::Pod, Some(&namespace));
        let has_address = |pod: &&Object| {
            pod.pod().is_some_and(|view| view.ip.is_some() && !view.phase.is_terminal())
        };
        all.filter(has_address).take(PODS_MAX).cloned().collect()
    };
    let answers = join_all(pods.iter().map(|pod| ask(scanner, pod))).await;
    let pods = answers.into_iter().flatten().collect();
    scanner.activity.add(namespace, Round { began, has_request: false, pods });
}

async fn ask(scanner: &Scanner, pod: &Object) -> Option<(String, Activity)> {
    let uid = pod.meta().uid.as_str();
    let path = pod_route(pod, "activity");
    let answer = scanner.json(pod.pod()?.node.as_ref()?, &path);
    Some((uid.to_owned(), timeout(2 * ACTIVITY_PERIOD, answer).await.ok()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_last_rounds_with_a_slow_request_count() {
        let rounds = Rounds::default();
        let seconds = Duration::from_secs;
        let watch = async |cpu_millis, request_ago| {
            let began = Instant::now();
            tokio::time::advance(ACTIVITY_PERIOD).await;
            let pods = vec![("pod".to_owned(), Activity { cpu_millis, ..Activity::default() })];
            rounds.add("shop".into(), Round { began, has_request: false, pods });
            rounds.note_request("shop", seconds(2), seconds(request_ago));
            let seen = rounds.by_pod().remove("pod").unwrap_or_default();
            seen.iter().map(|activity| activity.cpu_millis).collect::<Vec<_>>()
        };
        assert!(watch(1, 9).await.is_empty(), "the request that began the round");
        assert_eq!(watch(2, 3).await, [2]);
        assert_eq!(watch(3, 0).await, [2, 3]);
        assert!(!rounds.is_due("shop"));
        tokio::time::advance(EPISODE).await;
        assert!(rounds.is_due("shop"));
        assert_eq!(watch(4, 9).await, [2, 3]);
        assert_eq!(watch(5, 1).await, [5]);
    }
}
