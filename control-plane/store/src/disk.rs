//! The narrow file system interface for all data that must survive a crash.
//!
//! It has two implementations: [`RealDisk`], and [`MemoryDisk`], which simulates torn writes, lost writes, a full disk
//! and stalls. Code that uses this interface must never call `std::fs` directly, because the simulator would not see
//! it.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Instant;
use std::{fmt, io};

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use skiff_util::disk::Space;

use crate::private;

mod memory;

pub use memory::MemoryDisk;

/// Zeros are synced after each slice of this size, so that preallocating a file never queues more than this ahead of
/// another thread's fdatasync.
const ZERO_SLICE_BYTES: u64 = 1 << 20;
/// Size of one write of zeros. Kept small: Linux caches a file in folios as large as the writes that created them, and
/// each later write and sync processes its whole folio.
const ZERO_WRITE_BYTES: usize = 16 << 10;

/// The buckets range from 0.25 ms to 8 s.
static SYNC_SECONDS: LazyLock<Histogram> =
    LazyLock::new(|| Histogram::new(exponential_buckets(0.000_25, 2.0, 16)));

/// The durations of this process's `sync_data` calls on a [`RealDisk`]. Only the log makes such calls.
#[must_use]
pub fn sync_seconds() -> Histogram {
    SYNC_SECONDS.clone()
}

/// The file system operations that durable storage needs. All paths are under one data directory.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Creates a file of `len` zero bytes that are actually written and synced, so that later writes within it need
    /// neither new space nor the file system's journal. Leaves no file on failure. The name is durable only after
    /// [`Disk::sync_dir`].
    ///
    /// # Errors
    /// The file exists or an I/O error occurred; `StorageFull` if there is no space.
    fn create(&self, path: &Path, len: u64) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// The file does not exist or cannot be opened.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file, replacing any file at `to`. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Durable after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// The file names in a directory, in no particular order; empty if the directory does not exist.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Durably creates a directory and its parents. Makes it inaccessible to other users, even if it already existed.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Makes a directory's entries durable (fsync of the directory).
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Takes an exclusive inter-process lock on `path`, held until the guard is dropped.
    ///
    /// # Errors
    /// `WouldBlock` if another process holds it, or any I/O error.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>>;

    /// The free space available to this process on the file system of `dir`.
    ///
    /// # Errors
    /// Any I/O error.
    fn free_bytes(&self, dir: &Path) -> io::Result<u64>;
}

/// An open file of fixed length.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// The file's length in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len_bytes(&self) -> io::Result<u64>;

    /// Fills `buffer` with the bytes at `offset`.
    ///
    /// # Errors
    /// The file is too short, or any I/O error.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`. They survive a power loss only after `sync_data`.
    ///
    /// # Errors
    /// Any I/O error; any part of the bytes may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Waits until all written data is on stable storage (fdatasync).
    ///
    /// # Errors
    /// Any I/O error; any part of the unsynced data may be lost.
    fn sync_data(&self) -> io::Result<()>;
}

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn create(&self, path: &Path, len: u64) -> io::Result<Arc<dyn DiskFile>> {
        let file = private::open_options().read(true).write(true).create_new(true).open(path)?;
        match write_zeros(&file, len) {
            Ok(()) => Ok(Arc::new(RealFile(file))),
            Err(err) => {
                drop(file);
                fs::remove_file(path)?;
                Err(err)
            }
        }
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Arc::new(RealFile(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(dir) {
            Ok(entries) => entries,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(err) => return Err(err),
        };
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        private::make_dir(dir)?;
        // Sync the parents too, since they hold the entries of the new directories.
        for above in dir.ancestors().take(3).filter(|path| path.is_dir()) {
            self.sync_dir(above)?;
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let file = private::open_options().write(true).create(true).truncate(false).open(path)?;
        rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(file))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        Ok(Space::of(dir)?.free_bytes)
    }
}

fn write_zeros(file: &File, len: u64) -> io::Result<()> {
    let zeros = vec![0_u8; ZERO_WRITE_BYTES];
    let mut at = 0;
    while at < len {
        let slice = usize::try_from(len - at).unwrap_or(usize::MAX).min(zeros.len());
        file.write_all_at(zeros.get(..slice).unwrap_or_default(), at)?;
        at += slice as u64;
        if at < len && at.is_multiple_of(ZERO_SLICE_BYTES) {
            file.sync_data()?;
        }
    }
    file.sync_all()
}

#[derive(Debug)]
struct RealFile(File);

impl DiskFile for RealFile {
    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        let began = Instant::now();
        let synced = self.0.sync_data();
        SYNC_SECONDS.observe(began.elapsed().as_secs_f64());
        synced
    }
}
