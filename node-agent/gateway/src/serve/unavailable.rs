//! Rejects clients until the routes are loaded: HTTP gets status 503, and HTTPS connections are closed.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::HttpListener;

/// Delay before rejecting starts. On a normal start the routes load sooner, while connections wait in the listen
/// backlog.
const ROUTES_WAIT: Duration = Duration::from_secs(2);
/// The same delay after a restart that kept the sockets open. The waiting clients were being served a moment ago, so a
/// late response is better than an error.
const ROUTES_WAIT_AFTER_RESTART: Duration = Duration::from_secs(20);
/// How long a client has to send its request and read the response.
const EXCHANGE_MAX: Duration = Duration::from_secs(2);
/// Maximum concurrent responses per port. Further connections are closed immediately.
const RESPONSES_MAX: usize = 64;
/// The pause after `accept` has failed, for example for lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

const RESPONSE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    x-skiff-reason: the gateway has no routes yet: no server has answered\r\n\
    retry-after: 5\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// Rejects connections until the future is dropped.
pub(crate) async fn reject(fronts: &[HttpListener]) -> Infallible {
    let wait = if skiff_util::systemd::has_inherited_sockets() {
        ROUTES_WAIT_AFTER_RESTART
    } else {
        ROUTES_WAIT
    };
    sleep(wait).await;
    tracing::warn!(
        "the gateway has no routes yet; responding with 503 until a server provides them"
    );
    futures_util::future::join_all(fronts.iter().map(reject_at)).await;
    std::future::pending().await
}

async fn reject_at(front: &HttpListener) -> Infallible {
    let mut responses = JoinSet::new();
    loop {
        let Ok((stream, _)) = front.listener.accept().await else {
            sleep(ACCEPT_RETRY).await;
            continue;
        };
        while responses.try_join_next().is_some() {}
        if !front.tls && responses.len() < RESPONSES_MAX {
            responses.spawn(timeout(EXCHANGE_MAX, respond(stream)));
        }
    }
}

async fn respond(mut stream: TcpStream) -> io::Result<u64> {
    stream.read_u8().await?;
    stream.write_all(RESPONSE).await?;
    stream.shutdown().await?;
    // Closing with unread input would reset the connection, and the response could be lost.
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
}
