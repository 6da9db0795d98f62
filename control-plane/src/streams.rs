//! Sessions of clients with pods: exec, attach and port-forward. A [`Session`] is one request to the pod's
//! agent; `websocket` and `spdy` translate the clients' protocols to it.
//! Nothing is stored, so every server serves sessions. Every queue is short: a slow end holds the other back.

pub(crate) mod spdy;
pub(crate) mod websocket;

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use skiff_api::{Status, Uid};
use skiff_streams::{End, Input, Output, Sink, Target, channel, record};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;

use crate::nodes::{Caller, Nodes, Pipe};

/// Messages of a client that wait for the agent.
const QUEUE: usize = 4;
/// How long a pod may take to read the last input of a client that has left.
const LEAVE_MAX: Duration = Duration::from_secs(10);

/// The way to a pod.
#[derive(Clone)]
pub(crate) struct PodLink {
    pub(crate) nodes: Nodes,
    pub(crate) user: Arc<str>,
    pub(crate) node: Arc<str>,
    pub(crate) uid: Uid,
}

/// A connection to a process or a port in a pod. Dropping it ends the session on the agent.
pub(crate) struct Session(Pipe);

impl PodLink {
    /// Opens a session.
    ///
    /// # Errors
    /// The agent cannot be reached, or refuses.
    pub(crate) async fn open(&self, target: &Target) -> Result<Session, Status> {
        let (path, first) = (
            format!("/pods/{}/session", self.uid),
            record::encode_target(target),
        );
        self.nodes
            .pipe(
                &self.node,
                Caller::Client(&self.user),
                Method::POST,
                &path,
                &first,
            )
            .await
            .map(Session)
    }

    /// Carries one connection to a port. Returns the words for the client if the connection failed.
    async fn forward(
        &self,
        port: u16,
        inputs: mpsc::Receiver<Input>,
        client: &Sink,
        frame: impl Fn(Bytes) -> Vec<u8>,
    ) -> Option<String> {
        let frame = |(channel, data)| (channel == channel::STDOUT).then(|| frame(data));
        let end = match self.open(&Target::Port(port)).await {
            Ok(session) => session.run(inputs, client, frame).await?,
            Err(status) => End::Failed(status.message),
        };
        match end {
            End::Exited(_) => None,
            End::Failed(why) => Some(format!("error forwarding port {port}: {why}")),
        }
    }
}

impl Session {
    /// Carries messages both ways. Returns how the session ended; `None` if the client left first, which the end
    /// of `inputs` says. `frame` encodes the data of a channel, if the client has that channel.
    async fn run(
        self,
        mut inputs: mpsc::Receiver<Input>,
        client: &Sink,
        frame: impl Fn((u8, Bytes)) -> Option<Vec<u8>>,
    ) -> Option<End> {
        let (mut from, mut to) = self.0.into_inner();
        let up = async {
            while let Some(input) = inputs.recv().await {
                // The other direction reports a broken request.
                drop(to.write_all(&record::encode(input.encode())).await);
            }
            drop(to.shutdown().await);
        };
        let mut down = std::pin::pin!(async {
            let why = loop {
                match record::read(&mut from).await.map(Output::decode) {
                    Ok(Some(Output::End(end))) => return Some(end),
                    Ok(Some(data)) => {
                        if let Some(frame) = frame(data.encode()) {
                            client.send(frame).await.ok()?;
                        }
                    }
                    Ok(None) => break "the node's agent sent an unknown message",
                    Err(_) => break "the connection to the node's agent was lost",
                }
            };
            Some(End::Failed(why.to_owned()))
        });
        tokio::select! {
            end = &mut down => return end,
            () = client.broken() => return None,
            () = up => {}
        }
        drop(tokio::time::timeout(LEAVE_MAX, down).await);
        None
    }
}

/// Reads from a client while its sessions run. The sessions outlast the reading: they deliver the last input.
async fn beside<T>(
    reading: impl Future<Output = io::Result<()>>,
    sessions: impl Future<Output = T>,
) -> T {
    let reading = async {
        if let Err(error) = reading.await {
            tracing::debug!(%error, "the client of a session broke off");
        }
        pending().await
    };
    tokio::select! {
        ended = sessions => ended,
        never = reading => never,
    }
}

/// Hands input to a session. A session that has ended needs none.
async fn deliver(session: Option<&mpsc::Sender<Input>>, input: Option<Input>) {
    if let (Some(session), Some(input)) = (session, input) {
        drop(session.send(input).await);
    }
}
