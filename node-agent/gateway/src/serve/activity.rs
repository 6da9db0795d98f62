//! Tracks the I/O of a client connection to detect that it is idle, slow to send headers or not reading.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use super::HEAD_TIME_MAX;
use crate::locks::lock;
use crate::serve::proxy::Tunnel;

/// How long a client may leave response data unread.
const UNREAD_MAX: Duration = Duration::from_secs(60);

/// Stalled responses are counted in time buckets (periods) of this length, so that no response needs its own timer. A
/// response may stall for three full periods.
const PERIOD: Duration = Duration::from_secs(UNREAD_MAX.as_secs() / 3);

/// Number of period counters: three full periods and the current one.
const PERIODS: usize = 4;

/// The period in which a response started waiting for its client.
#[derive(Debug)]
pub(crate) struct StallPeriod(usize);

/// The counters of one connection. Only the connection's worker thread uses them, so relaxed ordering is enough.
#[derive(Default)]
pub(crate) struct Activity {
    /// Requests whose response has not finished.
    open: AtomicU32,
    begun: AtomicU64,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
    /// The value of `read_bytes` when the last request began or ended.
    read_at_begin: AtomicU64,
    /// The last write would have blocked.
    blocked: AtomicBool,
    /// Number of responses stalled by HTTP/2 flow control, by the period in which they stalled.
    waiting: [AtomicU32; PERIODS],
    period: AtomicUsize,
    tunnel: Mutex<Option<Tunnel>>,
    pub(super) request_line: super::request_line::RequestLine,
}

/// The result of checking a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionState {
    /// A request or response is in progress.
    Busy,
    /// No request is in progress.
    Idle,
    /// The connection must be closed.
    Stuck(Stuck),
}

/// Why a connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stuck {
    /// The client did not send the request headers in time.
    Head,
    /// The client does not read.
    Unread,
}

/// State carried from one check of a connection to the next.
#[derive(Debug, Default)]
pub(super) struct CheckState {
    /// How long the request headers have been incomplete.
    head: Duration,
    /// How long writes have made no progress.
    blocked: Duration,
    /// Time since the current period started.
    period: Duration,
    written_bytes: u64,
}

impl Activity {
    pub(crate) fn begin(&self) {
        self.open.fetch_add(1, Ordering::Relaxed);
        self.begun.fetch_add(1, Ordering::Relaxed);
        let read = self.read_bytes.load(Ordering::Relaxed);
        self.read_at_begin.store(read, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
        // Body bytes read so far must not be mistaken for the start of the next request.
        let read = self.read_bytes.load(Ordering::Relaxed);
        self.read_at_begin.store(read, Ordering::Relaxed);
    }

    pub(super) fn read(&self, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(0);
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn written(&self, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(0);
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn set_blocked(&self, blocked: bool) {
        self.blocked.store(blocked, Ordering::Relaxed);
    }

    /// Registers a response that is waiting for the client to read.
    pub(crate) fn wait(&self) -> StallPeriod {
        let period = self.period.load(Ordering::Relaxed);
        if let Some(count) = self.waiting.get(period) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        StallPeriod(period)
    }

    /// Unregisters a response that `wait` registered.
    pub(crate) fn resume(&self, StallPeriod(period): StallPeriod) {
        if let Some(count) = self.waiting.get(period) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Starts the next period when it is due. Returns whether a response has stalled for three full periods.
    fn has_stalled_response(&self, earlier: &mut CheckState, since: Duration) -> bool {
        earlier.period += since;
        if earlier.period < PERIOD {
            return false;
        }
        let next = (self.period.load(Ordering::Relaxed) + 1) % PERIODS;
        let waiting = self.waiting.get(next);
        if waiting.is_some_and(|count| count.load(Ordering::Relaxed) > 0) {
            return true;
        }
        earlier.period = Duration::ZERO;
        self.period.store(next, Ordering::Relaxed);
        false
    }

    /// Total bytes read and written.
    pub(crate) fn moved_bytes(&self) -> u64 {
        let read = self.read_bytes.load(Ordering::Relaxed);
        read.wrapping_add(self.written_bytes())
    }

    /// Bytes written to the client.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Whether any response is unfinished.
    pub(super) fn has_requests(&self) -> bool {
        self.open.load(Ordering::Relaxed) > 0
    }

    /// Number of requests started so far.
    pub(super) fn begun(&self) -> u64 {
        self.begun.load(Ordering::Relaxed)
    }

    /// Stores the tunnel that takes over the connection after the 101 response is sent.
    pub(crate) fn switch(&self, tunnel: Tunnel) {
        *lock(&self.tunnel) = Some(tunnel);
    }

    pub(super) fn take_tunnel(&self) -> Option<Tunnel> {
        lock(&self.tunnel).take()
    }

    /// Checks the connection's state and timeouts. `since` is the time since the previous check.
    pub(super) fn check(&self, earlier: &mut CheckState, since: Duration) -> ConnectionState {
        if self.has_stalled_response(earlier, since) {
            return ConnectionState::Stuck(Stuck::Unread);
        }
        let written = self.written_bytes();
        let moved = written != std::mem::replace(&mut earlier.written_bytes, written);
        if self.blocked.load(Ordering::Relaxed) {
            earlier.blocked = if moved { Duration::ZERO } else { earlier.blocked + since };
            if earlier.blocked >= UNREAD_MAX {
                return ConnectionState::Stuck(Stuck::Unread);
            }
            // Busy even if the request has finished: the rest of its response is still buffered.
            return ConnectionState::Busy;
        }
        earlier.blocked = Duration::ZERO;
        if self.has_requests() {
            earlier.head = Duration::ZERO;
            return ConnectionState::Busy;
        }
        let read = self.read_bytes.load(Ordering::Relaxed);
        if read == self.read_at_begin.load(Ordering::Relaxed) {
            earlier.head = Duration::ZERO;
            return ConnectionState::Idle;
        }
        earlier.head += since;
        if earlier.head >= HEAD_TIME_MAX {
            return ConnectionState::Stuck(Stuck::Head);
        }
        ConnectionState::Busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn looks(activity: &Activity, earlier: &mut CheckState, seconds: u64) -> ConnectionState {
        (0..seconds).map(|_| activity.check(earlier, SECOND)).last().unwrap()
    }

    #[test]
    fn a_connection_is_idle_busy_or_stuck() {
        let (activity, mut earlier) = (Activity::default(), CheckState::default());
        assert_eq!(looks(&activity, &mut earlier, 100), ConnectionState::Idle, "nothing came");
        activity.read(3);
        assert_eq!(looks(&activity, &mut earlier, 14), ConnectionState::Busy, "a head began");
        activity.read(3);
        let slow = looks(&activity, &mut earlier, 1);
        assert!(matches!(slow, ConnectionState::Stuck(_)), "it drips for too long: {slow:?}");
    }

    #[test]
    fn a_request_may_take_its_time_and_its_end_is_idleness() {
        let (activity, mut earlier) = (Activity::default(), CheckState::default());
        activity.read(100);
        activity.begin();
        assert_eq!(looks(&activity, &mut earlier, 1000), ConnectionState::Busy);
        activity.read(100);
        activity.end();
        assert_eq!(looks(&activity, &mut earlier, 1), ConnectionState::Idle);
    }

    #[test]
    fn a_client_that_reads_nothing_is_stuck_and_a_slow_one_is_not() {
        let (activity, mut earlier) = (Activity::default(), CheckState::default());
        activity.begin();
        activity.set_blocked(true);
        activity.written(1);
        assert_eq!(looks(&activity, &mut earlier, 59), ConnectionState::Busy);
        activity.written(1);
        assert_eq!(looks(&activity, &mut earlier, 60), ConnectionState::Busy);
        activity.end();
        activity.written(1);
        let last = looks(&activity, &mut earlier, 1);
        assert_eq!(last, ConnectionState::Busy, "the end of the answer is on its way");
        assert!(matches!(looks(&activity, &mut earlier, 60), ConnectionState::Stuck(_)));
    }

    #[test]
    fn a_response_blocked_by_its_client_marks_the_connection_stuck_despite_other_traffic() {
        let (activity, mut earlier) = (Activity::default(), CheckState::default());
        activity.begin();
        for _ in 0..300 {
            // Two responses are blocked for overlapping periods, but neither long enough to count as stuck.
            let period = activity.wait();
            assert_eq!(looks(&activity, &mut earlier, 30), ConnectionState::Busy);
            let other = activity.wait();
            activity.resume(period);
            assert_eq!(looks(&activity, &mut earlier, 25), ConnectionState::Busy);
            activity.resume(other);
        }
        let held_up = activity.wait();
        for second in 1..=UNREAD_MAX.as_secs() {
            activity.written(1);
            let moving = activity.wait();
            let look = looks(&activity, &mut earlier, 1);
            assert_eq!(look, ConnectionState::Busy, "after {second} seconds");
            activity.resume(moving);
        }
        let last = looks(&activity, &mut earlier, PERIOD.as_secs());
        assert_eq!(last, ConnectionState::Stuck(Stuck::Unread));
        activity.resume(held_up);
        assert_eq!(looks(&activity, &mut earlier, 1), ConnectionState::Busy);
    }
}
