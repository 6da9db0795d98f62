//! The server's single TLS port. ALPN selects between the API, an agent's reverse connection and a connection from
//! another server. The connection limiter decides which connections to keep when the port is full.

mod client;
mod second;
mod tls;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::identity::Refusal;
use skiff_conn_limit::{ConnectionLimiter, ConnectionSlot, DescriptorShare, IdleTimeouts, Limits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

pub(crate) use client::UpgradeTasks;

use crate::cluster::peers::{self, Peers};
use crate::http::handler::Handler;
use crate::http::turns::Turns;
use crate::identity::credentials::ClientCertificate;
use crate::identity::credentials::revocation::{self, RevocationCheck};
use crate::nodes::{self, Nodes, TunnelError};

pub use crate::cluster::peers::tls::TlsError;
pub use tls::{Tls, tls_config};

/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Steps of TLS handshakes in one turn of the runtime's queue. Each takes up to half a millisecond, and all agents of a
/// failed server arrive at once.
const HANDSHAKE_STEPS_MAX: usize = 8;
/// Limit on unauthenticated connections: health checks, joining agents, and all connections during the handshake. A
/// flood of them does not affect authenticated clients.
const ANONYMOUS_CONNECTIONS_MAX: usize = 2048;
/// Limit on authenticated connections, including two for each agent. Connections from other servers do not count.
const AUTHENTICATED_CONNECTIONS_MAX: usize = 16_000;
/// Timeouts for idle connections. Most clients close an idle connection after 90 seconds. The server waits longer, so
/// that it does not close a connection just as the client sends a request.
const IDLE_TIMEOUTS: IdleTimeouts = IdleTimeouts {
    first: Duration::from_secs(15),
    unauthenticated: Duration::from_secs(120),
    authenticated: Duration::from_secs(180),
};
/// Percentage of the process's file descriptors that the API port may use, without and with a gateway in the process.
/// The rest is also for connections to webhooks and backup stores.
const SHARE_PERCENT: (u64, u64) = (80, 50);

/// The handlers for each kind of connection.
pub(crate) struct ConnectionHandlers {
    /// Handles API requests.
    pub(crate) handler: Handler,
    /// Handles agents' reverse connections.
    pub(crate) agents: Nodes,
    /// Handles connections from other servers.
    pub(crate) peers: Peers,
    /// Checks node certificates for revocation. If `None`, no node is rejected.
    pub(crate) revocation: Option<RevocationCheck>,
    /// Used to look up the address of the pod bridge, or the virtual IP.
    pub(crate) store: Option<skiff_store::Store>,
    /// Whether a gateway in this process needs file descriptors too.
    pub(crate) shares_process: bool,
}

/// Accepts connections until `stop` is cancelled, then lets requests in progress finish.
pub(crate) async fn serve(
    listeners: Vec<TcpListener>,
    tls: Tls,
    served: ConnectionHandlers,
    stop: CancellationToken,
) {
    let shared = Arc::new(Shared { tls, handshakes: Turns::new(HANDSHAKE_STEPS_MAX), served });
    let descriptors = DescriptorShare::take(
        ANONYMOUS_CONNECTIONS_MAX + AUTHENTICATED_CONNECTIONS_MAX,
        if shared.served.shares_process { SHARE_PERCENT.1 } else { SHARE_PERCENT.0 },
    );
    let limiter = ConnectionLimiter::new(limits(descriptors.count()));
    let watched = limiter.clone();
    let watching = tokio::spawn(async move { watched.evict_idle(IDLE_TIMEOUTS).await });
    let _idle_task = AbortOnDropHandle::new(watching);
    let connections = TaskTracker::new();
    let take = |stream, slot| {
        let (shared, stop) = (shared.clone(), stop.clone());
        connections.spawn(async move {
            if let Err(err) = shared.connection(stream, slot, stop).await {
                tracing::debug!(error = %err, "connection to the API port failed");
            }
        });
    };
    let own = futures_util::future::join_all(listeners.iter().map(|listener| async {
        loop {
            let (stream, _, slot) = limiter.accept(listener).await;
            take(stream, slot);
        }
    }));
    let other = async {
        if let Some(store) = &shared.served.store
            && let Some(Ok(address)) = listeners.first().map(TcpListener::local_addr)
            && !address.ip().is_unspecified()
        {
            second::accept(store, address, &limiter, &take).await;
        }
    };
    stop.run_until_cancelled(async { tokio::join!(own, other) }).await;
    connections.close();
    // Each connection has its own drain timeout. This overall timeout covers connections that are stuck before they
    // start to drain.
    drop(tokio::time::timeout(client::STOP_TIMEOUT, connections.wait()).await);
}

/// Splits the available file descriptors into connection limits. Authenticated clients get most of them.
fn limits(descriptors: usize) -> Limits {
    let anonymous = ANONYMOUS_CONNECTIONS_MAX.min(descriptors / 4);
    Limits {
        unauthenticated: anonymous,
        authenticated: AUTHENTICATED_CONNECTIONS_MAX.min(descriptors - anonymous),
    }
}

struct Shared {
    tls: Tls,
    handshakes: Turns,
    served: ConnectionHandlers,
}

impl Shared {
    async fn connection(
        &self,
        stream: TcpStream,
        slot: ConnectionSlot,
        stop: CancellationToken,
    ) -> io::Result<()> {
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.handshake(stream));
        let secured = tokio::select! {
            // The timeout is inside, so that a busy server still reads what has arrived before it gives up.
            done = self.handshakes.run(handshake) => done.map_err(|_| io::ErrorKind::TimedOut)??,
            () = slot.evicted() => return Ok(()),
        };
        let Some(stream) = secured else {
            return Ok(());
        };
        let (_, session) = stream.get_ref();
        let shown = session
            .peer_certificates()
            .and_then(|chain| chain.first())
            .and_then(|cert| ClientCertificate::read(cert));
        let expired = shown.as_ref().filter(|shown| shown.has_expired());
        if shown.is_some() && expired.is_none() {
            slot.mark_authenticated();
        }
        if session.alpn_protocol() == Some(nodes::ALPN) {
            self.agent(stream, shown, &slot, stop).await;
            return Ok(());
        }
        if session.alpn_protocol() == Some(peers::ALPN) {
            self.server(stream, shown.as_ref());
            return Ok(());
        }
        let refusing =
            expired.map(|who| revocation::refusing(&who.identity.user, Refusal::Expired));
        let handler = refusing.as_ref().unwrap_or(&self.served.handler);
        let refusal = self.refusal(shown.as_ref());
        client::serve(stream, handler, shown.as_ref(), refusal, &slot, stop).await
    }

    /// Performs the TLS handshake. Returns `None` if the client sent plain HTTP.
    async fn handshake(&self, stream: TcpStream) -> io::Result<Option<TlsStream<TcpStream>>> {
        if is_plain_http(&stream).await? {
            return refuse_plain_http(stream).await.map(|()| None);
        }
        self.tls.acceptor().accept(stream).await.map(Some)
    }

    /// Waits until the connection must be closed because its certificate is no longer valid. May return immediately.
    async fn refusal(&self, shown: Option<&ClientCertificate>) -> Refusal {
        let Some(shown) = shown else {
            return std::future::pending().await;
        };
        let of_node = async {
            match (&self.served.revocation, shown.identity.node()) {
                (Some(revocation), Some(node)) => revocation.rejection(node, &shown.key).await,
                (None, _) | (_, None) => std::future::pending().await,
            }
        };
        let refusal = if shown.has_expired() {
            Refusal::Expired
        } else {
            tokio::select! {
                refusal = of_node => refusal,
                () = self.tls.wait_until_distrusted(&shown.issuer) => Refusal::OtherCa,
            }
        };
        self.log_rejection(shown, refusal)
    }

    fn log_rejection(&self, shown: &ClientCertificate, refusal: Refusal) -> Refusal {
        if let Some(revocation) = &self.served.revocation {
            revocation.log_rejection(&shown.identity.user, Some(&shown.key), refusal);
        }
        refusal
    }

    async fn agent(
        &self,
        stream: TlsStream<TcpStream>,
        shown: Option<ClientCertificate>,
        slot: &ConnectionSlot,
        stop: CancellationToken,
    ) {
        let node = shown.as_ref().and_then(|shown| Some((shown.identity.node()?, shown)));
        let Some((node, shown)) = node else {
            tracing::warn!("rejected an agent's connection: it presented no node certificate");
            return;
        };
        // Exempt from the idle timeout: agents send a heartbeat every second, and the tunnel closes if they stop.
        let _busy = slot.begin();
        // Check for revocation before serving the agent: once the server requests heartbeats, the agent assumes that
        // it was accepted.
        let first = match &self.served.revocation {
            Some(revocation) => revocation.check_on_connect(node, &shown.key).await,
            None => None,
        };
        let refusal = async {
            match first {
                Some(refusal) => self.log_rejection(shown, refusal),
                None => self.refusal(Some(shown)).await,
            }
        };
        tokio::select! {
            served = self.served.agents.serve(node, stream, refusal) => match served {
                Ok(()) => tracing::info!(node, "agent disconnected"),
                Err(TunnelError::Refused(_)) => {}
                Err(err) => tracing::warn!(node, error = %err, "agent disconnected"),
            },
            () = slot.evicted() => {
                tracing::warn!(node, "closed an agent's connection: too many connections from its address");
            }
            () = stop.cancelled() => {}
        }
    }

    /// Serves a connection from another server. During shutdown, the last client writes must still be replicated. So
    /// the connection stays open until the peer transport stops, which happens after the store has stopped.
    fn server(&self, stream: TlsStream<TcpStream>, shown: Option<&ClientCertificate>) {
        let shown = shown.filter(|shown| !shown.has_expired() && shown.identity.is_server());
        if let Some(shown) = shown {
            let over = self.tls.wait_until_distrusted(&shown.issuer);
            let handler = self.served.handler.clone();
            self.served.peers.serve(stream, handler, over);
        } else {
            tracing::warn!(
                "rejected a Raft connection: the peer presented no valid server certificate"
            );
        }
    }
}

/// Detects plain HTTP: a TLS handshake starts with byte 22, an HTTP request line with a letter.
async fn is_plain_http(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0; 1];
    stream.peek(&mut first).await?;
    Ok(first.iter().all(u8::is_ascii_uppercase) && first != [22])
}

/// Responds with the same plain-text error as Go servers, which is clearer than a handshake failure.
async fn refuse_plain_http(mut stream: TcpStream) -> io::Result<()> {
    let answer = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\
                  \r\nClient sent an HTTP request to an HTTPS server.\n";
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread input would reset the connection before the client reads the response.
    let mut rest = [0; 4096];
    while stream.read(&mut rest).await? != 0 {}
    Ok(())
}

#[cfg(test)]
mod tests;
