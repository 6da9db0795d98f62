//! The bounded queue of outgoing Raft messages for one member. The connection drains it in batches.

use std::collections::VecDeque;
use std::sync::Mutex;

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use tokio::sync::Notify;

use super::message;
use crate::util::lock;

/// Maximum number of queued messages. Further ones are dropped, and Raft resends them.
const COUNT_MAX: usize = 4096;
/// Maximum total size of the Raft log entries in the queue. The limit keeps a slow connection from exhausting the
/// leader's memory. The receiver could not accept more at once anyway.
const BYTES_MAX: usize = 32 << 20;
/// Maximum size of one batch, which limits how long a heartbeat waits behind entries.
const BATCH_BYTES: usize = 1 << 20;

/// Outgoing messages for one member, and at most one snapshot.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    arrived: Notify,
    overflowed: Notify,
    announced: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    messages: VecDeque<Message>,
    bytes: usize,
    snapshot: Option<Message>,
}

impl Queue {
    /// Queues a message, or drops it if the queue is full. Never waits.
    pub(super) fn push(&self, message: Message) {
        if message.get_msg_type() == MessageType::MsgSnapshot {
            // Raft tracks only one snapshot per member, so a newer one replaces the older.
            lock(&self.waiting).snapshot = Some(message);
            self.announced.notify_one();
            return;
        }
        let taken = lock(&self.waiting).push(message);
        if taken {
            self.arrived.notify_one();
        } else {
            self.overflowed.notify_one();
        }
    }

    /// Waits for messages and returns an encoded batch of up to about 1 MiB.
    pub(super) async fn batch(&self) -> Bytes {
        loop {
            let batch = lock(&self.waiting).pop();
            if !batch.is_empty() {
                return encode(&batch);
            }
            self.arrived.notified().await;
        }
    }

    /// Waits until a message has been dropped because the queue was full.
    pub(super) async fn overflowed(&self) {
        self.overflowed.notified().await;
    }

    /// Waits for the message that announces a snapshot.
    pub(super) async fn snapshot(&self) -> Message {
        loop {
            if let Some(message) = self.take_snapshot() {
                return message;
            }
            self.announced.notified().await;
        }
    }

    /// Removes and returns the pending snapshot message, if any.
    pub(super) fn take_snapshot(&self) -> Option<Message> {
        lock(&self.waiting).snapshot.take()
    }

    /// Whether a snapshot message is pending.
    pub(super) fn has_snapshot(&self) -> bool {
        lock(&self.waiting).snapshot.is_some()
    }

    /// Drops all queued messages after a connection failure. Raft resends them.
    pub(super) fn clear(&self) {
        let mut waiting = lock(&self.waiting);
        let messages = std::mem::take(&mut waiting.messages);
        waiting.bytes = 0;
        drop(waiting);
        drop(messages);
    }
}

impl Waiting {
    fn push(&mut self, message: Message) -> bool {
        let bytes = entry_bytes(&message);
        // Messages without entries are exempt from the byte limit: they are small, and elections depend on them.
        let fits = bytes == 0 || self.bytes + bytes <= BYTES_MAX;
        if !fits || self.messages.len() >= COUNT_MAX {
            return false;
        }
        self.bytes += bytes;
        self.messages.push_back(message);
        true
    }

    fn pop(&mut self) -> Vec<Message> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(message) = self.messages.pop_front() {
            let len = entry_bytes(&message);
            if bytes > 0 && bytes + len > BATCH_BYTES {
                self.messages.push_front(message);
                break;
            }
            bytes += len;
            self.bytes -= len;
            batch.push(message);
        }
        batch
    }
}

fn encode(batch: &[Message]) -> Bytes {
    let bytes: usize = batch.iter().map(entry_bytes).sum();
    let mut out = Vec::with_capacity(bytes + 64 * batch.len());
    for message in batch {
        if let Err(err) = message::append(message, &mut out) {
            tracing::error!(error = %err, to = message.to, "cannot encode a Raft message");
        }
    }
    out.into()
}

/// The size of a message's entries; 0 if it has none.
fn entry_bytes(message: &Message) -> usize {
    /// Estimated overhead of an entry in addition to its data.
    const HEAD: usize = 32;
    message.entries.iter().map(|entry| entry.data.len() + HEAD).sum()
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    fn append(index: u64, len: usize) -> Message {
        let entry = Entry { data: vec![0; len].into(), ..Entry::default() };
        Message { index, entries: vec![entry].into(), ..Message::default() }
    }

    fn heartbeat() -> Message {
        Message { msg_type: MessageType::MsgHeartbeat, ..Message::default() }
    }

    #[test]
    fn the_queue_is_bounded_and_still_accepts_heartbeats() {
        let mut waiting = Waiting::default();
        let taken = (0..1000).take_while(|index| waiting.push(append(*index, 1 << 20)));
        assert_eq!(taken.count(), 31, "32 MiB with the heads of entries");
        assert!(waiting.push(heartbeat()));
        assert!(waiting.push(append(0, 1)), "what is small still fits");
        let more = (0..100_000).take_while(|_| waiting.push(heartbeat()));
        assert_eq!(more.count(), COUNT_MAX - 33);
    }

    #[test]
    fn a_batch_is_short_and_keeps_the_order() {
        let mut waiting = Waiting::default();
        let lens = [600_000, 600_000, 10, 10, 2 << 20, 10];
        for (index, len) in (0..).zip(lens) {
            assert!(waiting.push(append(index, len)));
        }
        let batches: Vec<Vec<u64>> = std::iter::from_fn(|| Some(waiting.pop()))
            .map(|batch| batch.iter().map(|message| message.index).collect())
            .take_while(|batch: &Vec<u64>| !batch.is_empty())
            .collect();
        assert_eq!(batches, [vec![0], vec![1, 2, 3], vec![4], vec![5]]);
        assert_eq!(waiting.bytes, 0);
    }

    #[tokio::test]
    async fn an_overflow_is_reported_and_the_newest_snapshot_wins() {
        let queue = Queue::default();
        for index in 0..=COUNT_MAX as u64 {
            queue.push(append(index, 0));
        }
        queue.overflowed().await;
        for index in [1, 2] {
            queue.push(Message { msg_type: MessageType::MsgSnapshot, index, ..Message::default() });
        }
        assert_eq!(queue.snapshot().await.index, 2);
        assert!(!queue.has_snapshot());
        queue.clear();
        assert!(lock(&queue.waiting).pop().is_empty());
    }
}
