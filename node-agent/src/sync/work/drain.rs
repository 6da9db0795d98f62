//! Drains a deleted pod: before its containers are signalled, waits until no node or gateway sends it new connections.
//! Otherwise a node with stale endpoints would send traffic to a closed port.
//!
//! Every wait has a timeout and counts against the pod's grace period. After a timeout, the pod stops anyway.

use std::sync::Arc;
use std::time::Duration;

use skiff_api::Revision;
use skiff_network::Catalog;
use skiff_network::catalog::DrainState;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::PodWorker;
use crate::runtime::PodRef;
use crate::servers::Servers;
use crate::sync::actions::{Stop, StopReason};

/// How long to wait until this node sees that a deleted pod was removed from its Services' endpoints. That takes one
/// controller pass and one watch event.
const SEEN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait until all nodes and gateways have applied the pod's removal from its Services. A node that takes
/// longer is unhealthy and must not delay a rollout.
const APPLIED_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the server holds each long-poll request while waiting for all nodes to apply the new endpoints.
const LONG_POLL: Duration = Duration::from_secs(1);

/// Retry delay after a failed request.
const RETRY: Duration = Duration::from_millis(200);

impl PodWorker {
    /// If the pod is being deleted and backs a Service, waits until it receives no new connections.
    pub(super) async fn drain(&self, stops: &[Stop]) {
        let deleted = stops.iter().find(|stop| stop.why == StopReason::Deleted);
        let (Some(pod), Some(stop)) = (&self.desired, deleted) else {
            return;
        };
        // Skip `hostNetwork` pods: their clients use the node's address and are unaware of the pod.
        if stop.grace.is_zero() || pod.host_network() {
            return;
        }
        let catalog = self.tools.catalog.clone();
        until_drained(catalog, &*self.tools.servers, &self.pod, stop.grace).await;
    }
}

async fn until_drained(
    catalog: watch::Receiver<Arc<Catalog>>,
    servers: &dyn Servers,
    pod: &PodRef,
    grace: Duration,
) {
    let began = Instant::now();
    // Use at most half of the grace period, and leave the rest to the containers.
    let end = began + grace / 2;
    let seen = timeout_at(end.min(began + SEEN_TIMEOUT), out_of_services(catalog, pod)).await;
    let Ok(Some(revision)) = seen else {
        return;
    };
    let end = end.min(Instant::now() + APPLIED_TIMEOUT);
    match timeout_at(end, in_effect(servers, revision)).await {
        Ok(()) => {
            tracing::debug!(%pod, waited = ?began.elapsed(), "pod drained; it receives no new connections")
        }
        Err(_) => {
            tracing::warn!(%pod, waited = ?began.elapsed(), "timed out draining the pod; some nodes may still send it traffic")
        }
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

async fn in_effect(servers: &dyn Servers, revision: Revision) {
    loop {
        match servers.applied(revision, LONG_POLL).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(error = %Chain(&error), "cannot check which nodes have applied the endpoint change");
                sleep(RETRY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Value, json};
    use skiff_api::{Key, Kind, Reason, Status};
    use skiff_client::{ClientError, Event};

    use super::*;
    use crate::servers::{ApiFuture, Presence};

    /// A fake server that gives a fixed response to every `applied` request after a fixed delay.
    struct Fixed(Option<bool>, Duration);

    impl Servers for Fixed {
        fn token<'a>(
            &'a self,
            _: &'a crate::pod::DesiredPod,
            _: &'a crate::pod::service_account::TokenSpec,
        ) -> ApiFuture<'a, String> {
            Box::pin(std::future::pending())
        }

        fn applied<'a>(&'a self, _: Revision, _: Duration) -> ApiFuture<'a, bool> {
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
        let cases = [
            // Columns: case name, initial catalog, catalog after 500 ms, fake server, grace period in seconds,
            // expected wait in milliseconds.
            ("nobody's endpoint", catalog(None), None, Fixed(Some(true), at_once), 30, 0),
            ("all have seen it", catalog(Some(false)), None, Fixed(Some(true), at_once), 30, 0),
            (
                "the news come, the others take a while",
                catalog(Some(true)),
                Some(catalog(Some(false))),
                Fixed(Some(true), Duration::from_millis(300)),
                30,
                800,
            ),
            ("no news", catalog(Some(true)), None, Fixed(Some(true), at_once), 30, 2000),
            ("nothing known yet", unsynced(), None, Fixed(Some(true), at_once), 30, 2000),
            (
                "somebody does not follow",
                catalog(Some(false)),
                None,
                Fixed(Some(false), Duration::from_secs(1)),
                30,
                3000,
            ),
            ("no server answers", catalog(Some(false)), None, Fixed(None, at_once), 30, 3000),
            ("little grace", catalog(Some(true)), None, Fixed(Some(true), at_once), 1, 500),
        ];
        for (name, first, then, servers, grace, expected) in cases {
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
                () = until_drained(told, &servers, &pod, Duration::from_secs(grace)) => {}
                () = news => {}
            }
            assert_eq!(began.elapsed().as_millis(), expected, "{name}");
        }
    }
}
