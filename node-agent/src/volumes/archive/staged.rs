//! A temporary copy of a volume, from which a point-in-time archive is written. [`Staged::prepare`] copies the files
//! while containers run. [`Staged::capture`] runs while they are paused: it updates the copies of changed files, and
//! records all tar headers. So the pause never waits for the network, and memory does not grow with the volume.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::fs::FallocateFlags;
use skiff_api::Millis;
use tar::{Builder, Header};

use super::sparse::Content;
use super::{Consistency, Links, RESERVE};
use crate::runtime::Disk;
use crate::volumes::tree::Entry;

/// The extension of a temporary copy's directory, which is beside the volume's.
const EXTENSION: &str = "staged";
/// The file with the recorded headers.
const HEADERS: &str = "headers";
/// Files are compared and written in pieces of this size.
const PIECE_BYTES: usize = 64 << 10;
/// A file that changed this shortly before a pass is read again: timestamps are coarse, and are set when a write starts.
const RECENT: Duration = Duration::from_secs(2);
/// ext4, XFS and btrfs. They update a file's ctime at the first write through `mmap` after a sync.
const TRACKING_FILE_SYSTEMS: [i128; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

/// The copy of one volume. Dropping it deletes it, and blocks.
pub(crate) struct Staged<'a> {
    volume: &'a Path,
    dir: PathBuf,
    /// The free disk space that must remain.
    floor_bytes: u64,
    is_cancelled: &'a dyn Fn() -> bool,
    deadline: Option<Instant>,
    /// The time before which a file must have last changed, for its ctime to reveal the next change.
    stable_before: SystemTime,
}

/// Deletes the temporary copies that an earlier agent left in a data directory, in the background.
pub(crate) fn remove_leftovers(data_dir: &Path) {
    let entries = fs::read_dir(data_dir.join(skiff_api::volume::FOLDER))
        .into_iter()
        .flatten()
        .flatten();
    for path in entries.map(|entry| entry.path()) {
        if path.extension() == Some(EXTENSION.as_ref()) {
            tokio::task::spawn_blocking(move || fs::remove_dir_all(path));
        }
    }
}

impl<'a> Staged<'a> {
    pub(crate) fn new(volume: &'a Path, is_cancelled: &'a dyn Fn() -> bool) -> io::Result<Self> {
        let dir = volume.with_file_name(format!("{:x}.{EXTENSION}", rand::random::<u64>()));
        fs::create_dir(&dir)?;
        let Disk {
            total_bytes,
            free_bytes,
        } = Disk::of(&dir)?;
        // Below a tenth, a node reports disk pressure and its trash is purged.
        let floor_bytes = match total_bytes / 10 {
            tenth if tenth < free_bytes => tenth,
            _ => free_bytes - free_bytes / 10,
        };
        let floor_bytes = floor_bytes.max(RESERVE);
        let staged = Self {
            volume,
            dir,
            floor_bytes,
            is_cancelled,
            deadline: None,
            stable_before: UNIX_EPOCH,
        };
        staged.check_space(super::estimate(volume)?)?;
        Ok(staged)
    }

    fn check_space(&self, bytes: u64) -> io::Result<()> {
        match Disk::of(&self.dir)?.free_bytes.saturating_sub(bytes) < self.floor_bytes {
            true => Err(io::Error::other(
                "the node lacks the disk space for a temporary copy of the volume",
            )),
            false => Ok(()),
        }
    }

    fn check_time(&self) -> io::Result<()> {
        match (self.is_cancelled)() || self.deadline.is_some_and(|end| end <= Instant::now()) {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => Ok(()),
        }
    }

    /// Copies the files that have changed since the last call. Returns how long that took.
    pub(crate) fn prepare(&mut self) -> io::Result<Duration> {
        let root = Entry::root(self.volume)?;
        if TRACKING_FILE_SYSTEMS.contains(&rustix::fs::fstatfs(&root.file)?.f_type.into()) {
            self.stable_before = SystemTime::now() - RECENT;
            // A write to a mapped page that is already dirty changes no timestamp. Syncing makes all pages clean.
            rustix::fs::syncfs(&root.file)?;
        }
        let begun = Instant::now();
        root.walk(&mut |entry| match entry.meta.is_file() {
            true => self.update(entry, false).map(drop),
            false => Ok(()),
        })?;
        Ok(begun.elapsed())
    }

    /// Records the volume while nothing writes to it. The files with the inodes `mapped` are read whatever their
    /// timestamps say. Returns the header of the root directory, or fails with `TimedOut` at the deadline.
    pub(crate) fn capture(
        &mut self,
        now: Millis,
        deadline: Instant,
        mapped: &BTreeSet<u64>,
    ) -> io::Result<Header> {
        (self.deadline, self.stable_before) = (Some(deadline), UNIX_EPOCH);
        let mut records = BufWriter::new(File::create(self.dir.join(HEADERS))?);
        let mut record = |fields: [&[u8]; 4]| {
            fields.iter().try_for_each(|field| {
                records.write_all(&field.len().to_ne_bytes())?;
                records.write_all(field)
            })
        };
        let (root, mut blocks, mut links) = (
            Entry::root(self.volume)?,
            Builder::new(Vec::new()),
            Links::default(),
        );
        let first = super::begin(&mut blocks, &root, now)?;
        record([&std::mem::take(blocks.get_mut()), b"", b"", b""])?;
        root.walk(&mut |entry| {
            self.check_time()?;
            let header = links.append(&mut blocks, entry)?;
            let blocks = std::mem::take(blocks.get_mut());
            let Some(header) = header else {
                return record([&blocks, b"", b"", b""]);
            };
            let copy = self.update(entry, mapped.contains(&entry.meta.ino()))?;
            if changed_at(&entry.file.metadata()?) != changed_at(&entry.meta) {
                return Err(io::Error::other(format!(
                    "{:?} was written during the pause",
                    entry.path
                )));
            }
            record([
                &blocks,
                header.as_bytes(),
                entry.path.as_os_str().as_bytes(),
                copy.as_bytes(),
            ])
        })?;
        records.flush()?;
        Ok(first)
    }

    /// Writes the archive of what was captured.
    pub(crate) fn pack(&self, root: Header, paused: Duration, to: impl Write) -> io::Result<()> {
        let mut records = BufReader::new(File::open(self.dir.join(HEADERS))?);
        let mut archive = super::hashing(to);
        while !records.fill_buf()?.is_empty() {
            let mut next = || read_field(&mut records);
            let (blocks, header, path, copy) = (next()?, next()?, next()?, next()?);
            archive.get_mut().write_all(&blocks)?;
            if header.len() == size_of::<Header>() {
                let file = File::open(self.dir.join(OsStr::from_bytes(&copy)))?;
                let (meta, header) = (file.metadata()?, Header::from_byte_slice(&header).clone());
                super::append_content(
                    &mut archive,
                    header,
                    OsStr::from_bytes(&path).as_ref(),
                    Content::new(file, &meta),
                )?;
            }
        }
        super::finish(archive, root, Consistency::Paused(paused), None)
    }

    /// Brings the copy of a file up to date, and returns its name. If the copy is certain to be exact, its mtime is the
    /// file's ctime.
    fn update(&self, entry: &Entry, is_mapped: bool) -> io::Result<String> {
        self.check_time()?;
        let name = format!("{}-{}", entry.meta.dev(), entry.meta.ino());
        let (path, version) = (self.dir.join(&name), changed_at(&entry.meta));
        if !is_mapped
            && fs::metadata(&path)
                .and_then(|copy| copy.modified())
                .is_ok_and(|known| known == version)
        {
            return Ok(name);
        }
        let (file, is_stable) = (File::open(entry.handle())?, version < self.stable_before);
        let copy = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        self.copy_changes(Content::new(file, &entry.meta), &copy)?;
        copy.set_len(entry.meta.len())?;
        copy.set_modified(if is_stable { version } else { UNIX_EPOCH })?;
        Ok(name)
    }

    fn copy_changes(&self, mut content: Content, copy: &File) -> io::Result<()> {
        let (old_length, mut end) = (copy.metadata()?.len(), 0);
        let size =
            usize::try_from(content.size()).map_or(PIECE_BYTES, |size| size.min(PIECE_BYTES));
        let (mut new, mut old) = (vec![0; size], vec![0; size]);
        while let Some(start) = content.position() {
            self.check_time()?;
            if end < start.min(old_length) {
                rustix::fs::fallocate(
                    copy,
                    FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                    end,
                    start - end,
                )?;
            }
            let length = content.read(&mut new)?;
            let ((new, _), (old, _)) = (new.split_at(length), old.split_at_mut(length));
            if copy.read_exact_at(old, start).is_err() || new != old {
                self.check_space(0)?;
                copy.write_all_at(new, start)?;
            }
            end = start + length as u64;
        }
        Ok(())
    }
}

impl Drop for Staged<'_> {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            tracing::warn!(%error, dir = %self.dir.display(), "cannot delete the temporary copy of a volume");
        }
    }
}

fn changed_at(meta: &fs::Metadata) -> SystemTime {
    UNIX_EPOCH
        + Duration::from_secs(meta.ctime().unsigned_abs())
        + Duration::from_nanos(meta.ctime_nsec().unsigned_abs())
}

fn read_field(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let (mut length, mut field) = ([0; size_of::<usize>()], Vec::new());
    from.read_exact(&mut length)?;
    from.take(usize::from_ne_bytes(length) as u64)
        .read_to_end(&mut field)?;
    Ok(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_archive_is_that_of_the_volume_at_the_capture() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("v");
        fs::create_dir_all(volume.join("sub")).unwrap();
        let names = [
            "same", "edited", "grown", "cut", "punched", "moved", "removed",
        ];
        for name in names {
            fs::write(volume.join(name), name.repeat(50_000)).unwrap();
        }
        let open = |name| File::options().write(true).open(volume.join(name)).unwrap();
        let mut staged = Staged::new(&volume, &|| false).unwrap();
        staged.prepare().unwrap();
        open("edited").write_all_at(b"new", 70_000).unwrap();
        open("grown").write_all_at(b"new", 9 << 20).unwrap();
        open("cut").set_len(7).unwrap();
        rustix::fs::fallocate(
            open("punched"),
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            4096,
            1 << 17,
        )
        .unwrap();
        fs::rename(
            volume.join("moved"),
            volume.join("sub").join("long".repeat(50)),
        )
        .unwrap();
        fs::remove_file(volume.join("removed")).unwrap();
        fs::write(volume.join("empty"), "").unwrap();
        fs::hard_link(volume.join("same"), volume.join("linked")).unwrap();
        std::os::unix::fs::symlink("/nowhere", volume.join("symlink")).unwrap();

        let (now, paused, none) = (Millis(5000), Duration::from_millis(7), BTreeSet::new());
        let late = staged.capture(now, Instant::now(), &none).unwrap_err();
        assert_eq!(late.kind(), io::ErrorKind::TimedOut);
        let root = staged
            .capture(now, Instant::now() + Duration::from_secs(600), &none)
            .unwrap();
        let (mut expected, mut found) = (Vec::new(), Vec::new());
        super::super::pack_as(&volume, now, &mut expected, || Consistency::Paused(paused)).unwrap();
        fs::write(volume.join("same"), "after the pause").unwrap();
        staged.pack(root, paused, &mut found).unwrap();
        assert!(found == expected);
        drop(staged);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn an_unchanged_file_is_read_again_only_if_it_is_recent_or_mapped() {
        let cases = [
            ("old", true, false, "stale"),
            ("recent", false, false, "data"),
            ("mapped", true, true, "data"),
        ];
        for (case, is_old, is_mapped, expected) in cases {
            let dir = tempfile::tempdir().unwrap();
            let volume = dir.path().join("v");
            fs::create_dir(&volume).unwrap();
            fs::write(volume.join("f"), "data").unwrap();
            let (mut staged, file) = (
                Staged::new(&volume, &|| false).unwrap(),
                Entry::root(&volume.join("f")).unwrap(),
            );
            if is_old {
                staged.stable_before = SystemTime::now() + RECENT;
            }
            let copy = staged.dir.join(staged.update(&file, false).unwrap());
            let version = fs::metadata(&copy).unwrap().modified().unwrap();
            fs::write(&copy, "stale").unwrap();
            File::open(&copy).unwrap().set_modified(version).unwrap();
            staged.update(&file, is_mapped).unwrap();
            assert_eq!(fs::read_to_string(copy).unwrap(), expected, "{case}");
        }
    }
}
