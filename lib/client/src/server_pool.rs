//! The client's server list and its preferred server. Failover is sticky: requests go to the server that responded last
//! until that one fails too. This module sends nothing.

use std::sync::{Arc, PoisonError, RwLock};

use tokio_rustls::TlsConnector;

use crate::config::Server;
use crate::retry;
use crate::transport::Transport;

/// The server list, shared by all clones of a client.
pub(crate) struct ServerPool(RwLock<PoolState>);

struct PoolState {
    /// Never empty; always contains `preferred`.
    all: Arc<[Arc<Transport>]>,
    preferred: Arc<Transport>,
    tls: TlsConnector,
}

impl ServerPool {
    /// Returns `None` if `servers` is empty.
    pub(crate) fn new(servers: Vec<Server>, tls: TlsConnector) -> Option<Self> {
        let transport = |server| Arc::new(Transport::new(server, tls.clone()));
        let all: Arc<[_]> = servers.into_iter().map(transport).collect();
        let preferred = Arc::clone(all.first()?);
        Some(Self(RwLock::new(PoolState { all, preferred, tls })))
    }

    pub(crate) fn servers(&self) -> Vec<Server> {
        let all = self.read(|known| Arc::clone(&known.all));
        all.iter().map(|t| t.server().clone()).collect()
    }

    /// Replaces the server list; an empty list is ignored. Servers that remain keep their connections, and the
    /// preferred server stays preferred if it remains.
    pub(crate) fn set_servers(&self, servers: Vec<Server>) {
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let old = Arc::clone(&known.all);
        let transport = |server: Server| {
            let found = old.iter().find(|t| *t.server() == server);
            found.cloned().unwrap_or_else(|| Arc::new(Transport::new(server, known.tls.clone())))
        };
        let all: Arc<[_]> = servers.into_iter().map(transport).collect();
        let Some(first) = all.first() else { return };
        if !all.iter().any(|t| Arc::ptr_eq(t, &known.preferred)) {
            known.preferred = Arc::clone(first);
        }
        known.all = all;
    }

    /// Replaces the TLS configuration for new connections.
    pub(crate) async fn set_tls(&self, tls: TlsConnector) {
        let all = {
            let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
            known.tls = tls.clone();
            Arc::clone(&known.all)
        };
        for transport in all.iter() {
            transport.set_tls(tls.clone()).await;
        }
    }

    /// The failover order for one request. Starts at the preferred server, unless that server failed recently and
    /// another one did not.
    pub(crate) fn cursor(&self) -> ServerCursor {
        let (all, current) =
            self.read(|known| (Arc::clone(&known.all), Arc::clone(&known.preferred)));
        let mut cursor = ServerCursor { all, current };
        if cursor.current.failed_recently() {
            let stay = cursor.clone();
            cursor.advance();
            if cursor.current.failed_recently() {
                return stay;
            }
        }
        cursor
    }

    /// Makes this server the first choice for later requests.
    pub(crate) fn prefer(&self, transport: &Arc<Transport>) {
        if self.read(|known| Arc::ptr_eq(&known.preferred, transport)) {
            return;
        }
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if known.all.iter().any(|t| Arc::ptr_eq(t, transport)) {
            known.preferred = Arc::clone(transport);
        }
    }

    /// Makes the server after the cursor's the first choice for later requests.
    pub(crate) fn avoid(&self, cursor: &ServerCursor) {
        let mut next = cursor.clone();
        next.advance();
        self.prefer(next.current());
    }

    fn read<T>(&self, read: impl FnOnce(&PoolState) -> T) -> T {
        read(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The server that a request currently uses, and the servers it can fail over to.
#[derive(Clone)]
pub(crate) struct ServerCursor {
    all: Arc<[Arc<Transport>]>,
    current: Arc<Transport>,
}

impl ServerCursor {
    pub(crate) fn current(&self) -> &Arc<Transport> {
        &self.current
    }

    pub(crate) fn servers(&self) -> usize {
        self.all.len()
    }

    /// Moves to the next server that has not failed recently. If all have, moves to the next one in the list.
    pub(crate) fn advance(&mut self) {
        let here = |t: &Arc<Transport>| Arc::ptr_eq(t, &self.current);
        let at = self.all.iter().position(here).unwrap_or(0);
        let unhealthy: Vec<bool> = self.all.iter().map(|t| t.failed_recently()).collect();
        if let Some(next) = self.all.get(retry::next(at, &unhealthy)) {
            self.current = Arc::clone(next);
        }
    }
}
