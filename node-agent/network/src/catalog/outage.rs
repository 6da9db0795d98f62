//! Decides for how long clients wait for a service that has lost its last pod. Pure.

use std::sync::Arc;
use std::time::{Duration, Instant};

/// A pod that has served for this long was not part of a crash loop.
const STEADY: Duration = Duration::from_secs(10);

/// What one node or gateway has seen of a service's pods.
#[derive(Debug, Default)]
pub struct Outage {
    /// The value of [`skiff_api::endpoints::AWAITED`].
    awaited: Option<Arc<str>>,
    /// A service that has never served has no clients to keep.
    has_served: bool,
    serving_since: Option<Instant>,
    /// Whether a command has changed the service since it last lost its pods.
    is_commanded: bool,
    until: Option<Instant>,
}

impl Outage {
    /// For how long clients wait after a loss or a command.
    pub const PATIENCE: Duration = Duration::from_secs(15);

    /// Follows the service's slices.
    pub fn observe(&mut self, awaited: Option<&Arc<str>>, is_serving: bool, now: Instant) {
        if self.awaited.as_ref() != awaited {
            self.awaited = awaited.cloned();
            self.is_commanded = true;
            if self.has_served && self.serving_since.is_none() {
                self.renew(now);
            }
        }
        if is_serving { self.regain(now) } else { self.lose(now) }
    }

    /// Notes that no pod serves.
    pub fn lose(&mut self, now: Instant) {
        let Some(since) = self.serving_since.take() else {
            return;
        };
        if self.is_commanded || now.saturating_duration_since(since) >= STEADY {
            self.renew(now);
        }
    }

    /// Notes that the last pod has stopped. Its successor gets the whole time, however long that took.
    pub fn stopped(&mut self, now: Instant) {
        if self.has_served && self.serving_since.is_none() {
            self.until = Some(now + Self::PATIENCE);
        }
    }

    /// Notes that a pod serves.
    pub fn regain(&mut self, now: Instant) {
        self.has_served = true;
        self.serving_since.get_or_insert(now);
    }

    fn renew(&mut self, now: Instant) {
        self.is_commanded = false;
        self.until = Some(now + Self::PATIENCE);
    }

    /// Until when a client that finds no pod waits for one. That time may have passed.
    #[must_use]
    pub fn until(&self) -> Option<Instant> {
        self.awaited.as_ref().and(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_or_a_steady_pod_renews_the_time() {
        // Each word is a second, a generation or `-` for a stopped service, and whether a pod serves.
        let cases = [
            ("it has never served", "0:1:no 5:2:no", None),
            ("a crash", "0:1:yes 3:1:no", Some(18)),
            ("a crash loop", "0:1:yes 3:1:no 20:1:yes 29:1:no", Some(18)),
            ("a crash of a steady pod", "0:1:yes 3:1:no 20:1:yes 30:1:no", Some(45)),
            ("a slice changes meanwhile", "0:1:yes 3:1:no 14:1:no", Some(18)),
            ("a quick second release", "0:1:yes 3:1:no 4:1:yes 5:2:yes 6:2:no", Some(21)),
            ("a release is taken back", "0:1:yes 3:2:no 12:3:no", Some(27)),
            ("which then crashes", "0:1:yes 3:2:no 12:3:no 13:3:yes 14:3:no", Some(27)),
            ("it is stopped", "0:1:yes 30:-:no", None),
            ("and started", "0:1:yes 30:-:no 90:3:no", Some(105)),
        ];
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        for (name, steps, expected) in cases {
            let mut outage = Outage::default();
            for step in steps.split(' ') {
                let parts: Vec<_> = step.split(':').collect();
                let awaited = (parts[1] != "-").then(|| Arc::from(parts[1]));
                outage.observe(awaited.as_ref(), parts[2] == "yes", at(parts[0].parse().unwrap()));
            }
            assert_eq!(outage.until(), expected.map(at), "{name}");
            outage.stopped(at(200));
            assert_eq!(outage.until(), expected.map(|_| at(215)), "{name}");
        }
    }
}
