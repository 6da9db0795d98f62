//! Watches for a few seconds how a pod spends its time: computing, held back by a limit, or waiting for a server. The
//! leader asks for it while requests are slow. Nothing here runs otherwise, and it never calls Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::observation::{ACTIVITY_PERIOD, Activity, Calls};
use skiff_api::stats::ResourceStats;
use skiff_api::{Reason, Status};
use skiff_network::sockets::{Connection, Sockets, Status as Socket};
use tokio::time::{Instant, sleep};

use super::Tunnel;
use super::router::{TunnelResponse, json_response};
use crate::pod::observed::is_running;
use crate::runtime::{CPU_PERIOD_MICROS, ObservedContainer};

/// The time between two lists of sockets, each of which takes about a millisecond.
const STEP_MILLIS: u64 = 200;
/// A connection that has got an answer within this time is in use.
const BUSY_WITHIN: Duration = Duration::from_millis(30);
/// The most servers in an answer.
const SERVERS_MAX: usize = 32;

/// The sum of the lists so far.
#[derive(Default)]
struct Tally {
    queued_millis: u64,
    calls: BTreeMap<SocketAddr, Calls>,
    /// For how long each socket has been connecting, by its port.
    connecting_millis: BTreeMap<u16, u64>,
}

impl Tally {
    fn add(&mut self, all: &[Connection]) {
        let listening = all.iter().filter(|socket| socket.status == Socket::Listening);
        let served: BTreeSet<_> = listening.map(|socket| socket.port).collect();
        if all.iter().any(|socket| socket.status == Socket::Queued) {
            self.queued_millis += STEP_MILLIS;
        }
        let mut busy = BTreeSet::new();
        for &Connection { port, peer: server, status } in all {
            if served.contains(&port) || server.ip().is_loopback() {
                continue;
            }
            let waited_millis = match status {
                Socket::Connecting => {
                    let total = self.connecting_millis.entry(port).or_default();
                    *total += STEP_MILLIS;
                    *total
                }
                Socket::Waiting(age) | Socket::Answered(age) if age <= BUSY_WITHIN => 0,
                // A longer wait, as of a worker for its queue, has begun before the slow request.
                Socket::Waiting(age) if age <= 8 * ACTIVITY_PERIOD => {
                    age.as_millis().try_into().unwrap_or(u64::MAX)
                }
                Socket::Waiting(_) | Socket::Answered(_) | Socket::Listening | Socket::Queued => {
                    continue;
                }
            };
            let unused = Calls { server, busy_millis: 0, waited_millis: 0, is_unconnected: false };
            let calls = self.calls.entry(server).or_insert(unused);
            if busy.insert(server) {
                calls.busy_millis += STEP_MILLIS;
            }
            if waited_millis > calls.waited_millis {
                calls.waited_millis = waited_millis;
                calls.is_unconnected = status == Socket::Connecting;
            }
        }
    }
}

impl Tunnel {
    /// # Errors
    /// 404 if the pod is not running on this node.
    pub(super) async fn activity(&self, uid: &str) -> Result<TunnelResponse, Status> {
        let sandbox = self.sandbox(uid)?;
        let pods = Arc::clone(&self.view.borrow().observed_pods);
        let all = pods.get(uid).into_iter().flat_map(|pod| pod.all());
        let running: Vec<_> = all.filter(|container| is_running(container)).collect();
        let first = running.first().ok_or(Status::failure(Reason::NotFound, "nothing runs"))?;
        // The sockets on the host's network are not all the pod's.
        let mut sockets = match self.runtime.network_namespace(&first.id) {
            Some(file) if !sandbox.host_network => Sockets::open(file).await.ok(),
            Some(_) | None => None,
        };
        let counters = |container: &&ObservedContainer| -> ResourceStats {
            self.runtime.stats(&container.id).map(|stats| stats.resources).unwrap_or_default()
        };
        let before: Vec<_> = running.iter().map(counters).collect();
        let end = Instant::now() + ACTIVITY_PERIOD;
        let mut tally = Tally::default();
        while Instant::now() < end {
            if let Some(sockets) = &mut sockets {
                tally.add(&sockets.connections().await.unwrap_or_default());
            }
            sleep(Duration::from_millis(STEP_MILLIS)).await;
        }
        let mut activity = Activity {
            queued_millis: tally.queued_millis,
            calls: tally.calls.into_values().take(SERVERS_MAX).collect(),
            ..Activity::default()
        };
        for (container, before) in running.iter().zip(before) {
            let after = counters(container);
            let gain = |of: fn(&ResourceStats) -> Option<u64>| {
                of(&after)
                    .zip(of(&before))
                    .map_or(0, |(after, before)| after.saturating_sub(before))
            };
            activity.cpu_millis += gain(|stats| stats.cpu_nanos) / 1_000_000;
            let throttled =
                gain(|stats| stats.throttled_periods) * u64::from(CPU_PERIOD_MICROS) / 1000;
            activity.throttled_millis.insert(container.container.name.to_string(), throttled);
        }
        Ok(json_response(serde_json::to_vec(&activity).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pods_own_recent_calls_count() {
        let socket =
            |port, host, status| Connection { port, peer: ([10, 0, 0, host], 80).into(), status };
        let millis = Duration::from_millis;
        let mut tally = Tally::default();
        for step in 1..=10 {
            tally.add(&[
                socket(8080, 0, Socket::Listening),
                socket(8080, 1, Socket::Waiting(millis(step * 200))),
                socket(8080, 1, Socket::Queued),
                socket(1, 2, Socket::Waiting(millis(step * 200))),
                socket(2, 3, Socket::Answered(millis(4))),
                socket(3, 3, Socket::Waiting(millis(0))),
                socket(4, 4, Socket::Answered(millis(900))),
                socket(5, 5, Socket::Waiting(millis(600_000))),
                socket(6, 6, Socket::Connecting),
            ]);
        }
        let found: Vec<_> = tally
            .calls
            .values()
            .map(|of| (of.server.to_string(), of.busy_millis, of.waited_millis, of.is_unconnected))
            .collect();
        let expected = [(2, 2000, false), (3, 0, false), (6, 2000, true)].map(
            |(host, waited, is_unconnected)| {
                (format!("10.0.0.{host}:80"), 2000, waited, is_unconnected)
            },
        );
        assert_eq!(found, expected);
        assert_eq!(tally.queued_millis, 2000);
    }
}
