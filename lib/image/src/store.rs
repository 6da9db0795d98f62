//! A node's copies of images, outside Docker. `blobs/DIGEST` is a compressed blob, and `records/DIGEST` the record of the
//! image with that configuration. A file gets its name only after it was synced.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use skiff_api::image::record::{Blob, Digest, Record};
use skiff_util::disk::Space;
use tempfile::{NamedTempFile, TempDir};

use crate::blob::{Reader, unpack};

const BLOBS: &str = "blobs";
const RECORDS: &str = "records";
const SCRATCH: &str = "scratch";
/// What must stay free, for a server and volumes on the same disk.
const RESERVE_BYTES: u64 = 128 << 20;

/// The store in a directory, which is created by the first write. Methods fail with the errors of its file system.
#[derive(Clone, Debug)]
pub struct Store(pub PathBuf);

impl Store {
    fn path(&self, directory: &str, digest: &Digest) -> PathBuf {
        self.0.join(directory).join(digest.to_string())
    }

    fn directory(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.0.join(name);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        Ok(path)
    }

    /// A temporary file, if the disk has room for `bytes`.
    pub fn temporary(&self, bytes: u64) -> io::Result<NamedTempFile> {
        let scratch = self.directory(SCRATCH)?;

        let needed = bytes.saturating_add(RESERVE_BYTES);
        if Space::of(&scratch)?.free_bytes < needed {
            let why = format!("{} needs {} MiB of free disk space", self.0.display(), needed >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        NamedTempFile::new_in(scratch)
    }

    /// Deletes the temporary files of an earlier process.
    pub fn clear_scratch(&self) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(self.0.join(SCRATCH)))
    }

    fn keep(&self, file: NamedTempFile, directory: &str, digest: &Digest) -> io::Result<()> {
        let parent = self.directory(directory)?;
        file.as_file().sync_all()?;
        file.persist(self.path(directory, digest))?;
        File::open(parent)?.sync_all()
    }

    /// Stores a compressed blob, unless it has other content.
    pub fn put(&self, blob: &Blob, compressed: &mut dyn Read) -> io::Result<()> {
        let mut file = self.temporary(blob.size)?;
        // More than zstd adds to random data.
        let most = blob.size.saturating_add(blob.size / 64 + 1024);
        if io::copy(&mut compressed.take(most), &mut file)? == most {
            let why = format!("the data does not match the size of {}", blob.digest);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        io::copy(&mut unpack(file.reopen()?, blob)?, &mut io::sink())?;
        self.keep(file, BLOBS, &blob.digest)
    }

    /// The digests of all blobs.
    pub fn blobs(&self) -> io::Result<BTreeSet<Digest>> {
        digests(&self.0.join(BLOBS))
    }

    /// The compressed bytes of a blob, which their receiver must verify.
    pub fn compressed(&self, digest: &Digest) -> io::Result<File> {
        File::open(self.path(BLOBS, digest))
    }

    /// The content of a blob. Reading fails if it is damaged.
    pub fn open(&self, blob: &Blob) -> io::Result<Reader> {
        unpack(self.compressed(&blob.digest)?, blob)
    }

    /// Reads a blob, and deletes it if it is damaged. Returns whether it is intact.
    pub fn scrub(&self, blob: &Blob) -> io::Result<bool> {
        let is_intact = io::copy(&mut self.open(blob)?, &mut io::sink()).is_ok();
        if !is_intact {
            self.remove_blob(&blob.digest)?;
        }
        Ok(is_intact)
    }

    /// Deletes a blob, and the record whose configuration it is.
    pub fn remove_blob(&self, digest: &Digest) -> io::Result<()> {
        unless_missing(fs::remove_file(self.path(RECORDS, digest)))?;
        unless_missing(fs::remove_file(self.path(BLOBS, digest)))
    }

    fn record(&self, config: &Digest) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.path(RECORDS, config)).ok()?).ok()
    }

    /// Notes that blobs form an image. Repeating that needs no disk space.
    pub fn add(&self, record: &Record) -> io::Result<()> {
        if self.record(&record.config.digest).is_some_and(|known| known.layers == record.layers) {
            return Ok(());
        }
        let mut file = NamedTempFile::new_in(self.directory(SCRATCH)?)?;
        file.write_all(&serde_json::to_vec(record)?)?;
        self.keep(file, RECORDS, &record.config.digest)
    }

    /// The images that have all their blobs. One with a damaged record is no copy, and so is fetched again.
    pub fn images(&self) -> io::Result<Vec<Record>> {
        let blobs = self.blobs()?;
        let read = |digest: Digest| self.record(&digest);
        let is_complete = |record: &Record| record.blobs().all(|blob| blobs.contains(&blob.digest));
        Ok(digests(&self.0.join(RECORDS))?
            .into_iter()
            .filter_map(read)
            .filter(is_complete)
            .collect())
    }

    /// The images that were added at least this long ago.
    pub fn images_older_than(&self, age: std::time::Duration) -> io::Result<Vec<Record>> {
        let age_of = |record: &Record| {
            fs::metadata(self.path(RECORDS, &record.config.digest))
                .ok()?
                .modified()
                .ok()?
                .elapsed()
                .ok()
        };
        let mut all = self.images()?;
        all.retain(|record| age_of(record) >= Some(age));
        Ok(all)
    }

    /// Deletes an image, except for the layers that others use.
    pub fn remove(&self, record: &Record) -> io::Result<()> {
        self.remove_blob(&record.config.digest)?;
        let others = self.images()?;
        let used: BTreeSet<_> = others.iter().flat_map(Record::blobs).collect();
        let mut unused = record.layers.iter().filter(|layer| !used.contains(layer));
        unused.try_for_each(|layer| self.remove_blob(&layer.digest))
    }

    /// A temporary directory with hard links to the blobs of these images, which it verifies.
    pub fn export(&self, records: &[Record]) -> io::Result<TempDir> {
        let directory = TempDir::new_in(self.directory(SCRATCH)?)?;
        for blob in records.iter().flat_map(Record::blobs).collect::<BTreeSet<_>>() {
            if !self.scrub(blob)? {
                return Err(crate::blob::invalid(format!(
                    "the copy of {} was damaged",
                    blob.digest
                )));
            }
            fs::hard_link(
                self.path(BLOBS, &blob.digest),
                directory.path().join(blob.digest.to_string()),
            )?;
        }
        Ok(directory)
    }

    /// Stores these images from a directory that [`Self::export`] has made.
    pub fn import(&self, directory: &Path, records: &[Record]) -> io::Result<()> {
        for blob in records.iter().flat_map(Record::blobs).collect::<BTreeSet<_>>() {
            let path = directory.join(blob.digest.to_string());
            if !fs::symlink_metadata(&path)?.is_file() {
                return Err(crate::blob::invalid(format!("{} is not a regular file", blob.digest)));
            }
            self.put(blob, &mut File::open(&path)?)?;
            fs::remove_file(path)?;
        }
        records.iter().try_for_each(|record| self.add(record))
    }
}

fn digests(directory: &Path) -> io::Result<BTreeSet<Digest>> {
    let mut all = BTreeSet::new();
    for entry in unless_missing(fs::read_dir(directory).map(Some))?.into_iter().flatten() {
        let name = entry?.file_name().into_string().unwrap_or_default();
        all.extend(Digest::try_from(name));
    }
    Ok(all)
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}
