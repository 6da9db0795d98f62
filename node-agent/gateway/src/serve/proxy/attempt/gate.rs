//! The output gate: keeps a pod's response back until the copies of its replicated volumes have what it had written. A
//! visitor who is told that something is saved then finds it after a failover.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use skiff_api::volume::flush::{Answer, PREAMBLE};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::sleep;

use super::Attempts;
use crate::serve::proxy::LocalResponse;
use crate::serve::upstream::{Endpoint, Socket};

/// The pause before an agent is asked again, as while it restarts.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Attempts<'_> {
    /// Waits as the program's own `fsync` would, but no longer than for its response.
    pub(super) async fn until_saved(&self, endpoint: &Endpoint) -> Result<(), LocalResponse> {
        let volumes = endpoint.pod.replicated_volumes.iter();
        let flushes = join_all(volumes.map(|volume| self.flush(endpoint, volume)));
        match self.with_response_timeout(endpoint, flushes, None).await {
            Ok(saved) if saved.iter().all(|is_saved| *is_saved) => Ok(()),
            Ok(_) | Err(_) => Err(LocalResponse::NotSaved(self.upstream.backend.clone())),
        }
    }

    /// Returns whether one volume's writes are saved.
    async fn flush(&self, endpoint: &Endpoint, volume: &str) -> bool {
        loop {
            let catalog = self.worker.shared.catalog();
            let Some(node) = endpoint.pod.node.as_deref().and_then(|name| catalog.node(name))
            else {
                return false;
            };
            // The agent of a node that an upgrade has not reached cannot be asked.
            let Some(address) = node.flush_address else {
                return true;
            };
            match self.ask(endpoint, address, volume).await {
                Ok(Answer::Saved) => return true,
                Ok(Answer::Failed) => return false,
                Ok(Answer::Later) => {}
                Err(error) => {
                    tracing::debug!(%address, %error, "cannot ask a node to flush a volume")
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn ask(
        &self,
        endpoint: &Endpoint,
        address: SocketAddr,
        volume: &str,
    ) -> io::Result<Answer> {
        let length = u8::try_from(volume.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
        let exchange = async |mut socket: Socket, preamble: &[u8]| {
            socket.write_all(&[preamble, &[length], volume.as_bytes()].concat()).await?;
            let answer = Answer::read(socket.read_u8().await?);
            endpoint.put_back_to_agent(self.worker.id, socket);
            Ok(answer)
        };
        // An agent that has restarted has closed the idle connections.
        if let Some(socket) = endpoint.take_to_agent(self.worker.id)
            && let Ok(answer) = exchange(socket, &[]).await
        {
            return Ok(answer);
        }
        exchange(self.connect(address).await?, &PREAMBLE).await
    }
}
