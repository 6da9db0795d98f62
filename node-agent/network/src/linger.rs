//! Lets the sockets of a pod whose processes have exited send their last data. The kernel keeps sending for a closed
//! socket, but only while its namespace has an interface.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

pub use crate::namespace::Bridge;
use crate::namespace::{self, Namespace};
use crate::netlink::u32_at;
use crate::sockets::{ID_BYTES, Sockets};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this many unanswered packets in a row, which take at least six seconds, the peer counts as dead.
const UNANSWERED_MAX: u8 = 5;
/// For this long no peer counts as dead, because the missing interface may have been the cause.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// How long the interface stays after the resets, which are sent only once. They may wait for ARP, whose first two
/// requests a new bridge port can miss.
const RESET_TIME: Duration = Duration::from_millis(2200);

/// The states of a closed socket that has not sent everything: `FIN_WAIT1`, `LAST_ACK` and `CLOSING`.
const CLOSING_STATES: u32 = (1 << 4) | (1 << 9) | (1 << 11);
/// The offset of `idiag_wqueue` in `inet_diag_msg`.
const QUEUE_OFFSET: usize = 60;

/// A socket's family and ID.
type Unsent = (u8, [u8; ID_BYTES]);

/// A pod's network namespace that has unsent data.
pub struct Linger {
    namespace: Namespace,
    sockets: Sockets,
    opened: Instant,
}

impl Linger {
    /// `None` if the namespace of this file has nothing to send.
    ///
    /// # Errors
    /// Its sockets cannot be listed.
    pub async fn open(file: File) -> io::Result<Option<Self>> {
        let (namespace, sockets) = Sockets::with_namespace(file).await?;
        let mut linger = Self { namespace, sockets, opened: Instant::now() };
        let is_done = linger.unsent().await?.is_empty();
        Ok((!is_done).then_some(linger))
    }

    /// Waits until the data is sent, and resets the connections that have some left when `expiry` completes. If Docker has removed
    /// the pod's interface, it gets a new one for that time.
    ///
    /// # Errors
    /// A netlink request fails.
    pub async fn finish(
        mut self,
        address: Ipv4Addr,
        bridge: Bridge<'_>,
        expiry: impl Future,
    ) -> io::Result<()> {
        let sent = self.send(address, bridge, expiry).await;
        namespace::detach(address).await?;
        sent
    }

    async fn send(
        &mut self,
        address: Ipv4Addr,
        bridge: Bridge<'_>,
        expiry: impl Future,
    ) -> io::Result<()> {
        let mut expiry = pin!(expiry);
        while !self.unsent().await?.is_empty() {
            if !self.namespace.has_interface().await {
                self.namespace.attach(address, bridge).await?;
            }
            if timeout(POLL_INTERVAL, &mut expiry).await.is_ok() {
                return self.reset().await;
            }
        }
        Ok(())
    }

    async fn reset(&mut self) -> io::Result<()> {
        for (family, id) in self.unsent().await? {
            self.sockets.destroy(family, &id)?;
        }
        sleep(RESET_TIME).await;
        Ok(())
    }

    async fn unsent(&mut self) -> io::Result<Vec<Unsent>> {
        let waited = self.opened.elapsed();
        self.sockets.list(CLOSING_STATES, |body| parse(body, waited)).await
    }
}

/// The socket of an `inet_diag_msg`, if it has data for a peer that responds.
fn parse(body: &[u8], waited: Duration) -> Option<Unsent> {
    let ([family, _state, _timer, unanswered], rest) = body.split_first_chunk()?;
    // The FIN counts as one byte.
    let has_data = u32_at(body, QUEUE_OFFSET)? > 1;
    let is_alive = *unanswered < UNANSWERED_MAX || waited < RECOVERY_TIME;
    (has_data && is_alive).then_some((*family, *rest.first_chunk()?))
}
