//! The files of a repository, and a directory that holds them. A name is a type, so it never leads out of the repository.

use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_util::disk::Space;

pub use crate::format::Id;
use crate::{invalid, scratch};

/// Maximum size of a file or a listing, which is held in memory. restic's largest packs have 128 MiB.
pub const FILE_MAX: usize = 256 << 20;
/// Maximum number of reads in a batch, and so of an operation's connections to a bucket.
pub const BATCH_MAX: usize = 16;
/// Maximum size of a batch of several reads. Server and worker hold it in memory, as they would one pack.
const BATCH_BYTES_MAX: u64 = 16 << 20;
/// Disk space that packs leave free. It includes room for the temporary files of pruning, in case a server shares the disk.
/// A small disk keeps a tenth.
const RESERVE: u64 = 512 << 20;
/// Packs also leave a tenth of the disk free, up to this much. Below that, the node's trash would be purged.
const TRASH_RESERVE_MAX: u64 = 2 << 30;
/// An unfinished file of this age was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// A directory of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The master key, encrypted with a password.
    Key,
    /// Operations in progress.
    Lock,
    /// Roots of backups.
    Snapshot,
    /// Lists of the blobs in packs.
    Index,
    /// Blobs: chunks of files, and directory listings.
    Pack,
}

impl Kind {
    /// The directory's name.
    pub fn directory(self) -> &'static str {
        match self {
            Self::Key => "keys",
            Self::Lock => "locks",
            Self::Snapshot => "snapshots",
            Self::Index => "index",
            Self::Pack => "data",
        }
    }
}

/// A file of a repository. It is displayed as its relative path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Name {
    /// The file that makes a directory a repository.
    Config,
    /// A file that is named after its SHA-256.
    File(Kind, Id),
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config => f.write_str("config"),
            Self::File(Kind::Pack, id) => write!(f, "data/{id:.2}/{id}"),
            Self::File(kind, id) => write!(f, "{}/{id}", kind.directory()),
        }
    }
}

/// An access to a repository's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Returns a file, or the part with the given offset and length.
    Get(Name, Option<(u64, u64)>),
    /// Stores the body, atomically and durably.
    Put(Name),
    /// Removes a file if it exists.
    Remove(Name),
    /// Returns a JSON array of pairs of id and size.
    List(Kind),
}

/// A read whose size is known, so that it can be part of a batch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Fetch {
    pub(crate) kind: Kind,
    pub(crate) id: Id,
    /// `None` for the whole file.
    pub(crate) offset: Option<u64>,
    pub(crate) length: u64,
}

impl Fetch {
    /// Reads a file that was listed with the given length.
    pub fn whole(kind: Kind, id: Id, length: u64) -> Self {
        Self { kind, id, offset: None, length }
    }

    /// The file.
    pub fn name(&self) -> Name {
        Name::File(self.kind, self.id)
    }

    /// The offset and length, unless the whole file is read.
    pub fn part(&self) -> Option<(u64, u64)> {
        self.offset.map(|offset| (offset, self.length))
    }
}

/// Splits reads into batches, in order.
pub(crate) fn batches(mut rest: &[Fetch]) -> impl Iterator<Item = &[Fetch]> {
    std::iter::from_fn(move || {
        let mut bytes = 0_u64;
        let fitting = rest.iter().take(BATCH_MAX).take_while(|fetch| {
            bytes = bytes.saturating_add(fetch.length);
            bytes <= BATCH_BYTES_MAX
        });
        let (batch, later) = rest.split_at_checked(fitting.count().max(1))?;
        rest = later;
        Some(batch)
    })
}

/// What an operation needs from its surroundings.
pub(crate) trait Storage {
    /// The failure to store a pack may be returned by the next call instead, which is then not performed.
    fn access(&self, access: Access, body: &[u8]) -> io::Result<Vec<u8>>;

    /// Performs one of [`batches`], and returns a result for each read.
    fn fetch(&self, batch: &[Fetch]) -> io::Result<Vec<io::Result<Vec<u8>>>>;

    fn report(&self, bytes: u64, total: Option<u64>) -> io::Result<()>;

    fn list(&self, kind: Kind) -> io::Result<Vec<(Id, u64)>> {
        serde_json::from_slice(&self.access(Access::List(kind), &[])?).map_err(io::Error::other)
    }
}

/// A repository's files in a local directory.
#[derive(Debug)]
pub struct Directory(pub PathBuf);

impl Directory {
    /// Performs an access. The directory is created with its first file.
    pub fn access(&self, access: Access, body: &[u8]) -> io::Result<Vec<u8>> {
        match access {
            Access::Get(name, part) => self.get(name, part),
            Access::Put(name) => self.put(name, body).map(|()| Vec::new()),
            Access::Remove(name) => self.remove(name).map(|()| Vec::new()),
            Access::List(kind) => Ok(serde_json::to_vec(&self.list(kind)?)?),
        }
    }

    /// Reads one access from a server, performs it, and writes the result.
    pub fn serve(&self, from: &mut dyn io::Read, to: &mut dyn io::Write) -> io::Result<()> {
        let (access, body) = crate::wire::read(from, FILE_MAX)?;
        if from.read(&mut [0])? > 0 {
            return Err(invalid("the request has more than one frame"));
        }
        let (failure, body) = match self.access(access, &body) {
            Ok(body) => (None, body),
            Err(error) => (Some(crate::wire::WireError::from(error)), Vec::new()),
        };
        crate::wire::write(to, &failure, &body)?;
        to.flush()
    }

    pub(crate) fn path(&self, name: Name) -> PathBuf {
        self.0.join(name.to_string())
    }

    fn get(&self, name: Name, part: Option<(u64, u64)>) -> io::Result<Vec<u8>> {
        let mut file = File::open(self.path(name))?;
        let (offset, length) = part.unwrap_or((0, file.metadata()?.len()));
        let capacity = usize::try_from(length).ok().filter(|length| *length <= FILE_MAX);
        let mut bytes =
            Vec::with_capacity(capacity.ok_or_else(|| invalid("the file is too large"))?);
        file.seek(SeekFrom::Start(offset))?;
        file.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn put(&self, name: Name, bytes: &[u8]) -> io::Result<()> {
        let (path, drafts) = (self.path(name), self.0.join("tmp"));
        let parent = path.parent().unwrap_or(&self.0);
        for dir in [&*drafts, parent] {
            if !dir.try_exists()? {
                DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
                dir.ancestors().skip(1).take(3).try_for_each(|dir| File::open(dir)?.sync_all())?;
            }
        }
        for draft in fs::read_dir(&drafts)?.flatten() {
            let modified = draft.metadata().and_then(|meta| meta.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
                if_exists(fs::remove_file(draft.path()))?;
            }
        }
        // Locks and index files may use the reserve, so that a full repository can be pruned.
        if matches!(name, Name::File(Kind::Pack, _)) {
            let tenth = Space::of(&self.0)?.total_bytes / 10;
            let reserve = RESERVE.min(tenth) + TRASH_RESERVE_MAX.min(tenth);
            scratch::check_reserve(&self.0, bytes.len() as u64, reserve)?;
        }
        let mut draft = tempfile::NamedTempFile::new_in(drafts)?;
        draft.write_all(bytes)?;
        draft.as_file().sync_all()?;
        match name {
            Name::Config => draft.persist_noclobber(&path)?,
            Name::File(..) => draft.persist(&path)?,
        };
        File::open(parent)?.sync_all()
    }

    fn remove(&self, name: Name) -> io::Result<()> {
        let path = self.path(name);
        // After a power loss, a snapshot or an index file must not come back without its packs.
        let sync = |()| File::open(path.parent().unwrap_or(&self.0))?.sync_all();
        if_exists(fs::remove_file(&path))?.map_or(Ok(()), sync)
    }

    pub(crate) fn list(&self, kind: Kind) -> io::Result<Vec<(Id, u64)>> {
        let (top, mut files) = (self.0.join(kind.directory()), Vec::new());
        let dirs = if kind == Kind::Pack {
            (0..=u8::MAX).map(|byte| top.join(format!("{byte:02x}"))).collect()
        } else {
            vec![top]
        };
        for dir in dirs {
            for entry in if_exists(fs::read_dir(dir))?.into_iter().flatten() {
                let entry = entry?;
                if let Ok(id) = entry.file_name().to_string_lossy().parse() {
                    // A file that has just been removed stays in the list: a reader of locks must notice the change.
                    files.push((id, if_exists(entry.metadata())?.map_or(0, |meta| meta.len())));
                }
            }
        }
        Ok(files)
    }
}

pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
