//! The second address of a server that listens on one address only. A server on loopback also listens on its machine's
//! pod bridge, so that pods can reach `kubernetes.default`. Any other also listens on the cluster's virtual IP.

use std::net::SocketAddr;
use std::time::Duration;

use skiff_conn_limit::{ConnectionLimiter, ConnectionSlot};
use skiff_engine::policy::network::floating::virtual_ip;
use skiff_store::Store;
use skiff_util::ticks::next_tick;
use tokio::net::TcpStream;

use crate::cluster::bootstrap::network::{bridge_address, settings};

/// Interval for checking the second address.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Accepts connections on the second address and passes them to `serve`, until the future is dropped.
pub(super) async fn accept(
    store: &Store,
    first: SocketAddr,
    limiter: &ConnectionLimiter,
    serve: impl Fn(TcpStream, ConnectionSlot),
) {
    let wanted = || {
        let state = store.state();
        let ip = if first.ip().is_loopback() {
            bridge_address(&state, &settings(&state)?)
        } else {
            virtual_ip(&state)?
        };
        Some(SocketAddr::from((ip, first.port())))
    };
    loop {
        let address = wanted();
        let listener = address.and_then(|address| {
            let bound = skiff_conn_limit::listen_freebind(address);
            bound
                .inspect_err(
                    |error| tracing::debug!(%address, %error, "cannot listen on a second address"),
                )
                .ok()
        });
        let Some(listener) = listener else {
            next_tick(CHECK_INTERVAL).await;
            continue;
        };
        let mut ticker = crate::util::ticker(CHECK_INTERVAL);
        loop {
            tokio::select! {
            (stream, _, slot) = limiter.accept(&listener) => serve(stream, slot),
            _ = ticker.tick() => if wanted() != address { break },
            }
        }
    }
}
