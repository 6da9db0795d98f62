//! Holds a backend's requests while no pod is ready, after a loss or for a scale from zero, and counts them for its
//! autoscaler. A backend that serves, and has none, costs two atomic loads per request.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use skiff_api::usage::{Duty, Traffic};
use skiff_network::catalog::Outage;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, timeout};

use super::BackendError;
use crate::locks::lock;

/// Maximum held requests per backend. All of them are released to the first ready pod at once.
const HELD_MAX: usize = 1024;
/// Maximum time that a request is held. Most clients time out sooner.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// How often a held request tries again if nothing changes. A restarted program opens its port without notice.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a stopping pod has to end its streams itself, while requests wait for its successor.
const STREAM_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The window over which the reported rates are averaged.
const WINDOW: Duration = Duration::from_secs(11);

/// The traffic counters and held requests of one backend.
#[derive(Debug)]
pub(crate) struct Demand {
    counts: AtomicBool,
    holds: AtomicBool,
    /// Whether any pod is ready. Terminating pods do not count.
    ready: watch::Sender<bool>,
    /// Whether only pods that are being stopped are left.
    leaving: watch::Sender<bool>,
    outage: Mutex<Outage>,
    /// Whether the outage has seen a loss since the last response.
    is_down: AtomicBool,
    hold_slots: Semaphore,
    requests: AtomicU64,
    responses: AtomicU64,
    latency_micros: AtomicU64,
    recent: Mutex<Recent>,
}

#[derive(Debug, Default)]
struct Recent {
    /// Requests, responses and total latency at each recent report, oldest first.
    samples: VecDeque<(Instant, [u64; 3])>,
    idle_since: Option<Instant>,
}

/// A request's place among the held ones. It keeps that until a pod has answered.
pub(crate) struct Hold<'a> {
    demand: &'a Demand,
    since: Instant,
    _slot: SemaphorePermit<'a>,
}

impl Hold<'_> {
    /// Waits until another attempt is worth it.
    pub(crate) async fn pause(&self) -> Result<(), BackendError> {
        if self.since.elapsed() >= HOLD_MAX {
            return Err(BackendError::NoEndpoints);
        }
        timeout(RETRY_INTERVAL, self.demand.ready.subscribe().changed()).await.ok();
        Ok(())
    }
}

/// Records a request's latency when dropped, so cancelled requests count too.
pub(crate) struct Stopwatch<'a>(&'a Demand, Instant);

impl Drop for Stopwatch<'_> {
    fn drop(&mut self) {
        let micros = self.1.elapsed().as_micros().try_into().unwrap_or(0);
        self.0.latency_micros.fetch_add(micros, Relaxed);
        self.0.responses.fetch_add(1, Relaxed);
    }
}

impl Demand {
    pub(super) fn new() -> Self {
        Self {
            counts: false.into(),
            holds: false.into(),
            ready: watch::Sender::new(false),
            leaving: watch::Sender::new(false),
            outage: Mutex::default(),
            is_down: false.into(),
            hold_slots: Semaphore::new(HELD_MAX),
            requests: 0.into(),
            responses: 0.into(),
            latency_micros: 0.into(),
            recent: Mutex::default(),
        }
    }

    pub(crate) fn set_duty(&self, duty: Option<Duty>) {
        self.holds.store(duty == Some(Duty::Hold), Relaxed);
        if self.counts.swap(duty.is_some(), Relaxed) != duty.is_some() {
            *lock(&self.recent) = Recent::default();
        }
    }

    pub(super) fn set_ready(&self, is_ready: bool) {
        self.ready.send_replace(is_ready);
    }

    pub(super) fn set_leaving(&self, is_leaving: bool) {
        let replace = |known: &mut bool| std::mem::replace(known, is_leaving) != is_leaving;
        if self.leaving.send_if_modified(replace) && !is_leaving {
            lock(&self.outage).stopped(Instant::now().into_std());
        }
    }

    /// Completes when the streams should end. Many programs close their port at the stop signal, and then wait for their
    /// connections, so one stream would keep the site down for the whole grace period.
    pub(super) fn end_of_streams(&self) -> impl Future<Output = ()> + use<> {
        let mut leaving = self.leaving.subscribe();
        let ready = self.ready.subscribe();
        async move {
            while leaving.wait_for(|is_leaving| *is_leaving).await.is_ok() {
                sleep(STREAM_GRACE_PERIOD).await;
                if !*ready.borrow() {
                    return;
                }
            }
            // The route is gone, and nobody waits for the pod.
            std::future::pending().await
        }
    }

    /// Follows the service's slices.
    pub(super) fn observe(&self, awaited: Option<&Arc<str>>, is_ready: bool) {
        let mut outage = lock(&self.outage);
        outage.observe(awaited, is_ready, Instant::now().into_std());
        self.is_down.store(!is_ready, Relaxed);
    }

    /// Notes that no pod takes connections, which a gateway sees before the slices say so.
    pub(crate) fn refused(&self) {
        let mut outage = lock(&self.outage);
        outage.lose(Instant::now().into_std());
        self.is_down.store(true, Relaxed);
    }

    /// Notes a response.
    pub(crate) fn answered(&self) {
        if self.is_down.load(Relaxed) {
            let mut outage = lock(&self.outage);
            outage.regain(Instant::now().into_std());
            self.is_down.store(false, Relaxed);
        }
    }

    /// Whether a request that finds no pod should wait for one.
    pub(crate) fn is_patient(&self) -> bool {
        lock(&self.outage).until().is_some_and(|until| Instant::now().into_std() < until)
    }

    /// Takes a place among the held requests.
    pub(crate) fn begin_hold(&self) -> Result<Hold<'_>, BackendError> {
        let slot = self.hold_slots.try_acquire().map_err(|_| BackendError::TooManyHeld)?;
        Ok(Hold { demand: self, since: Instant::now(), _slot: slot })
    }

    /// Counts a request and, if scale from zero is enabled, holds it until a pod is ready. The first held request
    /// notifies `urgent`, which triggers an immediate report to the servers.
    pub(crate) async fn admit(
        &self,
        urgent: &Notify,
    ) -> Result<Option<Stopwatch<'_>>, BackendError> {
        if !self.counts.load(Relaxed) {
            return Ok(None);
        }
        self.requests.fetch_add(1, Relaxed);
        if self.holds.load(Relaxed) && !*self.ready.borrow() {
            Box::pin(self.hold(urgent)).await?;
        }
        Ok(Some(Stopwatch(self, Instant::now())))
    }

    async fn hold(&self, urgent: &Notify) -> Result<(), BackendError> {
        let is_first = !self.is_held();
        let _hold = self.begin_hold()?;
        if is_first {
            urgent.notify_one();
        }
        let mut ready = self.ready.subscribe();
        let waited = timeout(HOLD_MAX, ready.wait_for(|ready| *ready)).await;
        waited.map(drop).map_err(|_| BackendError::NoEndpoints)
    }

    fn is_held(&self) -> bool {
        self.hold_slots.available_permits() < HELD_MAX
    }

    /// Samples the backend's traffic for the gateway's report to the servers. `is_busy` returns whether any pod has a
    /// request in flight.
    pub(super) fn traffic(&self, is_busy: impl Fn() -> bool) -> Option<Traffic> {
        let mut recent = self.counts.load(Relaxed).then(|| lock(&self.recent))?;
        let (now, is_held) = (Instant::now(), self.is_held());
        let counted = [&self.requests, &self.responses, &self.latency_micros]
            .map(|counter| counter.load(Relaxed));
        let is_same = recent.samples.back().is_some_and(|(_, last)| *last == counted);
        if !is_same || is_held || is_busy() || !self.holds.load(Relaxed) {
            recent.idle_since = None;
        }
        let idle = now - *recent.idle_since.get_or_insert(now);
        recent.samples.retain(|(at, _)| now - *at < WINDOW);
        recent.samples.push_back((now, counted));
        let (began, first) = *recent.samples.front()?;
        let millis = (now - began).as_millis().max(1000);
        let rate = |last: u64, first| {
            (u128::from(last.wrapping_sub(first)) * 1_000_000 / millis)
                .try_into()
                .unwrap_or(u64::MAX)
        };
        Some(Traffic {
            requests: rate(counted[0], first[0]),
            answers: rate(counted[1], first[1]),
            latency_micros: rate(counted[2], first[2]),
            idle_millis: idle.as_millis().try_into().unwrap_or(u64::MAX),
            is_held,
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    fn holding() -> (Demand, Notify) {
        let demand = Demand::new();
        demand.set_duty(Some(Duty::Hold));
        (demand, Notify::new())
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_held_within_bounds_until_a_pod_is_ready() {
        let (demand, urgent) = holding();
        let ask = || async { demand.admit(&urgent).await.err() };
        let start = async {
            urgent.notified().await;
            sleep(HOLD_MAX / 2).await;
            assert!(demand.traffic(|| false).unwrap().is_held);
            demand.set_ready(true);
        };
        let (all, ()) = tokio::join!(join_all((0..=HELD_MAX).map(|_| ask())), start);
        assert_eq!(all.into_iter().flatten().collect::<Vec<_>>(), [BackendError::TooManyHeld]);
        assert_eq!(demand.traffic(|| false).unwrap().latency_micros, 0);
        demand.set_ready(false);
        assert_eq!(ask().await, Some(BackendError::NoEndpoints));
        demand.set_duty(Some(Duty::Count));
        assert_eq!(ask().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn rates_cover_the_window_and_an_open_request_is_not_idle() {
        let (demand, urgent) = holding();
        let report = |is_busy| {
            let of = demand.traffic(|| is_busy).unwrap();
            (of.requests, of.latency_micros.checked_div(of.answers), of.idle_millis)
        };
        demand.set_ready(true);
        assert_eq!(report(false), (0, None, 0));
        let request = demand.admit(&urgent).await;
        sleep(Duration::from_secs(2)).await;
        drop(request);
        assert_eq!(report(false), (500, Some(2_000_000), 0));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(report(false), (0, None, 10_000));
        assert_eq!(report(true), (0, None, 0));
    }
}
