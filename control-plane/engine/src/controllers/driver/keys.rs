//! A controller's work queue: the keys to reconcile now or later. Reads no clock; the caller supplies the time.

use std::collections::{BTreeMap, BTreeSet};

use skiff_api::Key;

/// A deduplicating queue of keys: many wake-ups for one key cause a single pass. `T` is the instant type of the loop's
/// clock.
#[derive(Clone, Debug)]
pub struct Keys<T> {
    ready: BTreeSet<Key>,
    later: BTreeMap<Key, T>,
}

impl<T> Default for Keys<T> {
    fn default() -> Self {
        Self { ready: BTreeSet::new(), later: BTreeMap::new() }
    }
}

impl<T: Copy + Ord> Keys<T> {
    /// Queues keys for immediate processing.
    pub fn add(&mut self, keys: impl IntoIterator<Item = Key>) {
        self.ready.extend(keys);
    }

    /// Queues a key for processing at `due`. If it is already scheduled, the earlier time wins.
    pub fn add_at(&mut self, key: Key, due: T) {
        let at = self.later.entry(key).or_insert(due);
        *at = due.min(*at);
    }

    /// Removes and returns up to `most` keys that are due.
    pub fn take(&mut self, now: T, most: usize) -> Vec<Key> {
        let due: Vec<Key> =
            self.later.iter().filter(|(_, at)| **at <= now).map(|(key, _)| key.clone()).collect();
        for key in due {
            self.later.remove(&key);
            self.ready.insert(key);
        }
        std::iter::from_fn(|| self.ready.pop_first()).take(most).collect()
    }

    /// Whether any key is queued for immediate processing.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// When the earliest delayed key is due.
    #[must_use]
    pub fn next_due(&self) -> Option<T> {
        self.later.values().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skiff_api::Kind;

    #[test]
    fn a_key_is_deduplicated_and_not_returned_before_it_is_due() {
        let key = |name| Key::cluster(Kind::Node, name);
        let mut keys = Keys::default();
        keys.add([key("b"), key("a"), key("b")]);
        keys.add_at(key("c"), 9);
        keys.add_at(key("c"), 5);
        keys.add_at(key("c"), 7);
        assert!(keys.is_ready());
        assert_eq!(keys.take(4, 1), [key("a")]);
        assert_eq!(keys.take(4, 9), [key("b")]);
        assert_eq!((keys.is_ready(), keys.next_due()), (false, Some(5)));
        assert_eq!(keys.take(5, 9), [key("c")]);
        assert_eq!(keys.next_due(), None);
    }
}
