//! An upgraded connection: one reader, and a queue of whole frames for any number of writers.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// Frames that wait for the peer. A full queue holds the writers back.
const QUEUE: usize = 4;
/// A ping is sent after this silence. It finds a dead peer even while nothing is read from that peer.
const PING_AFTER: Duration = Duration::from_secs(5);
/// How long a peer may take to read the last frames: a pager may hold them up.
const LINGER_MAX: Duration = Duration::from_secs(600);

/// The bytes from the peer.
pub type Source = BufReader<Box<dyn AsyncRead + Send + Unpin>>;

/// The queue of frames to the peer.
#[derive(Clone)]
pub struct Sink(mpsc::Sender<Vec<u8>>);

/// Both directions of a connection. Dropping it cuts the connection.
pub struct Connection {
    /// The bytes from the peer.
    pub from: Source,
    /// The frames to the peer.
    pub to: Sink,
    writer: AbortOnDropHandle<io::Result<()>>,
}

impl Sink {
    /// Queues whole frames.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn send(&self, frames: Vec<u8>) -> io::Result<()> {
        self.0
            .send(frames)
            .await
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// Waits until a write has failed.
    pub async fn broken(&self) {
        self.0.closed().await;
    }
}

impl Connection {
    pub(crate) fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static, ping: Vec<u8>) -> Self {
        let (from, mut to) = tokio::io::split(stream);
        let (sink, mut queue) = mpsc::channel(QUEUE);
        let writer = tokio::spawn(async move {
            loop {
                match timeout(PING_AFTER, queue.recv())
                    .await
                    .unwrap_or_else(|_| Some(ping.clone()))
                {
                    Some(frames) => to.write_all(&frames).await?,
                    None => return to.shutdown().await,
                }
                to.flush().await?;
            }
        });
        Self {
            from: BufReader::new(Box::new(from)),
            to: Sink(sink),
            writer: AbortOnDropHandle::new(writer),
        }
    }

    /// Sends the last frames and waits for the peer to close. A socket that is closed sooner answers more
    /// input with a reset, which destroys the output that the peer has not read yet.
    ///
    /// # Errors
    /// The frames could not be sent in time.
    pub async fn close(self, last: Vec<u8>) -> io::Result<()> {
        let Self {
            mut from,
            to,
            writer,
        } = self;
        let written = async move {
            to.send(last).await?;
            drop(to);
            writer.await?
        };
        let drained = async { tokio::io::copy_buf(&mut from, &mut tokio::io::sink()).await };
        timeout(LINGER_MAX, async { tokio::join!(written, drained).0 }).await?
    }
}
