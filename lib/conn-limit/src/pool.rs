//! Chooses the connection to evict: among the connections of the client that has the most, the one idle the longest. A
//! client that floods the listener therefore evicts only its own connections. Uses no clock and no socket.

use std::collections::BTreeMap;

use crate::ClientKey;

/// Eviction candidates cached per scan, so that a flood of new connections does not cause one full scan each.
const CANDIDATES_PER_SCAN: usize = 64;

/// Identifies a connection: its client and a unique serial number.
pub(crate) type Id = (ClientKey, u64);

/// Sort key for eviction. The lowest is evicted first: idle before busy, then least recently active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EvictionRank {
    /// Whether a request is in flight.
    pub(crate) in_flight: bool,
    /// Time of the last activity, in milliseconds.
    pub(crate) since_ms: u64,
}

/// A connection that the pool can rank for eviction.
pub(crate) trait Member {
    fn rank(&self) -> EvictionRank;
}

/// Connections that share one limit.
#[derive(Debug)]
pub(crate) struct Pool<M> {
    members: BTreeMap<Id, M>,
    /// How many connections each client has.
    counts: BTreeMap<ClientKey, usize>,
    /// Eviction candidates found by the last scan. The last element is evicted first.
    next: Vec<(Id, EvictionRank)>,
    /// The highest connection count of any client at the last scan.
    largest: usize,
}

impl<M> Default for Pool<M> {
    fn default() -> Self {
        Self { members: BTreeMap::new(), counts: BTreeMap::new(), next: Vec::new(), largest: 0 }
    }
}

impl<M: Member> Pool<M> {
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Id, &M)> {
        self.members.iter().map(|(id, member)| (*id, member))
    }

    pub(crate) fn add(&mut self, id: Id, member: M) {
        if self.members.insert(id, member).is_none() {
            *self.counts.entry(id.0).or_default() += 1;
        }
    }

    pub(crate) fn remove(&mut self, id: Id) -> Option<M> {
        let member = self.members.remove(&id)?;
        if let Some(count) = self.counts.get_mut(&id.0) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&id.0);
            }
        }
        Some(member)
    }

    /// Removes and returns the connection to evict.
    pub(crate) fn remove_least(&mut self) -> Option<M> {
        while let Some((id, rank)) = self.next.pop() {
            if self.is_still_candidate(id, rank) {
                return self.remove(id);
            }
        }
        self.find_next();
        let (id, _) = self.next.pop()?;
        self.remove(id)
    }

    /// Whether a connection cached for eviction may still be evicted. It must have had no activity since the scan. Its
    /// client must also still have at least 7/8 of the highest per-client connection count in that scan.
    fn is_still_candidate(&self, id: Id, rank: EvictionRank) -> bool {
        let count = self.counts.get(&id.0).copied().unwrap_or(0);
        let unchanged = |member: &M| member.rank() == rank;
        count * 8 >= self.largest * 7 && self.members.get(&id).is_some_and(unchanged)
    }

    fn find_next(&mut self) {
        self.largest = self.counts.values().copied().max().unwrap_or(0);
        let largest = self.counts.iter().filter(|(_, count)| **count == self.largest);
        let of = |client: &ClientKey| self.members.range((*client, 0)..=(*client, u64::MAX));
        let members = largest.flat_map(|(client, _)| of(client));
        let mut found: Vec<_> = members.map(|(id, member)| (*id, member.rank())).collect();
        found.sort_unstable_by_key(|((_, number), rank)| (*rank, *number));
        found.truncate(CANDIDATES_PER_SCAN);
        found.reverse();
        self.next = found;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl Member for EvictionRank {
        fn rank(&self) -> EvictionRank {
            *self
        }
    }

    fn client(last: u8) -> ClientKey {
        ClientKey::of([10, 0, 0, last].into())
    }

    /// Builds a pool from `client:since` entries, one per connection, such as `1:5 2:7*`. A `*` marks a connection with
    /// a request in flight.
    fn pool(text: &str) -> Pool<EvictionRank> {
        let mut pool = Pool::default();
        for (number, word) in text.split_whitespace().enumerate() {
            let (id, since) = word.split_once(':').unwrap();
            let rank = EvictionRank {
                in_flight: since.ends_with('*'),
                since_ms: since.trim_end_matches('*').parse().unwrap(),
            };
            pool.add((client(id.parse().unwrap()), number as u64), rank);
        }
        pool
    }

    #[test]
    fn the_longest_idle_connection_of_the_largest_client_is_evicted() {
        let cases = [
            ("nobody is there", "", ""),
            ("the longest silent one", "1:5 1:3 1:4", "3 4 5"),
            ("of the largest client, not the oldest of all", "1:1 2:9 2:8", "8 1 9"),
            ("requests under way go last", "1:1* 1:9 1:2*", "9 1 2"),
            ("the largest client loses also what it does", "1:1 2:5* 2:6*", "5 1 6"),
        ];
        for (name, connections, expected) in cases {
            let mut pool = pool(connections);
            let gone = std::iter::from_fn(|| pool.remove_least());
            let gone: Vec<_> = gone.map(|rank| rank.since_ms.to_string()).collect();
            assert_eq!(gone.join(" "), expected, "{name}");
            assert!(pool.counts.is_empty(), "{name}: {:?}", pool.counts);
        }
    }

    proptest! {
        /// During a connection flood, a client that holds less than its fair share of the slots loses no connection.
        #[test]
        fn a_small_client_loses_nothing_to_a_large_one(
            large in 16_usize..300,
            small in 1_usize..8,
            newcomers in 1_usize..200,
        ) {
            let mut pool = Pool::default();
            let since = |since_ms| EvictionRank { in_flight: false, since_ms };
            for number in 0..small {
                pool.add((client(1), number as u64), since(0));
            }
            for number in 0..large {
                pool.add((client(2), 1000 + number as u64), since(5));
            }
            for number in 0..newcomers {
                let gone = pool.remove_least();
                prop_assert_eq!(gone.map(|rank| rank.since_ms > 0), Some(true));
                pool.add((client(2), 2000 + number as u64), since(6 + number as u64));
            }
            prop_assert_eq!(pool.counts.get(&client(1)).copied(), Some(small));
            prop_assert_eq!(pool.len(), small + large);
        }
    }
}
