//! The gateway's admin endpoints: `/metrics` for Prometheus, `/status` as JSON, and `/healthz`. Meant for the local
//! host only: there is no TLS and no authentication.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use skiff_conn_limit::{ConnectionLimiter, ConnectionSlot, IdleTimeouts, Limits};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::access_log::AccessLog;
use crate::metrics;
use crate::serve::Shared;

/// Connection limit: enough for a scraper, an operator and some spare. All clients count as unauthenticated.
const LIMITS: Limits = Limits { unauthenticated: 32, authenticated: 0 };

/// The idle timeout outlasts a typical scrape interval of one minute, so scrapers can reuse their connection.
const TIMEOUTS: IdleTimeouts = IdleTimeouts {
    first: Duration::from_secs(5),
    unauthenticated: Duration::from_secs(90),
    authenticated: Duration::from_secs(90),
};

/// Serves the admin endpoints until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let limiter = ConnectionLimiter::new(LIMITS);
    let accept = async {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                (stream, _, slot) = limiter.accept(&listener) => {
                    connections.spawn(connection(stream, slot, Arc::clone(&shared)));
                }
                Some(_) = connections.join_next() => {}
            }
        }
    };
    tokio::select! {
        () = accept => {}
        () = limiter.evict_idle(TIMEOUTS) => {}
    }
}

async fn connection(stream: TcpStream, slot: ConnectionSlot, shared: Arc<Shared>) {
    let service = service_fn(|request| {
        // Mark the request as finished at once, so that a client that does not read the response counts as idle.
        drop(slot.begin());
        let answer = answer(&shared, &request);
        async move { Ok::<_, Infallible>(answer) }
    });
    let served = http1::Builder::new()
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(stream), service);
    tokio::select! {
        served = served => if let Err(error) = served {
            tracing::debug!(%error, "admin connection failed");
        },
        () = slot.evicted() => {}
    }
}

fn answer(shared: &Shared, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let (code, kind, body) = match request.uri().path() {
        "/metrics" => (StatusCode::OK, "text/plain; version=0.0.4", metrics(shared)),
        "/status" => (StatusCode::OK, "application/json", status(shared)),
        "/healthz" => (StatusCode::OK, "text/plain", "ok\n".to_owned()),
        _ => {
            let text = "Not found. Available paths: /metrics, /status, /healthz.\n".to_owned();
            (StatusCode::NOT_FOUND, "text/plain", text)
        }
    };
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

fn metrics(shared: &Shared) -> String {
    let mut text = metrics::TYPES.to_owned();
    for live in shared.live().routes() {
        live.stats.write(&mut text);
    }
    let lost = shared.log.as_ref().map_or(0, AccessLog::lost);
    let unrouted = shared.unrouted.load(Ordering::Relaxed);
    let connections = shared.connections.load(Ordering::Relaxed);
    for (name, value) in [
        ("skiff_gateway_unrouted_total", unrouted),
        ("skiff_gateway_log_lines_lost_total", lost),
        ("skiff_gateway_connections", connections),
    ] {
        writeln!(text, "{name} {value}").ok();
    }
    text
}

/// The body of `/status`: request counts per route and open requests per endpoint.
fn status(shared: &Shared) -> String {
    let live = shared.live();
    let now = shared.clock.tick();
    let routes = live.routes().iter().map(|live| {
        let (stable, canary) = (&live.stats.stable, &live.stats.canary);
        json!({
            "ingress": live.route.ingress.to_string(),
            "host": live.route.host,
            "path": &*live.route.path,
            "requests": stable.requests() + canary.requests(),
            "errors": stable.errors() + canary.errors(),
            "canaryRequests": canary.requests(),
            "canaryErrors": canary.errors(),
        })
    });
    let upstreams = live.upstreams().map(|upstream| {
        let endpoints = upstream.endpoints(now).into_iter().map(|(address, open, out)| {
            json!({"address": address.to_string(), "open": open, "ejected": out})
        });
        json!({
            "backend": upstream.backend.to_string(),
            "endpoints": endpoints.collect::<Vec<_>>(),
        })
    });
    let status = json!({
        "connections": shared.connections.load(Ordering::Relaxed),
        "routes": routes.collect::<Vec<_>>(),
        "upstreams": upstreams.collect::<Vec<_>>(),
    });
    format!("{status}\n")
}
