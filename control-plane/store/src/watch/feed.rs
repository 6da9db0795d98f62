//! One queue of changes for all watches with the same interest, so that publishing costs nothing for a reader that is
//! not waiting. Unlike Tokio's broadcast channel it allocates no slots in advance: a large cluster has a feed for every
//! node.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skiff_api::Revision;
use skiff_engine::Change;
use tokio::sync::Notify;

/// The slots that an empty queue keeps after a burst.
const SPARE_SLOTS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Feed {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each change, with the number of readers that have yet to read it.
    changes: VecDeque<(Change, usize)>,
    /// The position of the first of `changes`.
    first: u64,
    readers: usize,
    is_closed: bool,
}

impl Queue {
    fn remove_while(&mut self, is_obsolete: impl Fn(&Change, usize) -> bool) {
        while self.changes.front().is_some_and(|(change, readers)| is_obsolete(change, *readers)) {
            self.changes.pop_front();
            self.first += 1;
        }
        if self.changes.is_empty() {
            self.changes.shrink_to(SPARE_SLOTS);
        }
    }

    /// `None` if the change at `position` was removed.
    fn index_of(&self, position: u64) -> Option<usize> {
        position.checked_sub(self.first)?.try_into().ok()
    }
}

impl Feed {
    pub(super) fn send(&self, change: &Change) {
        let mut queue = self.lock();
        let readers = queue.readers;
        queue.changes.push_back((change.clone(), readers));
        drop(queue);
        self.changed.notify_waiters();
    }

    /// Removes the changes up to `revision`. Readers that have not read them end.
    pub(super) fn discard_until(&self, revision: Revision) {
        self.lock().remove_while(|change, _| change.revision <= revision);
    }

    /// Ends each reader once it has read the queued changes.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_waiters();
    }

    /// A reader of the changes from now on, which reads only `behind_max` more once it is further behind than that.
    pub(super) fn subscribe(self: &Arc<Self>, behind_max: usize) -> Reader {
        let mut queue = self.lock();
        queue.readers += 1;
        Reader {
            feed: Arc::clone(self),
            position: queue.first + queue.changes.len() as u64,
            behind_max,
            end: u64::MAX,
        }
    }

    pub(super) fn has_readers(&self) -> bool {
        self.lock().readers > 0
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub(super) struct Reader {
    feed: Arc<Feed>,
    /// The position of the next change.
    position: u64,
    behind_max: usize,
    /// The position at which a reader that has fallen behind ends.
    end: u64,
}

impl Reader {
    /// The next change; `None` once the reader has ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Change> {
        loop {
            if let Some(change) = self.try_next() {
                return Some(change);
            }
            // Created before the check, so that it completes for any change after the check.
            let changed = self.feed.changed.notified();
            if self.unread()? == 0 {
                changed.await;
            }
        }
    }

    pub(super) fn try_next(&mut self) -> Option<Change> {
        let mut queue = self.feed.lock();
        let unread = self.unread_in(&queue)?;
        if unread > self.behind_max {
            self.end = self.end.min(self.position + self.behind_max as u64);
        }
        let index = queue.changes.len() - unread;
        let (change, readers) = queue.changes.get_mut(index)?;
        *readers -= 1;
        let change = change.clone();
        queue.remove_while(|_, readers| readers == 0);
        self.position += 1;
        Some(change)
    }

    /// The number of queued changes; `None` if the reader has ended.
    pub(super) fn unread(&self) -> Option<usize> {
        self.unread_in(&self.feed.lock())
    }

    fn unread_in(&self, queue: &Queue) -> Option<usize> {
        let unread = queue.changes.len() - queue.index_of(self.position)?;
        (self.position < self.end && (unread > 0 || !queue.is_closed)).then_some(unread)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut queue = self.feed.lock();
        queue.readers -= 1;
        let read = queue.index_of(self.position).unwrap_or(0);
        for (_, readers) in queue.changes.iter_mut().skip(read) {
            *readers -= 1;
        }
        queue.remove_while(|_, readers| readers == 0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Poll, Wake, Waker};

    use skiff_api::Millis;
    use skiff_engine::{Command, State, Write};

    use super::super::tests::pod;
    use super::*;

    fn changes(count: usize) -> Vec<Change> {
        let writes = (0..count).map(|index| Write::create(pod(&format!("p{index}"), ""))).collect();
        State::default().apply(&Command { term: 1, at: Millis(0), writes }).changes
    }

    #[test]
    fn a_change_stays_until_each_reader_has_read_it_or_left() {
        let (feed, changes) = (Arc::<Feed>::default(), changes(3));
        let read = |reader: &mut Reader| {
            std::iter::from_fn(|| Some(reader.try_next()?.revision.0)).collect::<Vec<_>>()
        };
        let (mut early, mut stalled) = (feed.subscribe(9), feed.subscribe(9));
        feed.send(&changes[0]);
        let mut late = feed.subscribe(9);
        changes[1..].iter().for_each(|change| feed.send(change));
        assert_eq!(read(&mut early), [1, 2, 3]);
        feed.discard_until(Revision(1));
        assert_eq!((read(&mut stalled), stalled.unread()), (vec![], None));
        feed.close();
        assert_eq!((read(&mut late), late.unread()), (vec![2, 3], None));
        assert_eq!(feed.lock().changes.len(), 2);
        drop(stalled);
        assert!(feed.lock().changes.is_empty());
    }

    #[test]
    fn a_waiting_reader_is_woken_by_a_change_and_by_the_end() {
        struct Woken(AtomicBool);
        impl Wake for Woken {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let feed = Arc::<Feed>::default();
        let mut reader = feed.subscribe(9);
        for change in [changes(1).pop(), None] {
            let woken = Arc::new(Woken(AtomicBool::new(false)));
            let waker = Waker::from(Arc::clone(&woken));
            let (mut next, mut context) = (pin!(reader.next()), Context::from_waker(&waker));
            assert!(next.as_mut().poll(&mut context).is_pending());
            change.as_ref().map_or_else(|| feed.close(), |change| feed.send(change));
            assert!(woken.0.load(Ordering::Relaxed));
            assert_eq!(
                next.poll(&mut context).map(|next| next.is_some()),
                Poll::Ready(change.is_some())
            );
        }
    }
}
