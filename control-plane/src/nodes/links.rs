//! Chooses among the connections of one agent. An agent that knows a server under two addresses opens a second
//! connection while another server is unreachable, and closes it afterwards. Requests therefore use the oldest
//! connection that works.

use std::time::{Duration, Instant};

use super::HEARTBEAT_TIMEOUT;

/// A connection is not used while its last heartbeat is this much older than another connection's.
const LAG_MAX: Duration = Duration::from_secs(2);

/// An agent's connections, in the order of their first heartbeats.
#[derive(Debug)]
pub(super) struct Links<L>(Vec<Entry<L>>);

#[derive(Debug)]
struct Entry<L> {
    connection: u64,
    heartbeat: Instant,
    link: L,
}

impl<L> Default for Links<L> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<L: Clone> Links<L> {
    /// Records a heartbeat on `connection`.
    pub(super) fn record(&mut self, connection: u64, link: &L, now: Instant) {
        // A connection whose task was cancelled has not removed itself.
        self.0.retain(|entry| now.duration_since(entry.heartbeat) < HEARTBEAT_TIMEOUT);
        let mut entries = self.0.iter_mut();
        match entries.find(|entry| entry.connection == connection) {
            Some(entry) => entry.heartbeat = now,
            None => self.0.push(Entry { connection, heartbeat: now, link: link.clone() }),
        }
    }

    pub(super) fn remove(&mut self, connection: u64) {
        self.0.retain(|entry| entry.connection != connection);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The connection for a new request.
    pub(super) fn preferred(&self) -> Option<L> {
        let newest = self.0.iter().map(|entry| entry.heartbeat).max()?;
        let works = |entry: &&Entry<L>| newest.duration_since(entry.heartbeat) < LAG_MAX;
        self.0.iter().find(works).map(|entry| entry.link.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_connection_is_used_while_it_carries_heartbeats() {
        let start = Instant::now();
        let mut links = Links::default();
        for (second, connection, expected) in [(0, 1, 1), (1, 2, 1), (2, 2, 2), (3, 1, 1)] {
            links.record(connection, &connection, start + Duration::from_secs(second));
            assert_eq!(links.preferred(), Some(expected), "at {second} s");
        }
        links.remove(1);
        assert_eq!(links.preferred(), Some(2));
        links.remove(2);
        assert_eq!(links.preferred(), None);
    }

    #[test]
    fn a_connection_that_was_never_removed_expires() {
        let start = Instant::now();
        let mut links = Links::default();
        links.record(1, &(), start);
        links.record(2, &(), start + HEARTBEAT_TIMEOUT);
        links.remove(2);
        assert!(links.is_empty());
    }
}
