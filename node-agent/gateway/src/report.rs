//! The gateway's periodic report to the servers. It serves as a heartbeat and carries request counts, canary statistics,
//! failing routes and traffic for autoscalers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::StatusCode;
use skiff_api::gateway::{Challenge, PATH, Report, Told};
use skiff_api::observation::GatewayReport;
use skiff_api::usage::{Duties, Traffics};
use skiff_client::{Client, Request};
use skiff_util::ticks::ticker;
use tokio::sync::watch;

use crate::canary_stats;
use crate::serve::Shared;

/// Interval between reports. Also the maximum delay before the servers see a failing canary.
const INTERVAL: Duration = Duration::from_secs(2);

/// Minimum time between reports. A request that waits for a service with no ready pods triggers an immediate report,
/// and this limits how often that happens.
const INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Request counts since the gateway started, including routes that no longer exist.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    requests: AtomicU64,
    errors: AtomicU64,
    latency_micros: AtomicU64,
}

impl Totals {
    pub(crate) fn record_response(&self, code: StatusCode, after: Duration) {
        let micros = u64::try_from(after.as_micros()).unwrap_or(0);
        self.latency_micros.fetch_add(micros, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        if code.is_server_error() {
            self.errors.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Publishes a new report at each interval until the future is dropped.
pub(crate) async fn publish(shared: Arc<Shared>, published: watch::Sender<Arc<GatewayReport>>) {
    let instance = format!("{:016x}", rand::random::<u64>());
    let mut ticks = ticker(INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shared.urgent.notified() => {}
        }
        let mut traffic = Traffics::default();
        for upstream in shared.live().upstreams() {
            if let Some(more) = upstream.traffic() {
                traffic.add(upstream.backend.service.to_string(), more);
            }
        }
        let mut gateway = published.borrow().report.gateway.clone();
        gateway.connections = shared.connections.load(Ordering::Relaxed);
        gateway.requests = shared.totals.requests.load(Ordering::Relaxed);
        gateway.errors = shared.totals.errors.load(Ordering::Relaxed);
        let total = skiff_api::usage::Traffic {
            answers: gateway.requests,
            latency_micros: shared.totals.latency_micros.load(Ordering::Relaxed),
            ..Default::default()
        };
        traffic.add(skiff_api::usage::ALL_TRAFFIC.to_owned(), total);
        let report = Report {
            instance: instance.clone(),
            gateway,
            canaries: canary_stats::observed(&shared.live()),
            traffic,
        };
        let failures = shared.live().failures(Instant::now());
        let requests = shared.live().requests(Instant::now());
        let services = shared.live().responses();
        published.send_replace(Arc::new(GatewayReport { report, failures, requests, services }));
        tokio::time::sleep(INTERVAL_MIN).await;
    }
}

/// Sends each report to the servers, and publishes the ACME challenges and autoscaler settings in their response. A
/// failed report is not resent: the next one supersedes it.
pub(crate) async fn send(
    client: Client,
    mut reports: watch::Receiver<Arc<GatewayReport>>,
    published: watch::Sender<Vec<Challenge>>,
    duties: watch::Sender<Duties>,
) {
    let mut failing = false;
    while reports.changed().await.is_ok() {
        let report = Arc::clone(&reports.borrow_and_update());
        let request = Request::new(http::Method::POST, PATH).json("application/json", &*report);
        let sent = match request {
            Ok(request) => client.bytes(request).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(response) => {
                failing = false;
                let response: Told = serde_json::from_slice(&response).unwrap_or_default();
                if let Some(new) = response.duties.filter(|new| *new != *duties.borrow()) {
                    duties.send_replace(new);
                }
                published.send_if_modified(|known| {
                    let is_new = *known != response.challenges;
                    *known = response.challenges;
                    is_new
                });
            }
            Err(error) if failing => {
                tracing::debug!(%error, "still cannot send the gateway status to the servers")
            }
            Err(error) => {
                failing = true;
                tracing::warn!(%error, "cannot send the gateway status to the servers; will retry");
            }
        }
    }
}
