//! Handles the servers' requests below `/backup`. Each is a stream in both directions, as `skiff_repository` defines it.
//! The agent never has a repository's password or key.
//!
//! - `volumes/NAME/read[/MILLIS]` sends a volume, and pauses its writers for at most that long.
//! - `volumes/NAME/write` fills a new volume.
//! - `repositories/NAME` accesses one file of a repository on this node.

use std::io::{self, BufWriter, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use skiff_api::Status;
use skiff_api::volume::is_directory_name;
use skiff_repository::storage::Directory;
use skiff_repository::volume::{self, Capture, Reader, Space};
use skiff_util::Chain;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::Tunnel;
use super::export::{CHUNK_BYTES, CHUNKS_MAX, ChunkWriter};
use super::router::{TunnelResponse, bad_request};
use crate::sync::work::BlockingArchiveReader;

/// The directory of the node's repositories, in the data directory.
const REPOSITORIES: &str = "repositories";

enum Task {
    Read { pause_max: Option<Duration> },
    Write,
    Repository,
}

impl Tunnel {
    pub(super) fn backup(
        self: &Arc<Self>,
        path: &[&str],
        body: Incoming,
    ) -> Result<TunnelResponse, Status> {
        let unknown = || {
            bad_request(format!(
                "the agent has no endpoint /backup/{}",
                path.join("/")
            ))
        };
        let (name, task) = match *path {
            [_, name, ..] if !is_directory_name(name) => return Err(unknown()),
            ["volumes", name, "read"] => (name, Task::Read { pause_max: None }),
            ["volumes", name, "read", millis] => {
                let millis = millis.parse::<u32>().map_err(|_| unknown())?;
                (
                    name,
                    Task::Read {
                        pause_max: Some(Duration::from_millis(millis.into())),
                    },
                )
            }
            ["volumes", name, "write"] => (name, Task::Write),
            [REPOSITORIES, name] => (name, Task::Repository),
            _ => return Err(unknown()),
        };
        let (this, name, (sender, mut pieces)) =
            (Arc::clone(self), name.to_owned(), mpsc::channel(CHUNKS_MAX));
        let mut from =
            BlockingArchiveReader::new(body.into_data_stream().map_err(io::Error::other).boxed());
        tokio::task::spawn_blocking(move || {
            let to = &mut BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(sender));
            let result = match task {
                Task::Read { pause_max } => this.read_volume(&name, pause_max, &mut from, to),
                Task::Write => this.write_volume(&name, &mut from, to),
                Task::Repository => this.serve_repository(&name, &mut from, to),
            };
            if let Err(error) = result {
                tracing::warn!(name, error = %Chain(&error), "a backup request failed");
                drop(volume::fail(to, Chain(&error).to_string()));
            }
        });
        let frames = stream::poll_fn(move |context| pieces.poll_recv(context))
            .map(|piece| Ok(Frame::data(piece)));
        Ok(TunnelResponse::new(StreamBody::new(frames).boxed_unsync()))
    }

    fn serve_repository(
        &self,
        name: &str,
        from: &mut dyn Read,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        let data_dir = self.volumes.data_dir().ok_or(io::ErrorKind::NotFound)?;
        Directory(data_dir.join(REPOSITORIES).join(name)).serve(from, to)
    }

    fn read_volume(
        &self,
        name: &str,
        pause_max: Option<Duration>,
        from: &mut dyn Read,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        let (source, managed) = (self.volumes.open_for_reading(name)?, self.volumes.managed());
        // The volumes may be on a larger disk than the rest of the data directory.
        let scratch = source.dir().parent().filter(|_| !source.is_snapshot());
        let scratch = scratch
            .or(self.volumes.data_dir())
            .ok_or(io::ErrorKind::NotFound)?;
        let mut reader = Reader::start(source.dir(), scratch, from)?;
        let paused = match pause_max.filter(|_| !source.is_snapshot()) {
            None => reader.send_all(to).map(|()| Duration::ZERO)?,
            Some(limit) => {
                reader.prepare(to)?;
                let (capture, paused) = self.capture(name, &mut reader, limit)?;
                capture.send(to).map(|()| paused)?
            }
        };
        if !source.is_snapshot() {
            // Fail if the volume was removed meanwhile. Removal renames the directory before it deletes any file.
            managed.existing(name)?;
        }
        drop(source);
        reader.finish(Some(paused).filter(|paused| !paused.is_zero()), to)
    }

    fn capture(
        &self,
        name: &str,
        reader: &mut Reader,
        limit: Duration,
    ) -> io::Result<(Capture, Duration)> {
        let runtime = Handle::current();
        let pause = runtime.block_on(self.pause_writers(name, limit))?;
        match (
            reader.capture(pause.deadline()),
            runtime.block_on(pause.resume()),
        ) {
            (Ok(capture), Ok(paused)) => Ok((capture, paused)),
            (Err(error), _) | (_, Err(error)) if error.kind() == io::ErrorKind::TimedOut => {
                Err(io::Error::other(format!(
                    "cannot read the changed files within a pause of {limit:?}; allow a longer pause, use a backup hook, or use the class `replicated`"
                )))
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    }

    fn write_volume(&self, name: &str, from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
        let space = self
            .volumes
            .replicating(name)
            .map_or(Space::Shared, |_| Space::Dedicated);
        self.volumes
            .fill(name, |dir| volume::unpack(from, dir, space))?;
        volume::confirm(to)
    }
}
