//! Streams a volume's archive, from one point in time where that is possible. Where it is not, the archive is still
//! written, and its trailer says why.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use skiff_api::volume::MAX_PAUSE;
use skiff_repository::volume::Reader;
use skiff_repository::volume::archive::{Consistency, Spool, pack};
use tokio::sync::mpsc;

use super::Tunnel;
use super::router::TunnelResponse;
use crate::identity::wall_clock;
use crate::runtime::{MountNamespace, RuntimeError, RuntimeOperation};

/// Size of an archive chunk, in bytes.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// Number of chunks buffered for sending.
pub(super) const CHUNKS_MAX: usize = 4;
/// The characters of an error that are kept, because a server accepts only a short response.
const MESSAGE_MAX: usize = 800;

/// Responds once the archive's first chunk is ready. The stream ends with an error unless `write` succeeds.
async fn respond(
    write: impl FnOnce(&mpsc::Sender<Bytes>) -> io::Result<()> + Send + 'static,
) -> io::Result<TunnelResponse> {
    let (sender, mut pieces) = mpsc::channel(CHUNKS_MAX);
    let packing = tokio::task::spawn_blocking(move || write(&sender));
    let Some(first) = pieces.recv().await else {
        return packing.await?.and(Err(io::ErrorKind::UnexpectedEof.into()));
    };
    let rest = stream::poll_fn(move |context| pieces.poll_recv(context));
    let end = stream::once(async { packing.await?.map(|()| Bytes::new()) });
    let pieces = stream::iter([first]).chain(rest).map(Ok).chain(end);
    let frames = pieces.map_ok(Frame::data).map_err(|error| RuntimeError::Refused {
        step: RuntimeOperation::Disk,
        message: error.to_string(),
    });
    Ok(TunnelResponse::new(StreamBody::new(frames).boxed_unsync()))
}

/// Streams a directory of this machine, as a pod's host path would see it. Its writers must have stopped.
pub(super) async fn export_directory(
    space: MountNamespace,
    dir: PathBuf,
) -> io::Result<TunnelResponse> {
    respond(move |sender| {
        let to = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender.clone()));
        space.enter(|| pack(&dir.canonicalize()?, wall_clock(), to, || Consistency::NotRequested))
    })
    .await
}

impl Tunnel {
    /// Nothing is paused if `pause_max` is zero.
    pub(super) async fn export(
        self: &Arc<Self>,
        name: String,
        pause_max: Duration,
    ) -> io::Result<TunnelResponse> {
        let this = Arc::clone(self);
        respond(move |sender| {
            this.take_export_failure(&name);
            this.write_archive(&name, pause_max, sender).inspect_err(|error| {
                tracing::warn!(volume = name, %error, "cannot export a volume");
                let message = format!("{:.MESSAGE_MAX$}", error.to_string());
                this.failed_export.send_replace(Some((name, message)));
            })
        })
        .await
    }

    /// Why the volume's last export has failed, unless that of another volume has failed since.
    pub(super) fn take_export_failure(&self, name: &str) -> Option<String> {
        let mut taken = None;
        self.failed_export.send_modify(|last| taken = last.take_if(|(volume, _)| volume == name));
        taken.map(|(_, message)| message)
    }

    fn write_archive(
        &self,
        name: &str,
        pause_max: Duration,
        sender: &mpsc::Sender<Bytes>,
    ) -> io::Result<()> {
        let volume = self.volumes.open_for_reading(name)?;
        let (dir, to) =
            (volume.dir(), BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender.clone())));
        let idle = Consistency::Paused(Duration::ZERO);
        if volume.is_snapshot() {
            return pack(dir, wall_clock(), to, || idle);
        }
        let lock = self.freezer().ok().map(|freezer| freezer.start_lock(name));
        let starts = || lock.as_ref().map(|lock| lock.starts());
        let (before, view) = (starts(), self.view.borrow().clone());
        let may_write = |uid: &str| {
            super::volumes::may_run(&view, uid) && self.volumes.writable(uid).contains_key(name)
        };
        let is_written = self.volumes.is_attached(name, may_write);
        drop(view);
        if !is_written {
            pack(dir, wall_clock(), to, || {
                if starts() == before {
                    idle
                } else {
                    Consistency::Failed("a pod started to use the volume meanwhile".into())
                }
            })?;
        } else if pause_max.is_zero() {
            pack(dir, wall_clock(), to, || Consistency::NotRequested)?;
        } else {
            match self.stage(name, dir, pause_max, &|| sender.is_closed()) {
                Ok((spool, paused)) => spool.pack(wall_clock(), paused, to)?,
                Err(error) => {
                    pack(dir, wall_clock(), to, || Consistency::Failed(explain(&error, pause_max)))?
                }
            }
        }
        // Fail if the volume was removed meanwhile. Removal renames the directory before it deletes any file.
        self.volumes.managed().existing(name).map(drop)
    }

    fn stage<'a>(
        &self,
        name: &str,
        dir: &'a Path,
        pause_max: Duration,
        is_cancelled: &'a dyn Fn() -> bool,
    ) -> io::Result<(Spool<'a>, Duration)> {
        let scratch = dir.parent().ok_or(io::ErrorKind::NotFound)?;
        let mut spool = Spool::new(dir, scratch, is_cancelled)
            .map_err(|error| io::Error::other(format!("no temporary copy can be made: {error}")))?;
        let paused =
            self.read_paused(name, &mut Reader::new(dir, scratch)?, pause_max, &mut spool)?;
        Ok((spool, paused))
    }
}

fn explain(error: &io::Error, pause_max: Duration) -> String {
    if error.kind() == io::ErrorKind::TimedOut {
        format!(
            "it needs a pause of more than {pause_max:?}, the limit in the claim's annotation {MAX_PAUSE}"
        )
    } else {
        error.to_string()
    }
}

/// Passes chunks from the archiving thread to the connection.
pub(super) struct ChunkWriter(pub(super) mpsc::Sender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(piece));
        sent.map(|()| piece.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
