//! Handles the servers' requests below `/backup`. Each is a stream in both directions, as `skiff_repository` defines it.
//! The agent never has a repository's password or key.
//!
//! - `volumes/NAME/read[/MILLIS]` sends a volume, and pauses its writers for at most that long.
//! - `volumes/NAME/write[/SEED]` fills a new volume, with the unchanged parts from the volume that it will replace.
//! - `images/all/read` and `images/all/write` do the same for the loaded images whose records start the stream.
//! - `repositories/NAME` accesses one file of a repository on this node.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use skiff_api::Status;
use skiff_api::volume::is_directory_name;
use skiff_repository::storage::Directory;
use skiff_repository::volume::{self, Memory, Reader, Seed, Space};
use skiff_util::Chain;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::Tunnel;
use super::export::{CHUNK_BYTES, CHUNKS_MAX, ChunkWriter};
use super::router::{TunnelResponse, bad_request};
use crate::host::priority::in_background;
use crate::runtime::BlockingArchiveReader;
use crate::sync::pressure::disks::REPOSITORIES;

/// For how many volumes the last backup is remembered. Each takes three temporary files, with about a hundredth of its size.
const MEMORIES_MAX: usize = 32;

/// What the last backup of each volume has learned, the oldest first.
#[derive(Default)]
pub struct Memories(Mutex<Vec<(String, Memory)>>);

impl Memories {
    fn take(&self, name: &str) -> Option<Memory> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.extract_if(.., |(other, _)| other == name).map(|(_, memory)| memory).last()
    }

    fn keep(&self, name: &str, memory: Memory, exists: impl Fn(&str) -> bool) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(other, _)| exists(other));
        if all.len() == MEMORIES_MAX {
            all.remove(0);
        }
        all.push((name.to_owned(), memory));
    }
}

enum Task {
    Read { pause_max: Option<Duration> },
    Write { seed: Option<String> },
    ReadImages,
    WriteImages,
    Repository,
}

impl Tunnel {
    pub(super) fn backup(
        self: &Arc<Self>,
        path: &[&str],
        body: Incoming,
    ) -> Result<TunnelResponse, Status> {
        let unknown =
            || bad_request(format!("the agent has no endpoint /backup/{}", path.join("/")));
        let (name, task) = match *path {
            [_, name, ..] if !is_directory_name(name) => return Err(unknown()),
            ["volumes", name, "read"] => (name, Task::Read { pause_max: None }),
            ["volumes", name, "read", millis] => {
                let millis = millis.parse::<u32>().map_err(|_| unknown())?;
                (name, Task::Read { pause_max: Some(Duration::from_millis(millis.into())) })
            }
            ["volumes", name, "write"] => (name, Task::Write { seed: None }),
            ["volumes", name, "write", seed] if is_directory_name(seed) => {
                (name, Task::Write { seed: Some(seed.to_owned()) })
            }
            ["images", name, "read"] => (name, Task::ReadImages),
            ["images", name, "write"] => (name, Task::WriteImages),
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
                Task::Write { seed } => this.write_volume(&name, seed.as_deref(), &mut from, to),
                Task::ReadImages => this.read_images(&mut from, to),
                Task::WriteImages => this.write_images(&mut from, to),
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

    fn read_images(&self, from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
        let store = &self.copies()?.store;
        let directory = store.export(&read_records(from)?)?;
        let mut reader = Reader::start(directory.path(), &store.0, None, from)?;
        in_background(|| reader.send_all(to))?;
        reader.finish(None, to).map(drop)
    }

    fn write_images(&self, from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
        let copies = self.copies()?;
        let records = read_records(from)?;
        let directory = copies.store.export(&[])?;
        volume::unpack(from, directory.path(), Space::Shared, None)?;
        copies.store.import(directory.path(), &records)?;
        copies.changed.notify_one();
        volume::confirm(to)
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
        let scratch = source
            .dir()
            .parent()
            .filter(|_| !source.is_snapshot())
            .or(self.volumes.data_dir())
            .ok_or(io::ErrorKind::NotFound)?;
        // A snapshot needs no pause, and its times do not tell what has changed.
        let pause_max = if source.is_snapshot() { None } else { pause_max };
        let memory = pause_max.and_then(|_| self.backup_memories.take(name));
        let mut reader = Reader::start(source.dir(), scratch, memory, from)?;
        let paused = match pause_max {
            None => in_background(|| reader.send_all(to)).map(|()| Duration::ZERO)?,
            Some(limit) => self.read_paused(name, &mut reader, limit, to)?,
        };
        if !source.is_snapshot() {
            // Fail if the volume was removed meanwhile. Removal renames the directory before it deletes any file.
            managed.existing(name)?;
        }
        drop(source);
        let memory = reader.finish(Some(paused).filter(|paused| !paused.is_zero()), to)?;
        if let (Some(memory), Some(_)) = (memory, pause_max) {
            self.backup_memories.keep(name, memory, |other| managed.existing(other).is_ok());
        }
        Ok(())
    }

    /// Sends a volume as it is during a pause of its writers. Returns the length of the pause, or fails with `TimedOut`.
    pub(super) fn read_paused(
        &self,
        name: &str,
        reader: &mut Reader,
        limit: Duration,
        to: &mut dyn Write,
    ) -> io::Result<Duration> {
        let explain = |error: io::Error| {
            if error.kind() != io::ErrorKind::TimedOut {
                return error;
            }
            let why = format!(
                "cannot read the changed files within a pause of {limit:?}; allow a longer one, or make the volume replicated, which needs no pause, also on one machine. Its services stop once while its data is copied. In a Compose file, give it `x-skiff: {{copies: 2, size: SIZE}}` with room to grow; otherwise stop its pods, and run `skiff volume convert CLAIM`"
            );
            io::Error::new(error.kind(), why)
        };
        // A pause that cannot suffice would stop the writers for nothing.
        if in_background(|| reader.prepare(to))? > limit / 2 {
            reader.rehearse(std::time::Instant::now() + limit).map_err(explain)?;
        }
        let runtime = Handle::current();
        let pause = runtime.block_on(self.pause_writers(name, limit))?;
        let captured = reader.capture(pause.deadline());
        match (captured, runtime.block_on(pause.resume())) {
            (Ok(capture), Ok(paused)) => {
                in_background(|| reader.send(capture, to)).map(|()| paused)
            }
            (Err(error), _) | (_, Err(error)) => Err(explain(error)),
        }
    }

    fn write_volume(
        &self,
        name: &str,
        seed: Option<&str>,
        from: &mut dyn Read,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        let open = |name| File::open(self.volumes.managed().existing(name).ok()?).ok();
        let seed = seed.map(|name| Seed { dir: open(name), to: &mut *to });
        self.volumes.fill(name, |dir, space| volume::unpack(from, dir, space, seed))?;
        volume::confirm(to)
    }
}

/// Reads a JSON array, and no byte after it.
fn read_records(from: &mut dyn Read) -> io::Result<Vec<skiff_api::image::record::Record>> {
    Ok(serde::Deserialize::deserialize(&mut serde_json::Deserializer::from_reader(from))?)
}
