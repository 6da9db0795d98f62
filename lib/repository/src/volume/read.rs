//! Reads a volume for a backup, and sends the chunks that its last snapshot lacks.
//!
//! For a point-in-time copy, [`Reader::prepare`] sends the data while containers run. [`Reader::capture`] runs while they
//! are paused: it reads only the files that may have changed, and writes their new chunks to a temporary file. It never
//! waits for the network.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek as _, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ring::aead;
use rustix::fs::SeekFrom;

use super::entry::{Entry, version};
use super::{HOLE, HOLE_BYTES, IDS_MAX, Message, chunker};
use crate::format::{self, Id, Time};
use crate::scratch::{self, Table};
use crate::{context, wire};

/// A file that changed this shortly before a pass is read again: timestamps are coarse, and are set when a write starts.
const RECENT_SECONDS: i64 = 2;
/// A first pass that took longer than this is repeated once, so that the changes of a slow upload do not add to the pause.
const CATCH_UP_AFTER: Duration = Duration::from_secs(5);
/// Interval between progress messages, and between checks of the free disk space.
const TICK: Duration = Duration::from_millis(100);
/// ext4, XFS and btrfs. They update a file's ctime at the first write through `mmap` after a sync.
const TRACKING_FILE_SYSTEMS: [i128; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// The state of one backup on the agent.
pub struct Reader {
    dir: PathBuf,
    scratch: PathBuf,
    chunk_bytes: usize,
    /// The ids of the chunks that the worker has.
    known: Table,
    /// The ids of the chunks that were read, by their GMAC, which is several times faster than SHA-256.
    fingerprints: Table,
    /// Random. Neither it nor a fingerprint leaves the agent, so a pod cannot construct a collision.
    fingerprint_key: aead::LessSafeKey,
    /// The versions of the files that need not be read again, with their ranges in `contents`.
    files: Table,
    /// Lists of chunk ids.
    contents: File,
    content_ids: u32,
    bytes: u64,
    total: u64,
    ticked: Instant,
    /// How many files changed while the last pass read them, and the first of them.
    changed: Option<(u64, String)>,
}

/// A volume's state at one time, without the chunks that were sent before.
pub struct Capture(BufWriter<File>);

#[derive(Clone, Copy)]
enum Pass {
    /// Sends only chunks, and remembers the files whose ctime is before the given second.
    Prepare {
        stable_before: i64,
    },
    Paused {
        deadline: Instant,
    },
    Only,
}

impl Reader {
    /// Receives what the worker already has, and measures the volume. Temporary files are created in `scratch`.
    pub fn start(dir: &Path, scratch: &Path, from: &mut dyn Read) -> io::Result<Self> {
        let mut known = Table::new(scratch)?;
        let previous = loop {
            match super::receive(from)? {
                (Message::Ids, body) => {
                    super::ids(&body)?.try_for_each(|id| known.set(&id, [0; 32]).map(drop))?
                }
                (Message::Start { chunk_bytes }, _) => break chunk_bytes,
                _ => return Err(super::unexpected()),
            }
        };
        let mut reader = Self::new(dir, scratch)?;
        reader.known = known;
        reader.chunk_bytes = chunker::size(reader.total, previous);
        Ok(reader)
    }

    /// A reader that sends every chunk.
    pub fn new(dir: &Path, scratch: &Path) -> io::Result<Self> {
        let mut total = 0;
        measure(&Entry::root(dir)?, &mut total)?;
        let key = aead::UnboundKey::new(&aead::AES_128_GCM, &format::random::<16>()?);
        Ok(Self {
            dir: dir.to_owned(),
            scratch: scratch.to_owned(),
            chunk_bytes: chunker::size(total, 0),
            known: Table::new(scratch)?,
            fingerprints: Table::new(scratch)?,
            fingerprint_key: aead::LessSafeKey::new(key.map_err(crate::invalid)?),
            files: Table::new(scratch)?,
            contents: scratch::file(scratch)?,
            content_ids: 0,
            bytes: 0,
            total,
            ticked: Instant::now(),
            changed: None,
        })
    }

    /// Sends a volume that nothing writes to, in one pass.
    pub fn send_all(&mut self, to: &mut dyn Write) -> io::Result<()> {
        self.visit(&Entry::root(&self.dir)?, Pass::Only, to)
    }

    /// Sends the volume's chunks while it is in use. Returns how long its last pass took.
    pub fn prepare(&mut self, to: &mut dyn Write) -> io::Result<Duration> {
        let mut took = Duration::ZERO;
        for _ in 0..2 {
            let (root, started) = (Entry::root(&self.dir)?, Instant::now());
            let mut stable_before = i64::MIN;
            if TRACKING_FILE_SYSTEMS.contains(&rustix::fs::fstatfs(&root.file)?.f_type.into()) {
                stable_before = Time::now().0.as_second() - RECENT_SECONDS;
                // A write to a mapped page that is already dirty changes no timestamp. Syncing makes all pages clean.
                rustix::fs::syncfs(&root.file)?;
            }
            self.visit(&root, Pass::Prepare { stable_before }, to)?;
            to.flush()?;
            took = started.elapsed();
            if took < CATCH_UP_AFTER {
                break;
            }
        }
        Ok(took)
    }

    /// Does the work of [`Self::capture`] while the writers run, and keeps nothing. It fails with `TimedOut` where that would.
    pub fn rehearse(&mut self, deadline: Instant) -> io::Result<()> {
        self.visit(&Entry::root(&self.dir)?, Pass::Paused { deadline }, &mut io::sink())
    }

    /// Records the volume while its writers are paused. Fails with `TimedOut` at the deadline. After a failure, the
    /// reader must not be used again.
    pub fn capture(&mut self, deadline: Instant) -> io::Result<Capture> {
        let mut spool = BufWriter::new(scratch::file(&self.scratch)?);
        self.changed = None;
        self.visit(&Entry::root(&self.dir)?, Pass::Paused { deadline }, &mut spool)?;
        match &self.changed {
            None => Ok(Capture(spool)),
            Some((_, path)) => Err(io::Error::other(format!(
                "{path} changed while the volume's containers were paused; stop the other process that writes to it"
            ))),
        }
    }

    /// Completes the backup. Without this call, the worker stores no snapshot.
    pub fn finish(self, paused: Option<Duration>, to: &mut dyn Write) -> io::Result<()> {
        let sent = Message::Sent {
            chunk_bytes: self.chunk_bytes,
            paused_millis: paused.and_then(|paused| paused.as_millis().try_into().ok()),
            warning: self.changed.map(|(count, first)| match count {
                1 => format!("{first} changed while it was read"),
                _ => format!("{count} files changed while they were read, such as {first}"),
            }),
        };
        wire::write(to, &sent, &[])?;
        to.flush()
    }

    fn tick(&mut self, pass: Pass, to: &mut dyn Write) -> io::Result<()> {
        let now = Instant::now();
        if matches!(pass, Pass::Paused { deadline } if now >= deadline) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if now < self.ticked + TICK {
            return Ok(());
        }
        self.ticked = now;
        scratch::check_space(&self.scratch, 0)?;
        let (bytes, total) = (self.bytes.min(self.total), self.total);
        wire::write(to, &Message::Progress { bytes, total }, &[])?;
        to.flush()
    }

    fn visit(&mut self, entry: &Entry, pass: Pass, to: &mut dyn Write) -> io::Result<()> {
        self.tick(pass, to)?;
        let failed = |error| context(format_args!("cannot back up {}", entry.shown()), &error);
        let [first, end, has_holes, ..] = if entry.meta.is_file() {
            scratch::from_value(self.content(entry, pass, to).map_err(failed)?)
        } else {
            [0; 8]
        };
        if matches!(pass, Pass::Prepare { .. }) {
            return entry.children(&mut |child| self.visit(child, pass, to));
        }
        let mut node = entry.node().map_err(failed)?;
        node.is_sparse = has_holes == 1;
        wire::write(to, &Message::Begin(node.into()), &[])?;
        for start in (first..end).step_by(IDS_MAX) {
            let mut ids = vec![0; IDS_MAX.min((end - start) as usize) * size_of::<Id>()];
            self.contents.read_exact_at(&mut ids, u64::from(start) * size_of::<Id>() as u64)?;
            wire::write(to, &Message::Ids, &ids)?;
        }
        entry.children(&mut |child| self.visit(child, pass, to))?;
        wire::write(to, &Message::End, &[])
    }

    /// Returns a file's range in `contents` and whether it has holes. Reads it unless it is known to be unchanged.
    fn content(&mut self, entry: &Entry, pass: Pass, to: &mut dyn Write) -> io::Result<[u8; 32]> {
        let before = version(&entry.meta);
        if let Some(content) = self.files.get(&before)? {
            return Ok(content);
        }
        let (file, first) = (entry.open()?, self.content_ids);
        let (length, has_holes) = (entry.meta.len(), entry.has_holes(&file));
        if has_holes || chunker::is_paged(length) {
            self.read_paged(&file, length, pass, to)?
        } else {
            self.read_stream(&file, length, pass, to)?
        }
        let content = scratch::to_value(&[first, self.content_ids, has_holes.into()]);
        if version(&file.metadata()?) != before {
            self.changed.get_or_insert_with(|| (0, entry.shown())).0 += 1;
        } else if matches!(pass, Pass::Prepare { stable_before } if entry.meta.ctime() < stable_before)
        {
            self.files.set(&before, content)?;
        }
        Ok(content)
    }

    fn read_paged(
        &mut self,
        mut file: &File,
        length: u64,
        pass: Pass,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        let mut chunk = Vec::with_capacity(self.chunk_bytes);
        for start in (0..length).step_by(HOLE_BYTES) {
            let end = start + HOLE_BYTES as u64;
            let is_hole = match rustix::fs::seek(file, SeekFrom::Data(start)) {
                Ok(data) => data >= end,
                Err(error) => error == rustix::io::Errno::NXIO,
            };
            if is_hole && end <= length {
                if self.known.set(&HOLE, [0; 32])? {
                    wire::write(to, &Message::Chunk, &vec![0; HOLE_BYTES])?;
                }
                self.append(*HOLE, pass, to)?;
                continue;
            }
            rustix::fs::seek(file, SeekFrom::Start(start))?;
            for position in (start..end.min(length)).step_by(self.chunk_bytes) {
                let wanted = (length - position).min(self.chunk_bytes as u64);
                chunk.clear();
                if (&mut file).take(wanted).read_to_end(&mut chunk)? == 0 {
                    return Ok(());
                }
                self.chunk(&chunk, pass, to)?;
            }
        }
        Ok(())
    }

    fn read_stream(
        &mut self,
        mut file: &File,
        length: u64,
        pass: Pass,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        file.rewind()?;
        let longest = chunker::STRETCH_MAX * self.chunk_bytes;
        let (mut rest, mut buffer) = (file.take(length), Vec::with_capacity(longest));
        loop {
            (&mut rest).take((longest - buffer.len()) as u64).read_to_end(&mut buffer)?;
            let chunk = chunker::first(&buffer, self.chunk_bytes);
            if chunk.is_empty() {
                return Ok(());
            }
            self.chunk(chunk, pass, to)?;
            buffer.drain(..chunk.len());
        }
    }

    fn chunk(&mut self, chunk: &[u8], pass: Pass, to: &mut dyn Write) -> io::Result<()> {
        let fingerprint = match pass {
            Pass::Only => None,
            Pass::Prepare { .. } | Pass::Paused { .. } => Some(self.fingerprint(chunk)?),
        };
        self.bytes += chunk.len() as u64;
        if let Some(fingerprint) = fingerprint
            && let Some(id) = self.fingerprints.get(&fingerprint)?
        {
            return self.append(Id(id), pass, to);
        }
        let id = Id::of(chunk);
        let is_new = match pass {
            // Adding to a table can make it grow, which would lengthen the pause.
            Pass::Paused { .. } => self.known.get(&id)?.is_none(),
            Pass::Prepare { .. } | Pass::Only => self.known.set(&id, [0; 32])?,
        };
        if is_new {
            wire::write(to, &Message::Chunk, chunk)?;
        }
        if let (Some(fingerprint), Pass::Prepare { .. }) = (fingerprint, pass) {
            self.fingerprints.set(&fingerprint, id.0)?;
        }
        self.append(id, pass, to)
    }

    fn fingerprint(&self, chunk: &[u8]) -> io::Result<Id> {
        // Nothing is encrypted and no tag is disclosed, so a constant nonce is safe.
        let nonce = aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN]);
        let tag =
            self.fingerprint_key.seal_in_place_separate_tag(nonce, aead::Aad::from(chunk), &mut []);
        Ok(Id::of(tag.map_err(crate::invalid)?.as_ref()))
    }

    fn append(&mut self, id: Id, pass: Pass, to: &mut dyn Write) -> io::Result<()> {
        self.contents.write_all(&id.0)?;
        self.content_ids = format::length(u64::from(self.content_ids) + 1)?;
        self.tick(pass, to)
    }
}

impl Capture {
    /// Sends what was recorded.
    pub fn send(self, to: &mut dyn Write) -> io::Result<()> {
        io::copy(&mut scratch::rewound(self.0)?, to).map(drop)
    }
}

fn measure(entry: &Entry, total: &mut u64) -> io::Result<()> {
    *total = total.saturating_add(entry.data_bytes());
    entry.children(&mut |child| measure(child, total))
}
