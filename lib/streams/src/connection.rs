//! An upgraded connection, with one reader and a queue of complete frames that any number of writers can share.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// Capacity of the outgoing frame queue. Writers wait while it is full.
const QUEUE: usize = 4;
/// A ping is sent after this long without an outgoing frame. This detects a dead peer even while nothing is being read.
const PING_AFTER: Duration = Duration::from_secs(5);
/// How long the peer may take to read the last frames. The limit is long because the client may be piping its output to
/// a pager.
const LINGER_MAX: Duration = Duration::from_secs(600);

/// The read half of a connection.
pub type ReadHalf = BufReader<Box<dyn AsyncRead + Send + Unpin>>;

/// A handle to a connection's outgoing frame queue.
#[derive(Clone)]
pub struct Sink(mpsc::Sender<Vec<u8>>);

/// Both directions of a connection. Dropping it closes the connection immediately.
pub struct Connection {
    /// The incoming bytes.
    pub from: ReadHalf,
    /// The outgoing frame queue.
    pub to: Sink,
    writer: AbortOnDropHandle<io::Result<()>>,
}

impl Sink {
    /// Queues one or more complete frames.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn send(&self, frames: Vec<u8>) -> io::Result<()> {
        self.0.send(frames).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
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
                match timeout(PING_AFTER, queue.recv()).await.unwrap_or_else(|_| Some(ping.clone()))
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

    /// Sends the last frames and waits for the peer to close. If this side closed first, further input would trigger a
    /// TCP reset. The reset would discard output that the peer has not read yet.
    ///
    /// # Errors
    /// The frames could not be sent in time.
    pub async fn close(self, last: Vec<u8>) -> io::Result<()> {
        let Self { mut from, to, writer } = self;
        let written = async move {
            to.send(last).await?;
            drop(to);
            writer.await?
        };
        let drained = async { tokio::io::copy_buf(&mut from, &mut tokio::io::sink()).await };
        timeout(LINGER_MAX, async { tokio::join!(written, drained).0 }).await?
    }
}
