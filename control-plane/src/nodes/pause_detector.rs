//! Detects pauses of this server, such as a stopped process or a suspended machine. After a pause, all node heartbeats
//! look overdue although new ones are waiting in the sockets, so the heartbeat timeouts must restart. Reads no clock:
//! times are arguments, measured from the server's start.

use std::time::Duration;

use skiff_engine::controllers::Heartbeats;

/// Interval between clock checks.
pub const INTERVAL: Duration = Duration::from_millis(250);

/// A longer gap between two clock checks counts as a pause: four intervals.
const PAUSE: Duration = Duration::from_secs(1);

/// Tracks pauses, based on the gaps between clock checks.
#[derive(Debug, Default)]
pub struct PauseDetector {
    last_tick: Duration,
    /// When the last pause ended.
    since: Duration,
    /// The total duration of all pauses.
    paused: Duration,
}

impl PauseDetector {
    /// Records a clock check at `now`.
    pub fn tick(&mut self, now: Duration) {
        let gap = now.saturating_sub(self.last_tick);
        if gap > PAUSE {
            self.since = now;
            self.paused += gap;
        }
        self.last_tick = self.last_tick.max(now);
    }

    /// Computes each node's heartbeat age: the time since its last heartbeat or since the last pause ended, whichever
    /// is shorter. Also computes how long this server has been listening, excluding pauses.
    pub fn heartbeats(
        &mut self,
        now: Duration,
        received: impl Iterator<Item = (String, Duration)>,
    ) -> Heartbeats {
        self.tick(now);
        let age = |received: Duration| now.saturating_sub(received.max(self.since));
        Heartbeats {
            without_heartbeat: received.map(|(node, at)| (node, age(at))).collect(),
            listening: now.saturating_sub(self.paused),
            ..Heartbeats::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use skiff_engine::controllers::UNREACHABLE_AFTER;

    use super::*;
    use crate::leader::{RECONNECT_GRACE, heartbeats_since};

    const fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Simulates a server that polls its clock continuously, except during `pauses`, and becomes leader at `elected`.
    /// Returns whether a node whose last heartbeat was at `received` counts as lost at `now`.
    fn is_lost(received: Option<u64>, elected: u64, pauses: &[(u64, u64)], now: u64) -> bool {
        let mut attention = PauseDetector::default();
        let received = || received.map(|at| ("n1".to_owned(), millis(at))).into_iter();
        let mut since = None;
        let paused = |time: &u64| pauses.iter().any(|(from, to)| time > from && time < to);
        for time in (0..now).step_by(50).filter(|time| !paused(time)) {
            let time_now = millis(time);
            attention.tick(time_now);
            if time >= elected && since.is_none() {
                let heartbeats = attention.heartbeats(time_now, received());
                since = Some(heartbeats.listening + RECONNECT_GRACE);
            }
        }
        let heartbeats = attention.heartbeats(millis(now), received());
        let heartbeats = heartbeats_since(heartbeats, since.expect("elected before the end"));
        heartbeats.heartbeat_age("n1") >= UNREACHABLE_AFTER
    }

    #[test]
    fn nodes_are_judged_by_the_heartbeats_that_this_server_received() {
        let never = None;
        type Row<'a> = (&'a str, Option<u64>, u64, &'a [(u64, u64)], u64, bool);
        let cases: [Row<'_>; 13] = [
            // Columns: case name, time of the last heartbeat, time of the election, pauses, current time, whether the
            // node is lost.
            ("it beats", Some(99_500), 50_000, &[], 100_000, false),
            ("it fell silent", Some(97_000), 50_000, &[], 100_000, true),
            // The old leader and the agent share a machine and fail together. The new leader received the agent's
            // heartbeats until then.
            ("heard until the last leader died", Some(97_000), 98_200, &[], 100_000, true),
            ("not silent for long enough", Some(97_100), 98_200, &[], 100_000, false),
            ("silent since long before the election", Some(60_000), 99_900, &[], 100_000, true),
            ("never heard, just elected", never, 99_000, &[], 100_000, false),
            ("never heard, time to dial", never, 87_100, &[], 100_000, false),
            ("never heard, no more time", never, 87_000, &[], 100_000, true),
            ("never heard, just started", never, 0, &[], 12_900, false),
            (
                "this server was stopped: nobody is judged by that",
                Some(60_000),
                50_000,
                &[(60_000, 99_000)],
                100_000,
                false,
            ),
            (
                "it listened anew, and heard nothing",
                Some(60_000),
                50_000,
                &[(60_000, 96_900)],
                100_000,
                true,
            ),
            (
                "it was stopped before it was elected",
                Some(60_000),
                98_500,
                &[(60_000, 98_000)],
                100_000,
                false,
            ),
            (
                "a node that nobody heard gets no less time for a pause",
                never,
                50_000,
                &[(55_000, 98_000)],
                100_000,
                false,
            ),
        ];
        for (name, received, elected, pauses, now, expected) in cases {
            assert_eq!(is_lost(received, elected, pauses, now), expected, "{name}");
        }
    }

    #[test]
    fn a_busy_machine_is_no_pause() {
        let mut attention = PauseDetector::default();
        for time in (0..10_000).step_by(1000) {
            attention.tick(millis(time));
        }
        let received = [("n1".to_owned(), millis(5000))].into_iter();
        let heartbeats = attention.heartbeats(millis(10_000), received);
        assert_eq!(heartbeats.heartbeat_age("n1"), millis(5000));
        assert_eq!(heartbeats.listening, millis(10_000));
    }
}
