//! The node health loop: decides from the agents' heartbeats which nodes are lost and what happens to their pods. A
//! node is lost after three seconds without a heartbeat.

use std::ops::Range;
use std::time::Duration;

use skiff_engine::controllers::{Heartbeats, node_health};
use skiff_store::Store;

use super::propose;
use crate::nodes::{Nodes, PROGRESS_INTERVAL};
use crate::util::{stamper, ticker};

/// Interval between checks. Heartbeat timeouts are seconds long, so this adds little to the detection time.
pub const INTERVAL: Duration = Duration::from_millis(250);

/// Extra time before a new leader considers a node lost if it has never received a heartbeat from that node. It lets
/// the agent discover this server and connect. Other nodes get no extra time: agents send heartbeats to every server,
/// so heartbeats from before the election count.
pub const RECONNECT_GRACE: Duration = Duration::from_secs(10);

/// If more nodes than this are late at once, the cause is more likely an overloaded server or network.
const LATE_NODES_MAX: usize = 50;
/// The heartbeat ages that count as late. Its end is then the timeout.
const LATE: Range<Duration> = Duration::from_millis(1500)..Duration::from_secs(30);

/// Runs the loop until the future is dropped.
pub(super) async fn run(store: Store, nodes: Nodes) {
    let mut progress = ticker(PROGRESS_INTERVAL);
    let mut ticker = ticker(INTERVAL);
    let since = nodes.heartbeats().listening + RECONNECT_GRACE;
    loop {
        tokio::select! {
            _ = ticker.tick() => {}
            _ = progress.tick() => nodes.check_progress(&store.state()),
        }
        let mut heartbeats = heartbeats_since(nodes.heartbeats(), since);
        allow_for_overload(&mut heartbeats);

        let reconciliation = node_health(&store.state(), &heartbeats, &mut stamper());
        if !reconciliation.writes.is_empty() {
            // A refused or failed write is retried at the next check.
            propose(&store, reconciliation.writes).await.ok();
        }
    }
}

/// Reduces `heartbeats.listening`, the time for which this server has been receiving heartbeats, by `since`. A new
/// leader passes the value at its election plus [`RECONNECT_GRACE`], so that agents have time to connect.
#[must_use]
pub fn heartbeats_since(mut heartbeats: Heartbeats, since: Duration) -> Heartbeats {
    heartbeats.listening = heartbeats.listening.saturating_sub(since);
    heartbeats
}

/// Extends the timeout while many nodes are late. Marking them would cause thousands of writes, and more overload.
fn allow_for_overload(heartbeats: &mut Heartbeats) {
    let late: Vec<_> =
        heartbeats.without_heartbeat.values_mut().filter(|age| LATE.contains(&**age)).collect();
    if late.len() > LATE_NODES_MAX {
        late.into_iter().for_each(|age| *age = LATE.start);
    }
}

#[cfg(test)]
mod tests {
    use skiff_engine::controllers::UNREACHABLE_AFTER;

    use super::*;

    #[test]
    fn many_late_nodes_get_more_time() {
        for (nodes, seconds, is_unreachable) in [(50, 4, true), (51, 4, false), (51, 30, true)] {
            let ages = (0..nodes).map(|number| (number.to_string(), Duration::from_secs(seconds)));
            let mut heartbeats =
                Heartbeats { without_heartbeat: ages.collect(), ..Heartbeats::default() };
            allow_for_overload(&mut heartbeats);
            assert_eq!(
                heartbeats.heartbeat_age("0") >= UNREACHABLE_AFTER,
                is_unreachable,
                "{nodes} {seconds}"
            );
        }
    }
}
