//! Serves HTTP/1.1 on one connection until it is idle or closed.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use skiff_conn_limit::ConnectionSlot;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep, timeout};

use super::activity::{CheckState, ConnectionState};
use super::reporter::ActivityReporter;
use super::{CHECK_INTERVAL, Connection, HEAD_MAX, HEADERS_MAX, Io, Served, Tracked, run_tunnel};
use crate::serve::proxy;

/// Maximum size of hyper's read and write buffers.
const BUFFER_MAX: usize = 64 * 1024;

/// Delay before a connection's first idle check. The delay then doubles up to [`CHECK_INTERVAL`]. It starts short so
/// that a connection with a single request releases its buffers quickly, for new connections to reuse.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(50);

/// Limits, in bytes and time, for discarding what a client still sends after the response.
const DISCARD_MAX: usize = 64 << 20;
const DISCARD_TIME: Duration = Duration::from_secs(5);

/// Reads and discards the client's remaining input. Closing with unread data would reset the connection, and the client
/// could lose the response.
async fn discard_input(mut client: Tracked) {
    let mut buffer = vec![0; 16 << 10];
    let mut left = DISCARD_MAX;
    let reading = async {
        while left > 0 {
            match client.read(&mut buffer).await {
                Ok(0) | Err(_) => return,
                Ok(count) => left = left.saturating_sub(count),
            }
        }
    };
    // The connection is closed either way, so the result does not matter.
    drop(timeout(DISCARD_TIME, reading).await);
}

/// Takes over the connection after its last response: runs its tunnel, if it was upgraded.
async fn finish(
    connection: &Connection,
    (client, early): (Tracked, Bytes),
    tunnel: Option<proxy::Tunnel>,
    slot: &ConnectionSlot,
) {
    let Some(tunnel) = tunnel else {
        return discard_input(client).await;
    };
    let running = Box::pin(run_tunnel(client, early, tunnel, slot));
    if skiff_util::systemd::keeps_sockets() {
        // A tunnel rarely ends by itself, and would keep new connections waiting for the whole drain.
        let close_idle = connection.worker.close_idle.child_token();
        close_idle.run_until_cancelled(running).await;
    } else {
        running.await;
    }
}

fn builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .max_header_size(HEAD_MAX)
        .max_headers(HEADERS_MAX)
        .allow_multiple_spaces_in_request_line_delimiters(true)
        .max_buf_size(BUFFER_MAX)
        .header_read_timeout(None);
    builder
}

pub(super) async fn serve(
    connection: &Arc<Connection>,
    io: Io,
    early: Bytes,
    slot: &ConnectionSlot,
) -> Served {
    let activity = Arc::clone(&connection.activity);
    activity.request_line.expect();
    let io = TokioIo::new(Tracked::new(io, early, Arc::clone(&activity)));
    let shared = Arc::clone(connection);
    let service = service_fn(move |request| {
        shared.activity.request_line.parsed(&request);
        proxy::serve(Arc::clone(&shared), request)
    });
    let mut served = builder().serve_connection(io, service);
    let mut pause = FIRST_CHECK_DELAY;
    let mut next_check = pin!(sleep(pause));
    let (mut earlier, mut stopping) = (CheckState::default(), false);
    let mut presence = ActivityReporter::new(slot);
    loop {
        tokio::select! {
            biased;
            ended = Pin::new(&mut served) => {
                let tunnel = activity.take_tunnel();
                if ended.is_ok() {
                    let parts = served.into_parts();
                    let client = (parts.io.into_inner(), parts.read_buf);
                    presence.report(&activity);
                    Box::pin(finish(connection, client, tunnel, slot)).await;
                }
                return Served::Closed;
            }
            () = &mut next_check => {}
        }
        // Poll the token instead of awaiting it: awaiting takes a lock shared by all connections on every wake-up.
        if !stopping && connection.worker.close_idle.is_cancelled() {
            stopping = true;
            Pin::new(&mut served).graceful_shutdown();
        }
        presence.report(&activity);
        match activity.check(&mut earlier, pause) {
            ConnectionState::Busy => {
                pause = (pause * 2).min(CHECK_INTERVAL);
                next_check.as_mut().reset(Instant::now() + pause);
            }
            ConnectionState::Idle if stopping => {
                next_check.as_mut().reset(Instant::now() + pause);
            }
            ConnectionState::Idle => {
                let parts = served.into_parts();
                let (io, early) = parts.io.into_inner().into_parts();
                let read = if parts.read_buf.is_empty() { early } else { parts.read_buf };
                return Served::Idle(io, read);
            }
            ConnectionState::Stuck(why) => {
                tracing::debug!(client = %connection.client, ?why, "closing a stalled connection");
                // Break a reference cycle: an unused tunnel holds its request's record, which holds this connection.
                drop(activity.take_tunnel());
                return Served::Closed;
            }
        }
    }
}
