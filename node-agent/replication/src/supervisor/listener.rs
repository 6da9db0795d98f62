//! The node's replication port. Passes each connection to the process of the volume that it names, so that one port
//! serves all volumes and replication continues while the agent restarts. Never reads past the preamble. A gateway's
//! questions go to the agent instead.

use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::volume::flush::{self, Answer};
use skiff_api::volume::is_directory_name;
use skiff_conn_limit::{ConnectionLimiter, ConnectionSlot, Limits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::{Settings, monitor};
use crate::control::{PEER_SOCKET, PREAMBLE};

/// Handshakes in progress, and the connections of gateways, which must not displace them.
pub(super) const LIMITS: Limits = Limits { unauthenticated: 64, authenticated: 2048 };
/// The time for a handshake. A primary gives up sooner.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// The interval between attempts to open a port that is in use.
const RETRY: Duration = Duration::from_secs(1);

/// A gateway's question whether a pod's writes are on all copies.
#[derive(Debug)]
pub struct FlushRequest {
    /// The pod's uid.
    pub pod: String,
    /// The volume's name.
    pub volume: String,
    /// It closes if the gateway stops waiting.
    pub reply: oneshot::Sender<Answer>,
}

pub(super) async fn serve(
    settings: Arc<Settings>,
    flushes: mpsc::Sender<FlushRequest>,
    problem: watch::Sender<Option<String>>,
) {
    let listener = loop {
        match skiff_conn_limit::listen_freebind(settings.listen) {
            Ok(listener) => break listener,
            Err(error) => {
                problem.send_replace(Some(format!("cannot listen on {}: {error}", settings.listen)))
            }
        };
        tokio::time::sleep(RETRY).await;
    };
    problem.send_replace(None);
    let limiter = ConnectionLimiter::new(LIMITS);
    loop {
        let (stream, _, slot) = limiter.accept(&listener).await;
        let root = settings.root.clone();
        let flushes = flushes.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = dispatch(stream, &slot, &root, &flushes) => {}
                () = slot.evicted() => {}
            }
        });
    }
}

async fn dispatch(
    mut stream: TcpStream,
    slot: &ConnectionSlot,
    root: &Path,
    flushes: &mpsc::Sender<FlushRequest>,
) -> io::Result<()> {
    let mut preamble = [0; PREAMBLE.len()];
    timeout(HANDSHAKE, stream.read_exact(&mut preamble)).await??;
    match preamble {
        PREAMBLE => timeout(HANDSHAKE, pass_on(stream, root)).await?,
        flush::PREAMBLE => answer_gateway(stream, slot, flushes).await,
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Reads a text that follows its length.
async fn read_text(stream: &mut TcpStream) -> io::Result<String> {
    let mut text = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut text).await?;
    String::from_utf8(text).map_err(|_| io::ErrorKind::InvalidData.into())
}

async fn answer_gateway(
    mut stream: TcpStream,
    slot: &ConnectionSlot,
    flushes: &mpsc::Sender<FlushRequest>,
) -> io::Result<()> {
    slot.mark_authenticated();
    loop {
        let question = read_text(&mut stream).await?;
        let (pod, volume) = question.split_once('/').ok_or(io::ErrorKind::InvalidData)?;
        let _request = slot.begin();
        let (reply, answer) = oneshot::channel();
        let request = FlushRequest { pod: pod.to_owned(), volume: volume.to_owned(), reply };
        flushes.send(request).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        let answer = tokio::select! {
            answer = answer => answer.unwrap_or(Answer::Later),
            // A gateway sends nothing while it waits.
            _ = stream.read_u8() => return Ok(()),
        };
        stream.write_u8(answer as u8).await?;
    }
}

/// Returns when the volume process has finished the handshake.
async fn pass_on(mut stream: TcpStream, root: &Path) -> io::Result<()> {
    let name = read_text(&mut stream).await?;
    if !is_directory_name(&name) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut process = monitor::connect(&root.join(name), PEER_SOCKET).await?;
    skiff_util::pass_sockets::send(&process, [stream.as_fd()]).await?;
    drop(stream);
    process.read(&mut [0]).await.map(drop)
}
