//! A TCP proxy in front of a server, which tests use to break, block or stall connections.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::peers::link::STEADY;

/// A fault-injecting TCP proxy in front of one server.
pub(super) struct Gate {
    /// The address that clients connect to.
    pub(super) address: SocketAddr,
    inner: Arc<Inner>,
    _accepting: AbortOnDropHandle<()>,
}

struct Inner {
    /// The server's address, or `None` while the proxy rejects connections.
    target: Mutex<Option<SocketAddr>>,
    open: Mutex<Vec<AbortOnDropHandle<()>>>,
    /// When the proxy last accepted a connection.
    dialled: Mutex<Instant>,
    passed: AtomicU64,
    cut_at: AtomicU64,
    cuts: AtomicU64,
    frozen: watch::Sender<bool>,
}

impl Gate {
    pub(super) async fn before(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let inner = Arc::new(Inner {
            target: Mutex::new(Some(target)),
            open: Mutex::default(),
            dialled: Mutex::new(Instant::now()),
            passed: AtomicU64::new(0),
            cut_at: AtomicU64::new(u64::MAX),
            cuts: AtomicU64::new(0),
            frozen: watch::Sender::new(false),
        });
        let accepting = tokio::spawn({
            let inner = inner.clone();
            async move {
                while let Ok((stream, _)) = listener.accept().await {
                    *inner.dialled.lock().unwrap() = Instant::now();
                    let target = *inner.target.lock().unwrap();
                    if let Some(target) = target {
                        let passing = tokio::spawn(pass(inner.clone(), stream, target));
                        inner.open.lock().unwrap().push(AbortOnDropHandle::new(passing));
                    }
                }
            }
        });
        Self { address, inner, _accepting: AbortOnDropHandle::new(accepting) }
    }

    /// Whether the proxied connections are old enough that peers reconnect without backoff when they break.
    pub(super) fn is_steady(&self) -> bool {
        self.inner.dialled.lock().unwrap().elapsed() >= STEADY
    }

    /// The address of the server behind the proxy.
    pub(super) fn target(&self) -> SocketAddr {
        self.inner.target.lock().unwrap().unwrap()
    }

    /// Breaks all open connections. New connections are still accepted.
    pub(super) fn cut(&self) {
        self.inner.open.lock().unwrap().clear();
    }

    /// Breaks all open connections and rejects new ones.
    pub(super) fn shut(&self) {
        *self.inner.target.lock().unwrap() = None;
        self.cut();
    }

    /// Stalls or resumes all traffic without closing connections, to simulate packet loss or a suspended server.
    pub(super) fn freeze(&self, frozen: bool) {
        self.inner.frozen.send_replace(frozen);
    }

    /// Forwards new connections to `target`.
    pub(super) fn open(&self, target: SocketAddr) {
        *self.inner.target.lock().unwrap() = Some(target);
    }

    /// The number of bytes forwarded to the server.
    pub(super) fn passed(&self) -> u64 {
        self.inner.passed.load(Ordering::SeqCst)
    }

    /// After `bytes` more bytes have been forwarded, breaks the connection that is sending. Triggers only once.
    pub(super) fn cut_after(&self, bytes: u64) {
        self.inner.cut_at.store(self.passed() + bytes, Ordering::SeqCst);
    }

    /// The number of connections that `cut_after` has broken.
    pub(super) fn cuts(&self) -> u64 {
        self.inner.cuts.load(Ordering::SeqCst)
    }
}

async fn pass(inner: Arc<Inner>, client: TcpStream, target: SocketAddr) {
    let Ok(server) = TcpStream::connect(target).await else {
        return;
    };
    client.set_nodelay(true).unwrap();
    server.set_nodelay(true).unwrap();
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    let mut frozen = inner.frozen.subscribe();
    let there = async {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(len @ 1..) = from_client.read(&mut buffer).await {
            let passed = inner.passed.fetch_add(len as u64, Ordering::SeqCst);
            if passed > inner.cut_at.load(Ordering::SeqCst) {
                inner.cut_at.store(u64::MAX, Ordering::SeqCst);
                inner.cuts.fetch_add(1, Ordering::SeqCst);
                return;
            }
            if frozen.wait_for(|frozen| !frozen).await.is_err()
                || to_server.write_all(&buffer[..len]).await.is_err()
            {
                return;
            }
        }
    };
    let back = tokio::io::copy(&mut from_server, &mut to_client);
    tokio::select! {
        () = there => {}
        _ = back => {}
    }
}
