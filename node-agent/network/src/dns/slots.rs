//! Limits concurrent upstream queries, overall and per client. A pod whose queries hang delays only itself, not other
//! pods.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// Maximum upstream queries in flight; each holds a socket and a few kilobytes. Further queries wait.
const IN_FLIGHT_MAX: usize = 256;

/// Maximum upstream queries in flight per client.
const SHARE_MAX: usize = IN_FLIGHT_MAX / 4;

/// Maximum queries per client that are in flight or waiting, each for at most two seconds. Further queries fail
/// immediately.
const OPEN_MAX: usize = 256;

/// Idle clients are dropped when the client table reaches this size, which exceeds the number of pods on a node.
const CLIENTS_MAX: usize = 512;

/// The slots for upstream queries, overall and per client.
pub(super) struct QuerySlots {
    all: Semaphore,
    clients: Mutex<HashMap<IpAddr, Arc<Client>>>,
}

struct Client {
    share: Semaphore,
    open: Arc<Semaphore>,
}

/// An admitted query, which may wait for a slot.
pub(super) struct AdmittedQuery {
    client: Arc<Client>,
    _open: OwnedSemaphorePermit,
}

/// Permission to send one upstream query: a per-client permit and a global one. Released on drop.
type QuerySlot<'a> = (SemaphorePermit<'a>, SemaphorePermit<'a>);

impl Default for QuerySlots {
    fn default() -> Self {
        Self { all: Semaphore::new(IN_FLIGHT_MAX), clients: Mutex::default() }
    }
}

impl QuerySlots {
    /// Admits a client's query. Returns `None` if the client has too many pending queries.
    pub(super) fn open(&self, from: IpAddr) -> Option<AdmittedQuery> {
        let client = self.client(from);
        let open = Arc::clone(&client.open).try_acquire_owned().ok()?;
        Some(AdmittedQuery { client, _open: open })
    }

    fn client(&self, from: IpAddr) -> Arc<Client> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if clients.len() >= CLIENTS_MAX {
            clients.retain(|_, client| Arc::strong_count(client) > 1);
        }
        let new = || {
            Arc::new(Client {
                share: Semaphore::new(SHARE_MAX),
                open: Arc::new(Semaphore::new(OPEN_MAX)),
            })
        };
        Arc::clone(clients.entry(from).or_insert_with(new))
    }

    /// Waits for a per-client slot, then for a global one. Returns `None` if `until` passes first.
    pub(super) async fn wait<'a>(
        &'a self,
        open: &'a AdmittedQuery,
        until: Instant,
    ) -> Option<QuerySlot<'a>> {
        let slot = async {
            let share = open.client.share.acquire().await.ok()?;
            Some((share, self.all.acquire().await.ok()?))
        };
        let left = until.saturating_duration_since(Instant::now());
        timeout(left, slot).await.ok().flatten()
    }
}
