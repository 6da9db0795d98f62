//! The loop for LoadBalancer Services and floating addresses: runs their controller, tells each agent which addresses
//! to hold, and collects the agents' reports. Assignments travel over the reverse connections and not over a watch,
//! because an agent's watch may still be waiting for the server that has just failed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use axum::body::to_bytes;
use futures_util::stream;
use skiff_api::address::{Assignment, BODY_MAX, Exchange, ExchangeReply, PATH};
use skiff_api::{Key, Kind};
use skiff_engine::State;
use skiff_engine::controllers::network::addresses::{self, Observations, Problems, ServerHost};
use skiff_store::Store;
use skiff_store::watch::{Interest, WatchHub};
use skiff_util::dial::host_of;
use tokio::sync::watch::Sender;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::{BATCH, HEALTH_INTERVAL, RECONNECT_GRACE, heartbeats_since, log_failure};
use crate::cluster::members;
use crate::nodes::Nodes;
use crate::util::{stamper, ticker};

/// Interval at which a holder's assignment is repeated. An agent relies on one for three seconds after its heartbeat.
const HOLDER_INTERVAL: Duration = Duration::from_millis(700);
/// Interval at which the other nodes are asked for a report.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout for an agent's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The virtual IP leaves a machine whose server has not responded for this long. A restart takes less, and a move would
/// also break the gateway's connections.
const SERVER_DOWN_AFTER: Duration = Duration::from_secs(5);

/// Runs the loop until the future is dropped. Keeps `problems` current.
pub(super) async fn run(store: Store, hub: WatchHub, nodes: Nodes, problems: Sender<Problems>) {
    let since = nodes.heartbeats().listening + RECONNECT_GRACE;
    loop {
        problems.send_replace(Problems::new());
        until_in_use(&store, &hub).await;
        let mut session = Session::default();
        let mut ticker = ticker(HEALTH_INTERVAL);
        while addresses::is_in_use(&store.state()) {
            ticker.tick().await;
            session.seen.heartbeats = heartbeats_since(nodes.heartbeats(), since);
            session.decide(&store, &problems).await;
            session.deliver(&store, &nodes).await;
        }
    }
}

async fn until_in_use(store: &Store, hub: &WatchHub) {
    loop {
        let state = store.state();
        if addresses::is_in_use(&state) {
            return;
        }
        let watch = hub.watch(Interest::All, state.revision());
        // A snapshot would keep deleted objects in memory for as long as this waits.
        drop(state);
        let Ok(mut watch) = watch else {
            tokio::time::sleep(HEALTH_INTERVAL).await;
            continue;
        };
        while let Some(change) = watch.next().await {
            let key = change.key();
            if key.kind == Kind::Service
                || (key.kind == Kind::ConfigMap && &*key.namespace == "kube-system")
            {
                break;
            }
        }
    }
}

/// What the loop remembers while addresses are in use.
#[derive(Default)]
struct Session {
    seen: Observations,
    /// When each server last responded to this leader.
    responded: BTreeMap<u64, Instant>,
    /// What was last sent to each node, and when.
    told: BTreeMap<String, (BTreeSet<Ipv4Addr>, Instant)>,
    requests: JoinSet<Option<(String, ExchangeReply)>>,
}

impl Session {
    async fn decide(&mut self, store: &Store, problems: &Sender<Problems>) {
        let Some(term) = store.leads_in() else { return };
        let state = store.state();
        while let Some(response) = self.requests.try_join_next() {
            if let Ok(Some((node, reply))) = response {
                self.seen.silent.insert(node.clone(), reply.silent);
                self.seen.reports.insert(node, reply.report);
            }
        }
        let exists = |node: &str| state.get(&Key::cluster(Kind::Node, node)).is_some();
        self.seen.reports.retain(|node, _| exists(node));
        self.seen.silent.retain(|node, _| exists(node));
        self.told.retain(|node, _| exists(node));
        self.observe_servers(store, &state);
        let (mut writes, found) = addresses::reconcile(&state, &self.seen, &mut stamper());
        problems.send_replace(found);
        // The next pass handles the rest, and retries what was refused.
        writes.truncate(BATCH);
        if !writes.is_empty() {
            log_failure(store.propose_in(term, writes).await).ok();
        }
    }

    fn observe_servers(&mut self, store: &Store, state: &State) {
        let (followers, now) = (store.status().followers, Instant::now());
        self.seen.servers.clear();
        for member in members::of(state).into_values() {
            let is_silent =
                followers.iter().any(|follower| follower.member == member.id && !follower.active);
            let responded = self.responded.entry(member.id).or_insert(now);
            if !is_silent {
                *responded = now;
            }
            let port = member.address.rsplit(':').next().and_then(|port| port.parse().ok());
            self.seen.servers.push(ServerHost {
                address: host_of(&member.address).parse().ok(),
                port: port.unwrap_or(0),
                is_up: now - *responded < SERVER_DOWN_AFTER,
                name: member.name,
            });
        }
    }

    /// Sends the assignments that have changed or are due again. Does not wait for the responses.
    async fn deliver(&mut self, store: &Store, nodes: &Nodes) {
        let sent = nodes.sent();
        if self.due(&store.state(), &sent).is_empty() {
            return;
        }
        // The linearizable read proves that the assignments were current after the heartbeats in `sent` were sent.
        let Ok(state) = store.read().await else {
            return;
        };
        let witnesses = addresses::witnesses(&state, &self.seen);
        for (node, assignment) in self.due(&state, &sent) {
            let told = (assignment.addresses.clone(), Instant::now());
            self.told.insert(node.clone(), told);
            let mut request = Exchange::default();
            request.assignment = assignment;
            request.witnesses.clone_from(&witnesses);
            let nodes = nodes.clone();
            self.requests.spawn(async move {
                let report = timeout(RESPONSE_TIMEOUT, exchange(&nodes, &node, &request)).await;
                Some((node, report.ok()??))
            });
        }
    }

    fn due(&self, state: &State, sent: &BTreeMap<String, Duration>) -> Vec<(String, Assignment)> {
        let holders = addresses::holders(state);
        let mut due = Vec::new();
        for node in state.list(Kind::Node, None).map(|node| &*node.key().name) {
            let own = holders.iter().filter(|(_, holder)| *holder == node);
            let addresses: BTreeSet<Ipv4Addr> = own.map(|(address, _)| *address).collect();
            let report = self.seen.reports.get(node);
            let is_idle = addresses.is_empty() && report.is_some_and(|it| it.addresses.is_empty());
            let interval = if is_idle { REPORT_INTERVAL } else { HOLDER_INTERVAL };
            let told = self.told.get(node);
            if told.is_some_and(|(told, at)| *told == addresses && at.elapsed() < interval) {
                continue;
            }
            let sent = sent.get(node).map_or(0, Duration::as_millis);
            let assignment = Assignment {
                sent_millis: u64::try_from(sent).unwrap_or(0),
                revision: state.revision().0,
                addresses,
            };
            due.push((node.to_owned(), assignment));
        }
        due
    }
}

/// Posts an assignment to an agent. `None` if the request fails.
async fn exchange(nodes: &Nodes, node: &str, request: &Exchange) -> Option<ExchangeReply> {
    let body = stream::iter([Ok(serde_json::to_vec(request).ok()?.into())]);
    let response = nodes.post(node, PATH, body).await.ok()?;
    let body = response.status().is_success().then(|| response.into_body())?;
    serde_json::from_slice(&to_bytes(body, BODY_MAX).await.ok()?).ok()
}
