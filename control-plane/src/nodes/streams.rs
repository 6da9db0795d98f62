//! Client sessions with pods: exec, attach and port-forward. A [`Session`] is one request to the pod's agent;
//! `websocket` and `spdy` translate the client protocols to it. Sessions store nothing, so any server can serve them.
//! All queues are short, so a slow side applies backpressure to the other.

mod dialect;
pub(crate) mod spdy;
pub(crate) mod websocket;

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use skiff_api::{Status, Uid};
use skiff_streams::{End, Input, Output, SessionTarget, Sink, channel, record};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;

pub(crate) use dialect::Dialect;

use crate::nodes::{Caller, Nodes, Pipe};

/// Number of client messages buffered for the agent.
const QUEUE: usize = 4;
/// How long a pod may take to read the remaining input after the client has disconnected.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies a pod's node and the user, for opening sessions to the pod.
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
    /// If the agent is unreachable or rejects the session.
    pub(crate) async fn open(&self, target: &SessionTarget) -> Result<Session, Status> {
        let path = format!("/pods/{}/session", self.uid);
        let (caller, first) = (Caller::Client(&self.user), record::encode_target(target));
        let pipe = self.nodes.pipe(&self.node, caller, Method::POST, &path, &first);
        pipe.await.map(Session)
    }

    /// Forwards one connection to a pod's port. Returns an error message for the client if it failed.
    async fn forward(
        &self,
        port: u16,
        inputs: mpsc::Receiver<Input>,
        client: &Sink,
        frame: impl Fn(Bytes) -> Vec<u8>,
    ) -> Option<String> {
        let frame = |(channel, data)| (channel == channel::STDOUT).then(|| frame(data));
        let end = match self.open(&SessionTarget::Port(port)).await {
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
    /// Waits for the end of a process that takes no input. Its standard output is discarded.
    pub(crate) async fn wait(mut self, mut on_stderr: impl FnMut(&[u8])) -> End {
        loop {
            match record::read(&mut self.0).await.map(Output::decode) {
                Ok(Some(Output::End(end))) => return end,
                Ok(Some(Output::Stderr(piece))) => on_stderr(&piece),
                Ok(Some(Output::Stdout(_))) => {}
                Ok(None) | Err(_) => {
                    return End::Failed("the connection to the node's agent was lost".into());
                }
            }
        }
    }

    /// Relays messages between the client and the agent. Returns how the session ended, or `None` if the client
    /// disconnected first. `inputs` carries the client's messages and closes when the client disconnects. `frame`
    /// encodes a channel's data for the client, or returns `None` if the client did not open that channel.
    async fn run(
        self,
        mut inputs: mpsc::Receiver<Input>,
        client: &Sink,
        frame: impl Fn((u8, Bytes)) -> Option<Vec<u8>>,
    ) -> Option<End> {
        let (mut from, mut to) = self.0.into_inner();
        let up = async {
            while let Some(input) = inputs.recv().await {
                // A broken connection is reported by the reading direction.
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
        drop(tokio::time::timeout(DRAIN_TIMEOUT, down).await);
        None
    }
}

/// Runs the `reading` future, which reads from the client, concurrently with `sessions`. Returns when `sessions`
/// completes. The sessions keep running after the client has disconnected, to deliver the remaining input.
async fn run_with_reader<T>(
    reading: impl Future<Output = io::Result<()>>,
    sessions: impl Future<Output = T>,
) -> T {
    let reading = async {
        if let Err(error) = reading.await {
            tracing::debug!(%error, "a session's client disconnected with an error");
        }
        pending().await
    };
    tokio::select! {
        ended = sessions => ended,
        never = reading => never,
    }
}

/// Sends input to a session. Input for a session that has ended is dropped.
async fn deliver(session: Option<&mpsc::Sender<Input>>, input: Option<Input>) {
    if let (Some(session), Some(input)) = (session, input) {
        drop(session.send(input).await);
    }
}
