//! Drains a deleted pod: before its containers are signalled, waits until no node or gateway sends it new connections,
//! and it has finished the gateways' requests. Many programs exit at their signal without finishing them.
//!
//! Every wait has a timeout, after which the pod stops anyway.

use std::sync::Arc;
use std::time::Duration;

use skiff_api::Revision;
use skiff_network::Catalog;
use skiff_network::catalog::DrainState;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::PodWorker;
use crate::runtime::PodRef;
use crate::servers::{Drain, Servers};
use crate::sync::actions::{Stop, StopReason};

/// How long to wait until this node sees that a deleted pod was removed from its Services' endpoints. That takes one
/// controller pass and one watch event.
const SEEN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait until all nodes and gateways have applied the pod's removal from its Services. A node that takes
/// longer is unhealthy and must not delay a rollout.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the server holds each long-poll request while waiting for all nodes to apply the new endpoints.
const LONG_POLL: Duration = Duration::from_secs(1);

/// How long a pod may take for its requests while other pods serve.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(30);

/// How long it may take while new requests wait for its successor.
const GAP_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two questions to a server.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl PodWorker {
    /// If the pod is being deleted and backs a Service, waits until it has no traffic. Returns by how much that postpones
    /// its grace period.
    pub(super) async fn drain(&self, stops: &[Stop]) -> Duration {
        let deleted = stops.iter().find(|stop| stop.why == StopReason::Deleted);
        let (Some(pod), Some(stop)) = (&self.desired, deleted) else {
            return Duration::ZERO;
        };
        // Skip `hostNetwork` pods: their clients use the node's address and are unaware of the pod.
        if stop.grace.is_zero() || pod.host_network() {
            return Duration::ZERO;
        }
        let began = Instant::now();
        let drained = until_drained(self.tools.catalog.clone(), &*self.tools.servers, &self.pod);
        if pod.is_halting {
            // The host waits only for the grace periods.
            timeout(stop.grace / 2, drained).await.ok();
            return Duration::ZERO;
        }
        drained.await;
        began.elapsed()
    }
}

async fn until_drained(
    catalog: watch::Receiver<Arc<Catalog>>,
    servers: &dyn Servers,
    pod: &PodRef,
) {
    let began = Instant::now();
    let Ok(Some(revision)) = timeout(SEEN_TIMEOUT, out_of_services(catalog.clone(), pod)).await
    else {
        return;
    };
    let applied_by = Instant::now() + APPLIED_TIMEOUT;
    let mut state = Drain::Lagging;
    loop {
        let leaves_gap = catalog.borrow().leaves_gap(&pod.namespace, &pod.uid);
        let finished_by = began + if leaves_gap { GAP_TIMEOUT } else { REQUESTS_TIMEOUT };
        let end = if state == Drain::Finishing { finished_by } else { applied_by };
        if Instant::now() >= end {
            tracing::warn!(%pod, waited = ?began.elapsed(), ?state, "timed out draining the pod; it may still have traffic");
            return;
        }
        match timeout_at(end, servers.drain(pod, revision, LONG_POLL)).await {
            Ok(Ok(Drain::Done)) => return,
            Ok(Ok(now)) => state = now,
            Ok(Err(error)) => {
                tracing::debug!(error = %Chain(&error), "cannot check whether a pod still has traffic");
            }
            Err(_) => continue,
        }
        sleep_until(end.min(Instant::now() + POLL_INTERVAL)).await;
    }
}

/// Waits until no Service routes new connections to the pod, and returns the endpoints revision that made this change.
/// `None` if the pod is not an endpoint of any Service.
async fn out_of_services(
    mut catalog: watch::Receiver<Arc<Catalog>>,
    pod: &PodRef,
) -> Option<Revision> {
    loop {
        let known = Arc::clone(&catalog.borrow_and_update());
        if known.synced {
            match known.drain_state(&pod.namespace, &pod.uid) {
                DrainState::NoEndpoint => return None,
                DrainState::DrainingSince(revision) => return Some(revision),
                DrainState::StillReceiving => {}
            }
        }
        catalog.changed().await.ok()?;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Value, json};
    use skiff_api::{Key, Kind, Reason, Status};
    use skiff_client::{ClientError, Event};

    use tokio::time::sleep;

    use super::*;
    use crate::servers::{ApiFuture, Presence};

    /// A fake server that gives a fixed response to every `drain` request after a fixed delay.
    struct Fixed(Option<Drain>, Duration);

    impl Servers for Fixed {
        fn token<'a>(
            &'a self,
            _: &'a crate::pod::DesiredPod,
            _: &'a crate::pod::service_account::TokenSpec,
        ) -> ApiFuture<'a, String> {
            Box::pin(std::future::pending())
        }

        fn drain<'a>(&'a self, _: &'a PodRef, _: Revision, _: Duration) -> ApiFuture<'a, Drain> {
            Box::pin(async move {
                sleep(self.1).await;
                let status = || Status::failure(Reason::ServiceUnavailable, "away");
                self.0.ok_or_else(|| ClientError::Status(Box::new(status())))
            })
        }

        fn read<'a>(&'a self, _: &'a Key) -> ApiFuture<'a, Option<Value>> {
            Box::pin(async { Ok(None) })
        }

        fn report<'a>(&'a self, _: &'a PodRef, _: Value) -> ApiFuture<'a, Presence> {
            Box::pin(async { Ok(Presence::Gone) })
        }

        fn confirm<'a>(&'a self, _: &'a PodRef) -> ApiFuture<'a, ()> {
            Box::pin(async { Ok(()) })
        }

        fn needed_images<'a>(&'a self, _: &'a [String]) -> ApiFuture<'a, BTreeSet<String>> {
            Box::pin(async { Ok(BTreeSet::new()) })
        }

        fn create_event<'a>(&'a self, _: &'a str, _: Value) -> ApiFuture<'a, ()> {
            Box::pin(async { Ok(()) })
        }

        fn patch_event<'a>(&'a self, _: &'a Key, _: Value) -> ApiFuture<'a, Presence> {
            Box::pin(async { Ok(Presence::Gone) })
        }
    }

    /// A Service catalog in which the pod `u` is a ready or unready endpoint, or no endpoint if `endpoint` is `None`.
    fn catalog(endpoint: Option<bool>) -> Arc<Catalog> {
        let mut catalog = Catalog::default();
        catalog.synced = true;
        if let Some(ready) = endpoint {
            let slice = json!({"metadata": {"namespace": "d", "name": "s", "resourceVersion": "7",
                    "labels": {"kubernetes.io/service-name": "web"}},
                "addressType": "IPv4", "endpoints": [{"addresses": ["10.42.0.2"],
                    "conditions": {"ready": ready, "serving": true, "terminating": !ready},
                    "targetRef": {"kind": "Pod", "name": "p", "uid": "u"}}]});
            catalog.apply(Kind::EndpointSlice, Event::Applied(slice));
        }
        Arc::new(catalog)
    }

    #[tokio::test(start_paused = true)]
    async fn a_pod_is_waited_for_as_long_as_somebody_may_send_to_it() {
        let pod = PodRef { namespace: "d".into(), name: "p".into(), uid: "u".into() };
        let at_once = Duration::ZERO;
        let unsynced = || Arc::new(Catalog::default());
        let done = || Fixed(Some(Drain::Done), at_once);
        let finishing = || Fixed(Some(Drain::Finishing), at_once);
        let mut replaced = Catalog::clone(&catalog(Some(false)));
        let successor = json!({"metadata": {"namespace": "d", "name": "t", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "endpoints": [{"addresses": ["10.42.0.3"]}]});
        replaced.apply(Kind::EndpointSlice, Event::Applied(successor));
        let slow = |state, millis| Fixed(Some(state), Duration::from_millis(millis));
        // Columns: case name, initial catalog, catalog after 500 ms, fake server, expected wait in milliseconds.
        let cases = [
            ("nobody's endpoint", catalog(None), None, done(), 0),
            ("all have seen it", catalog(Some(false)), None, done(), 0),
            (
                "the news come late",
                catalog(Some(true)),
                Some(catalog(Some(false))),
                slow(Drain::Done, 300),
                800,
            ),
            ("no news", catalog(Some(true)), None, done(), 2000),
            ("nothing known yet", unsynced(), None, done(), 2000),
            (
                "somebody does not follow",
                catalog(Some(false)),
                None,
                slow(Drain::Lagging, 1000),
                3000,
            ),
            ("no server answers", catalog(Some(false)), None, Fixed(None, at_once), 3000),
            ("a long request, while visitors wait", catalog(Some(false)), None, finishing(), 5000),
            ("a long request, beside a successor", Arc::new(replaced), None, finishing(), 30_000),
        ];
        for (name, first, then, servers, expected) in cases {
            let (tell, told) = watch::channel(first);
            let news = async {
                sleep(Duration::from_millis(500)).await;
                if let Some(then) = then {
                    tell.send_replace(then);
                }
                std::future::pending::<()>().await;
            };
            let began = Instant::now();
            tokio::select! {
                () = until_drained(told, &servers, &pod) => {}
                () = news => {}
            }
            assert_eq!(began.elapsed().as_millis(), expected, "{name}");
        }
    }
}
