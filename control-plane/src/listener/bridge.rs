//! A server that listens on loopback also listens on its machine's pod bridge, so that pods can reach
//! `kubernetes.default`.

use std::net::SocketAddr;
use std::time::Duration;

use skiff_door::{Door, Place};
use skiff_store::Store;
use tokio::net::TcpStream;

use crate::bootstrap::network::{bridge_address, settings};

/// Interval for checking the bridge's address.
const LOOK: Duration = Duration::from_secs(1);

/// Accepts connections on the bridge's address and passes them to `serve`, until the future is dropped.
pub(super) async fn accept(
    store: &Store,
    port: u16,
    door: &Door,
    serve: impl Fn(TcpStream, Place),
) {
    let wanted = || {
        let state = store.state();
        Some(SocketAddr::from((
            bridge_address(&state, &settings(&state)?),
            port,
        )))
    };
    loop {
        let address = wanted();
        let listener = address.and_then(|address| {
            let bound = skiff_door::listen_ahead(address);
            bound
                .inspect_err(|error| tracing::debug!(%address, %error, "cannot listen for pods"))
                .ok()
        });
        let Some(listener) = listener else {
            tokio::time::sleep(LOOK).await;
            continue;
        };
        let mut looks = tokio::time::interval(LOOK);
        loop {
            tokio::select! {
            (stream, _, place) = door.accept(&listener) => serve(stream, place),
            _ = looks.tick() => if wanted() != address { break },
            }
        }
    }
}
