//! Linearizable reads (ReadIndex): finds the index that must be applied before a read can be served.
//!
//! raft-rs silently drops a request while there is no leader or before a leader's first commit. So each request is
//! repeated with a new context until it succeeds or times out. raft-rs compares contexts only by their bytes, so they
//! must be unique across members and restarts.

use std::time::{Duration, Instant};

use raft::ReadState;
use tokio::sync::oneshot;

/// Receives the index to wait for; dropped on timeout.
pub(crate) type ReadRequest = oneshot::Sender<u64>;

/// A ReadIndex request takes one round trip among peers. After this long it is assumed lost and repeated.
const RETRY: Duration = Duration::from_millis(200);
/// Timeout for a read; much longer than an election takes.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Batches reads: all requests that arrive during one ReadIndex round share the next round.
#[derive(Debug)]
pub(super) struct Reads {
    /// The member id and a number that differs after each restart. They prefix every ReadIndex context (request id) to
    /// make it unique.
    origin: [u64; 2],
    last_context: u64,
    in_flight: Option<Round>,
    next: Vec<(ReadRequest, Instant)>,
}

#[derive(Debug)]
struct Round {
    /// The ReadIndex contexts (request ids) sent for this round, one per attempt. A response to any of them completes
    /// the round.
    contexts: Vec<Vec<u8>>,
    sent_at: Instant,
    requests: Vec<(ReadRequest, Instant)>,
}

impl Reads {
    /// Creates the read queue of `member`. `incarnation` must differ after each restart.
    pub(super) const fn new(member: u64, incarnation: u64) -> Self {
        Self { origin: [member, incarnation], last_context: 0, in_flight: None, next: Vec::new() }
    }

    /// Queues requests for the next round. The store limits their number.
    pub(super) fn add(&mut self, requests: Vec<ReadRequest>, now: Instant) {
        let requests = requests.into_iter();
        self.next.extend(requests.map(|request| (request, now)));
    }

    /// The context for a ReadIndex request, if one is due now.
    pub(super) fn next_request(&mut self, now: Instant) -> Option<Vec<u8>> {
        let fresh = |since: &Instant| now.saturating_duration_since(*since) < READ_TIMEOUT;
        let round = match &mut self.in_flight {
            Some(round) => {
                if now.saturating_duration_since(round.sent_at) < RETRY {
                    return None;
                }
                round.requests.retain(|(_, since)| fresh(since));
                round
            }
            None if self.next.is_empty() => return None,
            None => {
                let requests = std::mem::take(&mut self.next);
                self.in_flight.insert(Round { contexts: Vec::new(), sent_at: now, requests })
            }
        };
        if round.requests.is_empty() {
            self.in_flight = None;
            return None;
        }
        self.last_context += 1;
        round.sent_at = now;
        let [member, incarnation] = self.origin;
        let context = [member, incarnation, self.last_context].map(u64::to_be_bytes).concat();
        round.contexts.push(context.clone());
        Some(context)
    }

    /// Completes the current round if one of Raft's read `states` matches it.
    pub(super) fn complete(&mut self, states: Vec<ReadState>) {
        for state in states {
            let completed =
                self.in_flight.take_if(|round| round.contexts.contains(&state.request_ctx));
            for (request, _) in completed.into_iter().flat_map(|round| round.requests) {
                // The reader may no longer be waiting.
                let _gone = request.send(state.index);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete(context: Vec<u8>, index: u64) -> Vec<ReadState> {
        vec![ReadState { index, request_ctx: context }]
    }

    #[test]
    fn a_lost_read_response_is_retried_and_finally_times_out() {
        let (mut reads, start) = (Reads::new(1, 7), Instant::now());
        let (request, mut reply) = oneshot::channel();
        reads.add(vec![request], start);
        let first = reads.next_request(start).unwrap();
        assert_eq!(reads.next_request(start), None, "it is under way");
        let second = reads.next_request(start + RETRY).unwrap();
        assert_ne!(first, second, "contexts are unique");
        assert!(reply.try_recv().is_err());
        assert_eq!(reads.next_request(start + READ_TIMEOUT), None);
        assert_eq!(reply.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[test]
    fn read_contexts_differ_between_members_and_restarts() {
        let start = Instant::now();
        let context = |member, incarnation| {
            let mut reads = Reads::new(member, incarnation);
            reads.add(vec![oneshot::channel().0], start);
            reads.next_request(start).unwrap()
        };
        assert_ne!(context(1, 7), context(2, 7));
        assert_ne!(context(1, 7), context(1, 8));
    }

    #[test]
    fn a_late_response_to_an_earlier_attempt_counts_but_not_for_later_reads() {
        let (mut reads, start) = (Reads::new(1, 7), Instant::now());
        let (early, mut early_reply) = oneshot::channel();
        let (late, mut late_reply) = oneshot::channel();
        reads.add(vec![early], start);
        let context = reads.next_request(start).unwrap();
        reads.next_request(start + RETRY).unwrap();
        reads.add(vec![late], start);
        reads.complete(complete(context.clone(), 7));
        assert_eq!(early_reply.try_recv(), Ok(7));
        reads.complete(complete(context, 7));
        assert!(late_reply.try_recv().is_err(), "it came after the asking");
        let context = reads.next_request(start + RETRY).unwrap();
        reads.complete(complete(context, 9));
        assert_eq!(late_reply.try_recv(), Ok(9));
    }
}
