//! While a route's requests are slow, has the nodes watch the pods of its namespace, and keeps the results in the
//! leader's memory. Whoever asks `skiff why` later finds nothing left to observe.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use skiff_api::observation::{ACTIVITY_PERIOD, Activity};
use skiff_api::{Kind, Object};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::Scanner;
use crate::nodes::network::gateways::is_being_slow;
use crate::util::{lock, while_leading};

/// How many rounds a namespace gets within [`EPISODE`], and how many are kept. A round can miss the next slow request.
const ROUNDS_MAX: usize = 3;
const EPISODE: Duration = Duration::from_secs(300);
/// The most pods of one namespace that are watched, and the most namespaces at once.
const PODS_MAX: usize = 32;
const NAMESPACES_MAX: usize = 16;

/// The activity of pods, by their UID.
type Round = Vec<(String, Activity)>;

/// The latest rounds of each namespace with their start, oldest first.
#[derive(Clone, Default)]
pub(super) struct Rounds(Arc<Mutex<BTreeMap<String, VecDeque<(Instant, Round)>>>>);

impl Rounds {
    /// The activity of each pod in the last episode of its namespace.
    pub(super) fn by_pod(&self) -> BTreeMap<String, Vec<Activity>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for (_, round) in lock(&self.0).values().flatten() {
            for (uid, activity) in round {
                found.entry(uid.clone()).or_default().push(activity.clone());
            }
        }
        found
    }

    fn is_due(&self, namespace: &str) -> bool {
        let all = lock(&self.0);
        let rounds = all.get(namespace).into_iter().flatten();
        rounds.filter(|(began, _)| began.elapsed() < EPISODE).count() < ROUNDS_MAX
    }

    fn add(&self, namespace: String, began: Instant, round: Round) {
        let mut all = lock(&self.0);
        let rounds = all.entry(namespace).or_default();
        rounds.retain(|(earlier, _)| began - *earlier < 2 * EPISODE);
        rounds.push_back((began, round));
        if rounds.len() > ROUNDS_MAX {
            rounds.pop_front();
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
        let troubles = gateways.requests().into_iter().flat_map(|route| route.troubles);
        let mut namespaces: BTreeSet<_> =
            troubles.filter(is_being_slow).map(|record| record.namespace).collect();
        namespaces.retain(|namespace| scanner.activity.is_due(namespace));
        let watched = namespaces.into_iter().take(NAMESPACES_MAX);
        join_all(watched.map(|namespace| watch(scanner, namespace))).await;
        let state = scanner.cluster.store().state();
        let exists = |name: &str| state.list(Kind::Pod, Some(name)).next().is_some();
        lock(&scanner.activity.0).retain(|namespace, _| exists(namespace));
    }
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
    scanner.activity.add(namespace, began, answers.into_iter().flatten().collect());
}

async fn ask(scanner: &Scanner, pod: &Object) -> Option<(String, Activity)> {
    let uid = pod.meta().uid.as_str();
    let path = format!("/pods/{uid}/activity");
    let answer = scanner.json(pod.pod()?.node.as_ref()?, &path);
    Some((uid.to_owned(), timeout(2 * ACTIVITY_PERIOD, answer).await.ok()??))
}
