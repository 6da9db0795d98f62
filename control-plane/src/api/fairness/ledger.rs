//! Accounts for the CPU time that each user causes, and decides whether a request runs, waits or is rejected. Reads no
//! clock. Each flow has a token bucket, which refills more slowly while other users need the server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The size of a bucket, in CPU seconds: thousands of small writes, so that installing a large chart is never slowed.
const BURST: f64 = 2.0;
/// The greatest debt, in CPU seconds. It bounds how long a user stays slow after a flood.
const DEBT_MAX: f64 = 0.5;
/// The share of the cores for a user who is alone. The rest is for heartbeats, controllers and Raft.
const SHARE_ALONE: f64 = 0.5;
/// A user counts as active for this long after a request.
const ACTIVE: Duration = Duration::from_secs(2);
/// The estimated CPU seconds of a request or chunk outside its handler: TLS, system calls and Raft. It is charged only
/// beside other users, so that a user who is alone can use the whole server for cheap requests.
const OVERHEAD: f64 = 100e-6;
/// A flow in debt gets 429 beyond this many open requests. Clients with fewer are only delayed.
const QUEUE_MAX: u32 = 32;
/// Open requests of any flow: as many as one HTTP/2 connection carries, and a quarter of the store's queue.
const REQUESTS_MAX: u32 = 1024;
/// A user who is alone gets 429 only instead of a longer delay than this.
const DELAY_TOLERATED: Duration = Duration::from_secs(1);
/// The longest delay, well below the timeouts of clients.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Interval between removals of idle flows, and between log lines about one flow.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Kinds of traffic with separate budgets, so that a user's own flood spares their watches and leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Requests,
    Watches,
    Leases,
    /// Everything outside the Kubernetes API: Skiff's own routes, health checks and metrics.
    Other,
}

/// One user's traffic of one class.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Flow {
    pub(super) class: Class,
    pub(super) user: Arc<str>,
    pub(super) is_node: bool,
}

/// Why a request gets 429.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("has reached the limit of {0} open watches")]
    Watches(u32),
    #[error("has reached the limit of {REQUESTS_MAX} open requests")]
    Requests,
    #[error("uses more than their share of the server's CPU time (see --user-cpu-share)")]
    Share,
}

#[derive(Debug)]
struct Bucket {
    /// CPU seconds left at `updated`; negative in debt.
    credit: f64,
    updated: Instant,
    /// The moving average of the charges.
    usual_cost: f64,
    open: u32,
    /// When the work that was delayed last is expected to be paid for.
    reserved_until: Instant,
    is_logged: bool,
}

/// The buckets of all recent flows.
#[derive(Debug)]
pub(super) struct Ledger {
    /// CPU seconds per second for a user who is alone, and for one beside others.
    rates: (f64, f64),
    buckets: BTreeMap<Flow, Bucket>,
    /// The last two users who sent a request well within their budget. One of them differs from any given user.
    active: [Option<(Arc<str>, Instant)>; 2],
    swept: Instant,
}

impl Ledger {
    /// `share` is the fraction of the cores that a user gets beside others.
    pub(super) fn new(cores: f64, share: f64, now: Instant) -> Self {
        Self {
            rates: (cores * share.max(SHARE_ALONE), cores * share),
            buckets: BTreeMap::new(),
            active: [None, None],
            swept: now,
        }
    }

    /// Counts a request as open, and returns how long it must wait. The caller must [`Self::close`] it.
    pub(super) fn open(
        &mut self,
        flow: &Flow,
        watches_max: u32,
        now: Instant,
    ) -> Result<Duration, Rejection> {
        self.sweep(now);
        let (bucket, rate, is_contended) = self.bucket(flow, now);
        let is_watch = flow.class == Class::Watches;
        if is_watch && bucket.open >= watches_max {
            return Err(Rejection::Watches(watches_max));
        }
        if !is_watch && bucket.open >= REQUESTS_MAX {
            return Err(Rejection::Requests);
        }
        let tolerated = if is_contended { Duration::ZERO } else { DELAY_TOLERATED };
        if bucket.open >= QUEUE_MAX && bucket.delay(rate, now) > tolerated {
            return Err(Rejection::Share);
        }
        bucket.open += 1;
        let delay = bucket.reserve(rate, now);
        // Nodes and leader elections never pause, and two floods need no protection from each other.
        if bucket.credit > BURST / 2.0 && flow.class == Class::Requests && !flow.is_node {
            let [latest, earlier] = &mut self.active;
            let before = latest.replace((Arc::clone(&flow.user), now));
            if before.as_ref().is_some_and(|(user, _)| *user != flow.user) {
                *earlier = before;
            }
        }
        Ok(delay)
    }

    /// Charges a chunk of a response, and returns how long the next one must wait.
    pub(super) fn pace(&mut self, flow: &Flow, cost: Duration, now: Instant) -> Duration {
        let (bucket, rate, is_contended) = self.bucket(flow, now);
        bucket.charge(cost, is_contended);
        bucket.reserve(rate, now)
    }

    /// Ends a request, and charges its remaining cost.
    pub(super) fn close(&mut self, flow: &Flow, cost: Duration, now: Instant) {
        let (bucket, _, is_contended) = self.bucket(flow, now);
        bucket.charge(cost, is_contended);
        bucket.open = bucket.open.saturating_sub(1);
    }

    /// Whether a rejection of this flow is the first in a while.
    pub(super) fn should_log(&mut self, flow: &Flow) -> bool {
        let bucket = self.buckets.get_mut(flow);
        bucket.is_some_and(|bucket| !std::mem::replace(&mut bucket.is_logged, true))
    }

    /// A flow's refilled bucket, its rate, and whether it must make room for another user.
    fn bucket(&mut self, flow: &Flow, now: Instant) -> (&mut Bucket, f64, bool) {
        let ((alone, shared), mut active) = (self.rates, self.active.iter().flatten());
        let is_contended =
            shared < alone && active.any(|(user, at)| *user != flow.user && now < *at + ACTIVE);
        let rate = if is_contended { shared } else { alone };
        let bucket = self.buckets.entry(flow.clone()).or_insert(Bucket {
            credit: BURST,
            updated: now,
            usual_cost: 0.0,
            open: 0,
            reserved_until: now,
            is_logged: false,
        });
        let earned = now.saturating_duration_since(bucket.updated).as_secs_f64() * rate;
        bucket.credit = BURST.min(bucket.credit + earned);
        bucket.updated = bucket.updated.max(now);
        (bucket, rate, is_contended)
    }

    fn sweep(&mut self, now: Instant) {
        if now >= self.swept + SWEEP_INTERVAL {
            self.swept = now;
            self.buckets.retain(|_, bucket| {
                bucket.is_logged = false;
                bucket.open > 0 || now < bucket.updated + SWEEP_INTERVAL
            });
        }
    }
}

impl Bucket {
    fn charge(&mut self, cost: Duration, is_contended: bool) {
        let cost = cost.as_secs_f64() + if is_contended { OVERHEAD } else { 0.0 };
        self.credit = (self.credit - cost).max(-DEBT_MAX);
        self.usual_cost += (cost - self.usual_cost) / 8.0;
    }

    /// The time until the debt and all work that is already waiting are paid for.
    fn delay(&self, rate: f64, now: Instant) -> Duration {
        let queued = self.reserved_until.saturating_duration_since(now);
        // With this much credit the flood is over, even if delayed work still waits.
        if self.credit > DEBT_MAX {
            return Duration::ZERO;
        }
        seconds(-self.credit / rate).max(queued).min(DELAY_MAX)
    }

    /// Gives delayed work its own start time, so that it does not all resume at once.
    fn reserve(&mut self, rate: f64, now: Instant) -> Duration {
        let delay = self.delay(rate, now);
        if !delay.is_zero() {
            self.reserved_until = now + delay + seconds(self.usual_cost / rate).min(DELAY_MAX);
        }
        delay
    }
}

/// Zero for a negative number.
fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(user: &str, class: Class) -> Flow {
        Flow { class, user: user.into(), is_node: user == "node" }
    }

    /// Runs `loops` request loops of one user for a minute on two cores, beside a flow with ten requests a second.
    /// Returns the cores that the loops used in the last half, and whether any was rejected.
    fn flood(share: f64, loops: usize, cost_millis: u64, beside: &Flow) -> (f64, bool) {
        let (start, cost) = (Instant::now(), Duration::from_millis(cost_millis));
        let (mut ledger, own) = (Ledger::new(2.0, share, start), flow("flood", Class::Requests));
        let (mut due, mut used, mut rejected) =
            (vec![(start, false); loops], Duration::ZERO, false);
        for tick in 0..60_000 {
            let now = start + Duration::from_millis(tick);
            if tick % 100 == 0 {
                assert_eq!(ledger.open(beside, 10, now), Ok(Duration::ZERO));
                ledger.close(beside, Duration::from_micros(50), now);
            }
            for (at, is_open) in due.iter_mut().filter(|(at, _)| *at <= now) {
                if *is_open {
                    ledger.close(&own, cost, now);
                    used += cost * u32::from(tick >= 30_000);
                }
                let delay = ledger.open(&own, 10, now);
                (*at, *is_open) = (now + delay.unwrap_or(ACTIVE) + cost, delay.is_ok());
                rejected |= !*is_open;
            }
        }
        (used.as_secs_f64() / 30.0, rejected)
    }

    #[test]
    fn a_flood_gets_its_share_and_delays_no_other_flow() {
        use Class::{Leases, Requests, Watches};
        let cases = [
            ("beside a user", 0.05, 64, 2, ("ann", Requests), 0.1, true),
            ("one request at a time", 0.05, 1, 50, ("ann", Requests), 0.1, false),
            ("beside a node", 0.05, 64, 2, ("node", Requests), 1.0, false),
            ("beside a leader election", 0.05, 64, 2, ("ann", Leases), 1.0, false),
            ("expensive, beside its own watches", 0.05, 64, 50, ("flood", Watches), 1.0, true),
            ("with the whole server as its share", 1.0, 64, 2, ("ann", Requests), 2.0, false),
        ];
        for (name, share, loops, cost, (user, class), expected, is_rejected) in cases {
            let (cores, rejected) = flood(share, loops, cost, &flow(user, class));
            assert!((0.8..1.2).contains(&(cores / expected)), "{name}: {cores}");
            assert_eq!(rejected, is_rejected, "{name}");
        }
    }

    #[test]
    fn open_requests_are_limited_and_idle_flows_are_forgotten() {
        let cases = [
            (Class::Watches, 5, Rejection::Watches(5)),
            (Class::Requests, REQUESTS_MAX, Rejection::Requests),
        ];
        for (class, most, rejection) in cases {
            let (now, ann) = (Instant::now(), flow("ann", class));
            let mut ledger = Ledger::new(2.0, 0.05, now);
            assert!((0..most).all(|_| ledger.open(&ann, 5, now).is_ok()));
            let now = now + 2 * SWEEP_INTERVAL;
            assert_eq!(ledger.open(&ann, 5, now), Err(rejection));
            (0..most).for_each(|_| ledger.close(&ann, Duration::ZERO, now));
            ledger.sweep(now + 2 * SWEEP_INTERVAL);
            assert!(ledger.buckets.is_empty());
        }
    }
}
