//! Keeps one user from taking the server from the others. Measures the CPU time of each request and of each chunk of
//! its response, and delays or rejects work as the [`ledger`] decides. Never limits other servers.

mod cpu_time;
mod ledger;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use hyper::body::Frame;
use tokio::time::{Sleep, sleep};

use self::ledger::{Class, Flow, Ledger, Rejection};
use super::socket::UpgradedBody;
use crate::http::handler::Handler;
use crate::http::query::Query;
use crate::http::response::{overloaded, status};
use crate::http::turns::Turns;
use crate::identity::auth::Identity;
use crate::nodes::Nodes;
use crate::util::lock;

/// The default percentage of the cores that one user gets while others are active.
pub const USER_CPU_PERCENT: u8 = 5;
/// Open watches of one user: enough for several tools that watch every kind.
const WATCHES_MAX: u32 = 2048;
/// Further watches for each node, because all pods of a DaemonSet are one user.
const WATCHES_PER_NODE: u32 = 16;
/// A rejection is sent after a random time in this range, which slows a client that ignores `Retry-After`.
const REJECTION_DELAY_MILLIS: std::ops::Range<u64> = 250..1000;
/// Requests of nodes that start in one turn of the runtime's queue. In a rollout thousands arrive at once, each within
/// its node's budget, and heartbeats and users would wait behind all of them.
const NODE_STARTS_MAX: usize = 32;
/// The estimated cost of encrypting and sending a byte, which happens outside the handler.
const NANOS_PER_BYTE: u64 = 1;

struct Fairness {
    ledger: Mutex<Ledger>,
    nodes: Nodes,
    node_starts: Turns,
    handler: Handler,
}

/// Puts the limits in front of `handler`.
pub(crate) fn limit(handler: Handler, nodes: Nodes, cpu_percent: u8) -> Handler {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let ledger = Ledger::new(cores as f64, f64::from(cpu_percent) / 100.0, Instant::now());
    let fairness = Arc::new(Fairness {
        ledger: Mutex::new(ledger),
        node_starts: Turns::new(NODE_STARTS_MAX),
        nodes,
        handler,
    });
    Handler::new(move |request| Arc::clone(&fairness).serve(request))
}

impl Fairness {
    async fn serve(self: Arc<Self>, request: Request) -> Response {
        let Some(flow) = flow(&request) else {
            return self.handler.handle(request).await;
        };
        let has_replicas = flow.class == Class::Watches && !flow.is_node;
        let nodes = if has_replicas { self.nodes.count() } else { 0 };
        let watches_max = WATCHES_MAX.saturating_add(WATCHES_PER_NODE.saturating_mul(nodes));
        let opened = lock(&self.ledger).open(&flow, watches_max, Instant::now());
        let delay = match opened {
            Ok(delay) => delay,
            Err(why) => return Box::pin(self.reject(request, &flow, why)).await,
        };
        let mut open = OpenRequest { fairness: self, flow, cost: Duration::ZERO };
        if !delay.is_zero() {
            sleep(delay).await;
        }
        if open.flow.is_node {
            open.fairness.node_starts.wait().await;
        }
        let mut handling = open.fairness.handler.handle(request);
        let response = poll_fn(|context| open.measure(|| handling.as_mut().poll(context))).await;
        if let Some(events) = response.extensions().get::<UpgradedBody>() {
            events.wrap(|body| open.paced(body));
            return response;
        }
        match response.body().size_hint().exact() {
            Some(bytes) => open.add_bytes(bytes),
            // Backups and the like have their own limits.
            None if open.flow.class == Class::Other => {}
            None => return response.map(|body| open.paced(body)),
        }
        response
    }

    async fn reject(&self, request: Request, flow: &Flow, why: Rejection) -> Response {
        let class = super::prometheus::requests::of_method(request.method());
        let message = format!("too many requests: user {:?} {why}", flow.user);
        if lock(&self.ledger).should_log(flow) {
            tracing::warn!("{message}");
        }
        let delay = Duration::from_millis(rand::random_range(REJECTION_DELAY_MILLIS));
        sleep(delay).await;
        crate::telemetry::record_request(class, 429, delay);
        status(&overloaded(message))
    }
}

/// `None` for a request that other limits cover.
fn flow(request: &Request) -> Option<Flow> {
    let who = request.extensions().get::<Identity>().filter(|who| !who.is_server())?;
    Some(Flow {
        class: class(request.method(), request.uri())?,
        user: Arc::clone(&who.user),
        is_node: who.node().is_some(),
    })
}

fn class(method: &http::Method, uri: &http::Uri) -> Option<Class> {
    let path = uri.path();
    let segments: Vec<&str> = path.split('/').skip(1).take(9).collect();
    let rest = match segments.as_slice() {
        ["api", "v1", "namespaces", _, "pods", _, "log"] => return None,
        _ if super::is_pod_connection(path) => return None,
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest,
        _ => return Some(Class::Other),
    };
    let is_watch = || {
        rest.first() == Some(&"watch")
            || Query::parse(uri.query()).is_ok_and(|query| query.flag("watch"))
    };
    Some(match rest {
        _ if method == http::Method::GET && is_watch() => Class::Watches,
        ["namespaces", _, "leases", _] => Class::Leases,
        _ => Class::Requests,
    })
}

/// Counts as open in the ledger until it is dropped.
struct OpenRequest {
    fairness: Arc<Fairness>,
    flow: Flow,
    /// The cost that is not charged yet.
    cost: Duration,
}

impl OpenRequest {
    /// Counts CPU time, so that the user does not pay for a busy machine or a slow webhook.
    fn measure<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let (result, cost) = cpu_time::measure(work);
        self.cost += cost;
        result
    }

    fn paced(self, body: Body) -> Body {
        Body::new(PacedBody { body, open: self, pause: None })
    }

    fn add_bytes(&mut self, bytes: u64) {
        self.cost += Duration::from_nanos(bytes.saturating_mul(NANOS_PER_BYTE));
    }

    fn pace(&mut self) -> Duration {
        let cost = std::mem::take(&mut self.cost);
        lock(&self.fairness.ledger).pace(&self.flow, cost, Instant::now())
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        lock(&self.fairness.ledger).close(&self.flow, self.cost, Instant::now());
    }
}

/// A list or watch that pauses between chunks while its user is in debt. It holds no lock, so a client that stops
/// reading delays nothing else.
struct PacedBody {
    body: Body,
    open: OpenRequest,
    pause: Option<Pin<Box<Sleep>>>,
}

/// A watch whose selector matches nothing sends no chunks, so it is also charged whenever it has cost this much.
const UNCHARGED_MAX: Duration = Duration::from_micros(500);

impl HttpBody for PacedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, open, pause } = self.get_mut();
        if let Some(timer) = pause {
            ready!(timer.as_mut().poll(context));
            *pause = None;
        }
        let polled = open.measure(|| Pin::new(body).poll_frame(context));
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                open.add_bytes(frame.data_ref().map_or(0, Bytes::len) as u64)
            }
            Poll::Pending if open.cost >= UNCHARGED_MAX => {}
            Poll::Pending | Poll::Ready(_) => return polled,
        }
        let delay = open.pace();
        *pause = (!delay.is_zero()).then(|| Box::pin(sleep(delay)));
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_classified_by_path_and_query() {
        use Class::{Leases, Other, Requests, Watches};
        let cases = [
            ("GET /api/v1/pods", Some(Requests)),
            ("GET /api/v1/pods?w%61tch=1", Some(Watches)),
            ("GET /api/v1/pods?watch=false", Some(Requests)),
            ("POST /api/v1/namespaces?watch=1", Some(Requests)),
            ("GET /apis/apps/v1/watch/deployments", Some(Watches)),
            ("GET /api/v1/namespaces/watch/pods/log", Some(Requests)),
            ("PUT /apis/coordination.k8s.io/v1/namespaces/a/leases/b", Some(Leases)),
            ("GET /skiff/v1/status", Some(Other)),
            ("GET /api/v1/namespaces/a/pods/b/log", None),
            ("POST /api/v1/namespaces/a/pods/b/exec", None),
        ];
        for (line, expected) in cases {
            let (method, uri) = line.split_once(' ').unwrap();
            assert_eq!(class(&method.parse().unwrap(), &uri.parse().unwrap()), expected, "{line}");
        }
    }
}
