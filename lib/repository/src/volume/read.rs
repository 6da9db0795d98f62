//! Reads a volume for a backup, and sends the chunks that its last snapshot lacks.
//!
//! For a point-in-time copy, [`Reader::prepare`] sends the data while containers run. [`Reader::capture`] runs while they
//! are paused: it reads only the files that may have changed, and writes their new chunks to a temporary file. Where the
//! file system has reflinks, it only clones the large ones, which are read afterwards. It never waits for the network.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek as _, Write};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{SeekFrom, ioctl_ficlone};

use super::entry::{Entry, version};
use super::memory::{Content, Memory};
use super::{HOLE, HOLE_BYTES, LARGE_BYTES, Message, chunker, on_all_cores};
use crate::format::{Id, Time};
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

/// The most files that one pause clones. Each takes a file descriptor.
const CLONES_MAX: usize = 256;

/// The state of one backup on the agent.
pub struct Reader {
    dir: PathBuf,
    scratch: PathBuf,
    memory: Memory,
    /// The ids of the chunks that the worker has.
    known: Table,
    bytes: u64,
    /// The size of the data that this pass has come across.
    passed_bytes: u64,
    ticked: Instant,
    /// How many files changed while the last pass read them, and the first of them.
    changed: Option<(u64, String)>,
    has_reflinks: bool,
    /// How many files this pass has left to their clones.
    cloned: usize,
}

/// A volume's state at one time, without the chunks that were sent before.
pub struct Capture {
    frames: BufWriter<File>,
    /// Each clone, with the position in `frames` at which its content belongs.
    clones: Vec<(u64, Source)>,
}

/// A regular file to read.
struct Source {
    file: File,
    length: u64,
    has_holes: bool,
}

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

/// Where a pass writes.
enum Sink<'a> {
    Stream(&'a mut dyn Write),
    Capture(&'a mut Capture),
}

impl Sink<'_> {
    fn frames(&mut self) -> &mut dyn Write {
        match self {
            Self::Stream(to) => *to,
            Self::Capture(capture) => &mut capture.frames,
        }
    }
}

impl Reader {
    /// Receives what the worker already has. `memory` is that of the volume's previous backup. Temporary files are
    /// created in `scratch`.
    pub fn start(
        dir: &Path,
        scratch: &Path,
        memory: Option<Memory>,
        from: &mut dyn Read,
    ) -> io::Result<Self> {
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
        // A new repository takes its chunk size from the volume's present size.
        let fits = |memory: &Memory| {
            previous > 0 && memory.chunk_bytes == chunker::size(memory.total, previous)
        };
        let memory = memory.filter(fits).map_or_else(|| measured(dir, scratch, previous), Ok)?;
        Self::with(dir, scratch, memory, known)
    }

    /// A reader that sends every chunk.
    pub fn new(dir: &Path, scratch: &Path) -> io::Result<Self> {
        Self::with(dir, scratch, measured(dir, scratch, 0)?, Table::new(scratch)?)
    }

    fn with(dir: &Path, scratch: &Path, memory: Memory, known: Table) -> io::Result<Self> {
        let probe = scratch::file(scratch)?;
        let is_same_disk = probe.metadata()?.dev() == dir.metadata()?.dev();
        Ok(Self {
            dir: dir.to_owned(),
            scratch: scratch.to_owned(),
            memory,
            known,
            bytes: 0,
            passed_bytes: 0,
            ticked: Instant::now(),
            changed: None,
            has_reflinks: is_same_disk && ioctl_ficlone(scratch::file(scratch)?, probe).is_ok(),
            cloned: 0,
        })
    }

    /// Sends a volume that nothing writes to, in one pass.
    pub fn send_all(&mut self, to: &mut dyn Write) -> io::Result<()> {
        self.pass(Pass::Only, Sink::Stream(to))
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
            self.pass(Pass::Prepare { stable_before }, Sink::Stream(to))?;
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
        self.pass(Pass::Paused { deadline }, Sink::Stream(&mut io::sink()))
    }

    /// Records the volume while its writers are paused. Fails with `TimedOut` at the deadline. After a failure, the
    /// reader must not be used again.
    pub fn capture(&mut self, deadline: Instant) -> io::Result<Capture> {
        let frames = BufWriter::new(scratch::file(&self.scratch)?);
        let mut capture = Capture { frames, clones: Vec::new() };
        self.changed = None;
        self.pass(Pass::Paused { deadline }, Sink::Capture(&mut capture))?;
        match &self.changed {
            None => Ok(capture),
            Some((_, path)) => Err(io::Error::other(format!(
                "{path} changed while the volume's containers were paused; stop the other process that writes to it"
            ))),
        }
    }

    /// Sends what was recorded, and the content of its clones.
    pub fn send(&mut self, capture: Capture, to: &mut dyn Write) -> io::Result<()> {
        let mut frames = scratch::rewound(capture.frames)?;
        let mut sent = 0;
        for (position, clone) in capture.clones {
            sent += io::copy(&mut (&mut frames).take(position - sent), to)?;
            let content = self.read(&clone, Pass::Prepare { stable_before: i64::MIN }, to)?;
            self.memory.each_frame(content, |ids| wire::write(to, &Message::Ids, ids))?;
        }
        io::copy(&mut frames, to).map(drop)
    }

    /// Completes the backup. Without this call, the worker stores no snapshot. Returns what the next one can use.
    pub fn finish(
        mut self,
        paused: Option<Duration>,
        to: &mut dyn Write,
    ) -> io::Result<Option<Memory>> {
        let sent = Message::Sent {
            chunk_bytes: self.memory.chunk_bytes,
            paused_millis: paused.and_then(|paused| paused.as_millis().try_into().ok()),
            warning: self.changed.map(|(count, first)| match count {
                1 => format!("{first} changed while it was read"),
                _ => format!("{count} files changed while they were read, such as {first}"),
            }),
        };
        wire::write(to, &sent, &[])?;
        to.flush()?;
        self.memory.total = self.passed_bytes;
        Ok(self.memory.kept())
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
        let total = self.memory.total;
        wire::write(to, &Message::Progress { bytes: self.bytes.min(total), total }, &[])?;
        to.flush()
    }

    fn pass(&mut self, pass: Pass, mut sink: Sink<'_>) -> io::Result<()> {
        self.passed_bytes = 0;
        self.cloned = 0;
        self.visit(&Entry::root(&self.dir)?, pass, &mut sink)
    }

    fn visit(&mut self, entry: &Entry, pass: Pass, sink: &mut Sink<'_>) -> io::Result<()> {
        self.tick(pass, sink.frames())?;
        self.passed_bytes = self.passed_bytes.saturating_add(entry.data_bytes());
        let failed = |error| context(format_args!("cannot back up {}", entry.shown()), &error);
        let (content, clone) = if entry.meta.is_file() {
            self.content(entry, pass, sink.frames()).map_err(failed)?
        } else {
            (Content::default(), None)
        };
        if matches!(pass, Pass::Prepare { .. }) {
            return entry.children(&mut |child| self.visit(child, pass, sink));
        }
        let mut node = entry.node().map_err(failed)?;
        node.is_sparse = content.has_holes;
        wire::write(sink.frames(), &Message::Begin(node.into()), &[])?;
        if let (Some(clone), Sink::Capture(capture)) = (clone, &mut *sink) {
            capture.clones.push((capture.frames.stream_position()?, clone));
        }
        self.memory.each_frame(content, |ids| wire::write(sink.frames(), &Message::Ids, ids))?;
        entry.children(&mut |child| self.visit(child, pass, sink))?;
        wire::write(sink.frames(), &Message::End, &[])
    }

    /// A file's content, or else its clone. Reads it unless it is known to be unchanged.
    fn content(
        &mut self,
        entry: &Entry,
        pass: Pass,
        to: &mut dyn Write,
    ) -> io::Result<(Content, Option<Source>)> {
        let before = version(&entry.meta);
        if let Some(content) = self.remembered(&before)? {
            return Ok((content, None));
        }
        let file = entry.open()?;
        let source = Source { length: entry.meta.len(), has_holes: entry.has_holes(&file), file };
        let is_stable =
            matches!(pass, Pass::Prepare { stable_before } if entry.meta.ctime() < stable_before);
        let is_left = self.has_reflinks && source.length >= LARGE_BYTES && self.cloned < CLONES_MAX;
        let clone = match pass {
            // The pause would clone it anyway.
            Pass::Prepare { .. } if is_left && !is_stable && self.clone_of(&source)?.is_some() => {
                return Ok((Content::default(), None));
            }
            Pass::Paused { .. } if is_left => self.clone_of(&source)?,
            Pass::Prepare { .. } | Pass::Paused { .. } | Pass::Only => None,
        };
        let content = match clone {
            Some(_) => Content { has_holes: source.has_holes, ..Content::default() },
            None => self.read(&source, pass, to)?,
        };
        if version(&source.file.metadata()?) != before {
            self.changed.get_or_insert_with(|| (0, entry.shown())).0 += 1;
        } else if is_stable {
            self.memory.remember(&before, content)?;
        }
        Ok((content, clone))
    }

    /// The content of an unchanged file, if the worker has all of it. That of an earlier backup may have been another.
    fn remembered(&mut self, version: &Id) -> io::Result<Option<Content>> {
        let content = self.memory.content(version)?;
        let Some(earlier) = content.filter(|content| content.backup != self.memory.backup) else {
            return Ok(content);
        };
        let mut is_known = true;
        self.memory.each_frame(earlier, |ids| {
            for id in super::ids(ids)? {
                is_known &= self.known.get(&id)?.is_some();
            }
            Ok(())
        })?;
        if is_known {
            self.memory.remember(version, earlier)?;
        }
        Ok(is_known.then_some(earlier))
    }

    /// `None` if this file cannot be cloned, as one without copy-on-write on btrfs.
    fn clone_of(&mut self, source: &Source) -> io::Result<Option<Source>> {
        let file = scratch::file(&self.scratch)?;
        let is_cloned = ioctl_ficlone(&file, &source.file).is_ok();
        self.cloned += usize::from(is_cloned);
        Ok(is_cloned.then_some(Source { file, ..*source }))
    }

    fn read(&mut self, source: &Source, pass: Pass, to: &mut dyn Write) -> io::Result<Content> {
        let first = self.memory.id_count;
        if source.has_holes || chunker::is_paged(source.length) {
            self.read_paged(&source.file, source.length, pass, to)?;
        } else {
            self.read_stream(&source.file, source.length, pass, to)?;
        }
        Ok(Content { first, end: self.memory.id_count, has_holes: source.has_holes, backup: 0 })
    }

    fn read_paged(
        &mut self,
        mut file: &File,
        length: u64,
        pass: Pass,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        let chunk_bytes = self.memory.chunk_bytes;
        let mut chunk = Vec::with_capacity(chunk_bytes);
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
            let positions: Vec<_> = (start..end.min(length)).step_by(chunk_bytes).collect();
            let mut recognized = self.recognize(file, length, &positions, pass).into_iter();
            for position in positions {
                if let Some(id) = recognized.next().flatten() {
                    self.bytes += chunk_bytes as u64;
                    self.append(id, pass, to)?;
                    continue;
                }
                rustix::fs::seek(file, SeekFrom::Start(position))?;
                chunk.clear();
                let wanted = (length - position).min(chunk_bytes as u64);
                if (&mut file).take(wanted).read_to_end(&mut chunk)? == 0 {
                    return Ok(());
                }
                self.chunk(&chunk, pass, to)?;
            }
        }
        Ok(())
    }

    /// The ids of the chunks at these positions that the worker has. While writers wait, all cores look them up.
    fn recognize(
        &self,
        file: &File,
        length: u64,
        positions: &[u64],
        pass: Pass,
    ) -> Vec<Option<Id>> {
        if !matches!(pass, Pass::Paused { .. }) || length < LARGE_BYTES {
            return Vec::new();
        }
        on_all_cores(positions, |position, chunk| {
            chunk.resize(self.memory.chunk_bytes, 0);
            file.read_exact_at(chunk, *position).ok()?;
            let id =
                Id(self.memory.fingerprints.get(&self.memory.fingerprint(chunk).ok()?).ok()??);
            self.known.get(&id).ok()?.map(|_| id)
        })
    }

    fn read_stream(
        &mut self,
        mut file: &File,
        length: u64,
        pass: Pass,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        file.rewind()?;
        let chunk_bytes = self.memory.chunk_bytes;
        let longest = chunker::STRETCH_MAX * chunk_bytes;
        let (mut rest, mut buffer) = (file.take(length), Vec::with_capacity(longest));
        loop {
            (&mut rest).take((longest - buffer.len()) as u64).read_to_end(&mut buffer)?;
            let chunk = chunker::first(&buffer, chunk_bytes);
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
            Pass::Prepare { .. } | Pass::Paused { .. } => Some(self.memory.fingerprint(chunk)?),
        };
        self.bytes += chunk.len() as u64;
        let seen = fingerprint.map(|fingerprint| self.memory.fingerprints.get(&fingerprint));
        let seen = seen.transpose()?.flatten();
        let id = seen.map_or_else(|| Id::of(chunk), Id);
        let is_new = match pass {
            // Adding to a table can make it grow, which would lengthen the pause.
            Pass::Paused { .. } => self.known.get(&id)?.is_none(),
            Pass::Prepare { .. } | Pass::Only => self.known.set(&id, [0; 32])?,
        };
        if is_new {
            wire::write(to, &Message::Chunk, chunk)?;
        }
        if let (Some(fingerprint), None, Pass::Prepare { .. }) = (fingerprint, seen, pass) {
            self.memory.fingerprints.set(&fingerprint, id.0)?;
        }
        self.append(id, pass, to)
    }

    fn append(&mut self, id: Id, pass: Pass, to: &mut dyn Write) -> io::Result<()> {
        self.memory.append(id)?;
        self.tick(pass, to)
    }
}

/// A new memory for a volume. `previous` is the chunk size of its last snapshot.
fn measured(dir: &Path, scratch: &Path, previous: usize) -> io::Result<Memory> {
    let mut total = 0_u64;
    Entry::root(dir)?.walk(&mut |entry| {
        total = total.saturating_add(entry.data_bytes());
        Ok(())
    })?;
    Memory::new(scratch, total, chunker::size(total, previous))
}
