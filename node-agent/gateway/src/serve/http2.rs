//! Serves HTTP/2 on one connection until it is closed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use skiff_conn_limit::ConnectionSlot;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::activity::{CheckState, ConnectionState, Stuck};
use super::reporter::ActivityReporter;
use super::{CHECK_INTERVAL, Connection, HEAD_MAX, HEAD_TIME_MAX, IDLE_MAX, Io, Tracked};
use crate::serve::proxy;

/// Maximum concurrent streams per connection.
const STREAMS_MAX: u32 = 128;

/// Flow-control window per stream: request body bytes that may be in flight before the endpoint reads them.
const WINDOW: u32 = 256 * 1024;

/// Keep-alive: an idle client is pinged after this time, and must reply within the same time.
const PING: Duration = Duration::from_secs(20);

/// Once the client has stopped reading one response, the connection's other streams get this long to finish before the
/// connection is closed.
const UNREAD_MAX: Duration = Duration::from_secs(120);

fn builder() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(u32::try_from(HEAD_MAX).unwrap_or(u32::MAX))
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(4 * WINDOW)
        .keep_alive_interval(PING)
        .keep_alive_timeout(PING);
    builder
}

pub(super) async fn serve(connection: &Arc<Connection>, io: Io, slot: &ConnectionSlot) {
    let activity = Arc::clone(&connection.activity);
    let io = TokioIo::new(Tracked::new(io, Bytes::new(), Arc::clone(&activity)));
    let shared = Arc::clone(connection);
    let service = service_fn(move |request| Box::pin(proxy::serve(Arc::clone(&shared), request)));
    let mut served = pin!(builder().serve_connection(io, service));
    let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut earlier, mut ending) = (CheckState::default(), false);
    let (mut idle, mut begun, mut unread) = (Duration::ZERO, 0, Duration::ZERO);
    let mut presence = ActivityReporter::new(slot);
    loop {
        tokio::select! {
            biased;
            _ = served.as_mut() => return,
            _ = checks.tick() => {}
        }
        presence.report(&activity);
        let now = activity.begun();
        let state = activity.check(&mut earlier, CHECK_INTERVAL);
        let is_idle = match state {
            ConnectionState::Busy => now == 0,
            ConnectionState::Idle => now == begun,
            // In HTTP/2, bytes outside a request are control frames, not slow headers. Count the connection as idle.
            ConnectionState::Stuck(Stuck::Head) => true,
            ConnectionState::Stuck(why @ Stuck::Unread) => {
                unread += CHECK_INTERVAL;
                if unread >= UNREAD_MAX {
                    tracing::debug!(client = %connection.client, ?why, "closing a stalled connection");
                    return;
                }
                false
            }
        };
        idle = if is_idle { idle + CHECK_INTERVAL } else { Duration::ZERO };
        let longest = if now == 0 { HEAD_TIME_MAX } else { IDLE_MAX };
        if idle >= 2 * longest {
            return;
        }
        let is_overdue = idle >= longest || state == ConnectionState::Stuck(Stuck::Unread);
        if !ending && (is_overdue || connection.worker.shared.is_draining()) {
            ending = true;
            // Send GOAWAY: the open requests can finish, and new ones must use another connection.
            served.as_mut().graceful_shutdown();
        }
        begun = now;
    }
}
