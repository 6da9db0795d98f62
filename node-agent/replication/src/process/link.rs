//! Carries the state machine's messages over TLS. Never skips or reorders one: any failure ends the link.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsStream;

use super::volume::Volume;
use crate::protocol::{LinkId, MAX_WRITE_BYTES, Message, Sizes, TICK};

/// Messages that wait to be sent: twice what a full log of single sectors takes.
const QUEUE: usize = 2 * Sizes::REAL.log_bytes / 512;

/// The sending end of a link. Dropping it closes the connection.
pub(super) struct Link {
    messages: mpsc::Sender<Message>,
    _open: oneshot::Sender<()>,
}

pub(super) struct Queue {
    messages: mpsc::Receiver<Message>,
    closed: oneshot::Receiver<()>,
}

impl Link {
    pub(super) fn new() -> (Self, Queue) {
        let (sender, messages) = mpsc::channel(QUEUE);
        let (open, closed) = oneshot::channel();
        (Self { messages: sender, _open: open }, Queue { messages, closed })
    }

    /// Returns whether the message was queued.
    pub(super) fn send(&self, message: Message) -> bool {
        self.messages.try_send(message).is_ok()
    }
}

/// Runs an outgoing link. The state machine closes it if it takes too long to connect.
pub(super) async fn connect(id: LinkId, node: String, mut queue: Queue, volume: Volume) {
    let credentials = volume.with(|core| core.credentials.clone());
    tokio::select! {
        connected = Box::pin(credentials.connect(&node)) => match connected {
            Ok(stream) => exchange(id, stream, queue, &volume).await,
            Err(error) => volume.with(|core| core.replica.disconnected(id, &error.to_string())),
        },
        _ = &mut queue.closed => {}
    }
}

/// Runs the links that the agent passes on.
pub(super) async fn accept_all(listener: UnixListener, volume: Volume) {
    loop {
        match listener.accept().await {
            Ok((agent, _)) => drop(tokio::spawn(accept(agent, volume.clone()))),
            Err(_) => tokio::time::sleep(TICK).await,
        }
    }
}

/// The agent limits the number and the duration of handshakes, and cancels one by closing its connection.
async fn accept(mut agent: UnixStream, volume: Volume) -> io::Result<()> {
    let [socket] = skiff_util::pass_sockets::receive(&agent).await?;
    let (credentials, primary) =
        volume.with(|core| (core.credentials.clone(), core.replica.placement().primary.clone()));
    let handshake = Box::pin(async {
        let mut stream = credentials.accept(&primary, TcpStream::from_std(socket.into())?).await?;
        read(&mut stream).await.map(|first| (stream, first))
    });
    let (stream, first) = tokio::select! {
        outcome = handshake => outcome?,
        _ = agent.read_u8() => return Ok(()),
    };
    drop(agent);
    let (link, queue) = Link::new();
    let id = volume.with(|core| {
        let id = core.replica.accept(&primary, &first);
        core.links.insert(id, link);
        id
    });
    exchange(id, stream, queue, &volume).await;
    Ok(())
}

async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Message> {
    let malformed = || io::Error::other("the node sent a malformed message");
    let length = from.read_u32().await?;
    if length > Message::MAX_BYTES {
        return Err(malformed());
    }
    let mut body = vec![0; length as usize];
    from.read_exact(&mut body).await?;
    Message::decode(body.into()).ok_or_else(malformed)
}

async fn exchange(id: LinkId, stream: TlsStream<TcpStream>, mut queue: Queue, volume: &Volume) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let receiving = async {
        loop {
            let message = read(&mut reader).await?;
            volume.with(|core| core.replica.receive(id, message));
        }
    };
    let sending = async {
        let mut batch = Vec::new();
        while let Some(message) = queue.messages.recv().await {
            message.encode(&mut batch);
            if queue.messages.is_empty() || batch.len() >= MAX_WRITE_BYTES as usize {
                writer.write_all(&batch).await?;
                writer.flush().await?;
                batch.clear();
            }
        }
        io::Result::Ok(())
    };
    // Sending comes first, so that a refusal leaves before its link is closed.
    let outcome = tokio::select! {
        biased;
        outcome = sending => outcome,
        _ = &mut queue.closed => Ok(()),
        outcome = receiving => outcome,
    };
    if let Err(error) = outcome {
        let is_closed = error.kind() == io::ErrorKind::UnexpectedEof;
        let reason =
            if is_closed { "the node closed the connection".into() } else { error.to_string() };
        volume.with(|core| core.replica.disconnected(id, &reason));
    }
}
