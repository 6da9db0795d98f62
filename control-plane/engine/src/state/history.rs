//! A buffer of recent changes, for watches that start at a past revision. Its size is limited in bytes: the oldest
//! changes are dropped, and a watcher that needs them must list again.

use std::cmp::Ordering;

use imbl::Vector;
use skiff_api::{Object, Revision};

use crate::state::apply::Change;

/// The requested revision is older than the history (`410 Gone`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too old resource version: {asked} ({oldest})")]
pub struct Expired {
    /// The requested revision.
    pub asked: Revision,
    /// The oldest revision that a watch can start from.
    pub oldest: Revision,
}

/// A size-limited, gapless sequence of recent changes.
#[derive(Debug)]
pub struct History {
    /// The changes, in a persistent (copy-on-write) vector that readers can clone cheaply.
    changes: Vector<Change>,
    /// Changes up to and including this revision have been dropped.
    forgotten: Revision,
    bytes: usize,
    bytes_max: usize,
}

impl History {
    /// Creates a history that starts after revision `start` and holds about `bytes_max` bytes of objects.
    #[must_use]
    pub fn new(start: Revision, bytes_max: usize) -> Self {
        Self { changes: Vector::new(), forgotten: start, bytes: 0, bytes_max }
    }

    /// Advances the starting revision of an empty history. Does nothing if it has changes.
    pub fn begin_at(&mut self, revision: Revision) {
        if self.changes.is_empty() {
            self.forgotten = self.forgotten.max(revision);
        }
    }

    /// Drops all changes and restarts the history after `revision`.
    pub fn restart_at(&mut self, revision: Revision) {
        self.changes.clear();
        self.bytes = 0;
        self.forgotten = revision;
    }

    /// Appends a change and drops the oldest ones beyond the size limit.
    pub fn push(&mut self, change: Change) {
        // After a restart, the first change tells the history which revision it starts at. Later changes follow
        // without gaps.
        self.begin_at(Revision(change.revision.0.saturating_sub(1)));
        self.bytes += weight(&change);
        self.changes.push_back(change);
        while self.bytes > self.bytes_max {
            let Some(oldest) = self.changes.pop_front() else {
                break;
            };
            self.bytes -= weight(&oldest);
            self.forgotten = oldest.revision;
        }
    }

    /// The revision up to which changes have been dropped.
    #[must_use]
    pub const fn forgotten(&self) -> Revision {
        self.forgotten
    }

    /// The changes after a revision, oldest first. The iterator is lazy, so this call is cheap however many changes
    /// there are.
    ///
    /// # Errors
    /// [`Expired`] if some of them have been dropped.
    pub fn since(
        &self,
        revision: Revision,
    ) -> Result<impl Iterator<Item = Change> + use<>, Expired> {
        if revision < self.forgotten {
            return Err(Expired { asked: revision, oldest: self.forgotten });
        }
        let side = |change: &Change| change.revision.cmp(&revision).then(Ordering::Less);
        // The comparison never returns `Equal`, so this is the index of the first newer change.
        let (Ok(first) | Err(first)) = self.changes.binary_search_by(side);
        Ok(self.changes.clone().skip(first).into_iter())
    }
}

/// The memory that a change retains, in bytes. Only the new object counts: the old one is usually retained by the
/// previous change anyway.
#[must_use]
pub fn weight(change: &Change) -> usize {
    const OVERHEAD: usize = 512;
    let object = change.now.as_ref();
    OVERHEAD + object.map_or(0, |object: &Object| object.body().len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn change(revision: u64) -> Change {
        let object = Object::from_value(json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "a", "namespace": "d"}}))
        .unwrap();
        Change { revision: Revision(revision), was: None, now: Some(object) }
    }

    #[test]
    fn history_is_bounded_by_bytes() {
        let mut history = History::new(Revision(10), weight(&change(0)) * 3);
        let since = |history: &History, revision| {
            history
                .since(Revision(revision))
                .map(|changes| changes.map(|change| change.revision.0).collect::<Vec<_>>())
        };
        for revision in 11..=13 {
            history.push(change(revision));
        }
        assert_eq!(since(&history, 10), Ok(vec![11, 12, 13]));
        history.push(change(14));
        let expired = Expired { asked: Revision(10), oldest: Revision(11) };
        assert_eq!(since(&history, 10), Err(expired));
        assert_eq!(since(&history, 11), Ok(vec![12, 13, 14]));
        assert_eq!(since(&history, 14), Ok(vec![]));
        assert_eq!(expired.to_string(), "too old resource version: 10 (11)");
    }
}
