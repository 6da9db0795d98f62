//! Sums the disk usage of a directory incrementally. Containers may modify it concurrently, so symlinks are not
//! followed and nested mounts are not counted.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, openat2, statat, statfs};

/// Maximum number of directories queued for scanning. The contents of further ones are not counted.
const DIRECTORIES_MAX: usize = 100_000;

/// The unit of `st_blocks`, in bytes.
const BLOCK: i64 = 512;

/// The type of the file system of a writable layer.
const OVERLAY: rustix::fs::FsWord = 0x794c_7630;

/// What some files take of their file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Their space.
    pub bytes: i64,
    /// Their number.
    pub inodes: u64,
}

impl DiskUsage {
    /// Scans directories at full speed. One that cannot be opened counts as empty.
    pub(crate) async fn of(directories: Vec<PathBuf>) -> Self {
        let scan_all = move || {
            let mut sum = Self::default();
            for mut scan in directories.iter().flat_map(|root| DiskUsageScan::new(root)) {
                scan.step(usize::MAX);
                sum.bytes = sum.bytes.saturating_add(scan.bytes);
                sum.inodes += scan.inodes;
            }
            sum
        };
        tokio::task::spawn_blocking(scan_all).await.unwrap_or_default()
    }

    /// The deleted files that a container holds open, in its writable layer or on the file system of `disk`.
    pub(crate) async fn deleted_by(container: String, disk: Option<PathBuf>) -> Self {
        let measure = move || {
            let processes = super::process::of_containers([&*container].into_iter());
            let device = disk.and_then(|path| Some(path.metadata().ok()?.dev()));
            Self::deleted(processes.map(|(_, pid)| pid), device)
        };
        tokio::task::spawn_blocking(measure).await.unwrap_or_default()
    }

    fn deleted(pids: impl Iterator<Item = i32>, device: Option<u64>) -> Self {
        let descriptors = pids.flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")));
        let mut files = BTreeMap::new();
        for path in descriptors.flatten().flatten().map(|entry| entry.path()) {
            // The link is read first, because a file on a hung mount would block `stat`.
            let is_deleted = path
                .read_link()
                .is_ok_and(|name| name.as_os_str().as_bytes().ends_with(b" (deleted)"));
            let is_layer = || statfs(&path).is_ok_and(|found| found.f_type == OVERLAY);
            if is_deleted
                && let Ok(file) = path.metadata()
                && file.nlink() == 0
                && (Some(file.dev()) == device || is_layer())
            {
                files.insert((file.dev(), file.ino()), file.blocks());
            }
        }
        let blocks = i64::try_from(files.values().sum::<u64>()).unwrap_or(i64::MAX);
        Self {
            bytes: blocks.saturating_mul(BLOCK),
            inodes: files.len().try_into().unwrap_or(u64::MAX),
        }
    }
}

/// A disk usage scan in progress.
pub struct DiskUsageScan {
    root: OwnedFd,
    /// Directories still to scan, relative to the root.
    directories: Vec<PathBuf>,
    /// The directory currently being read.
    open: Option<(PathBuf, Dir)>,
    bytes: i64,
    inodes: u64,
}

impl DiskUsageScan {
    /// Starts a scan at `root`.
    ///
    /// # Errors
    /// The directory cannot be opened.
    pub fn new(root: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self {
            root: rustix::fs::open(root, flags, Mode::empty())?,
            directories: vec![PathBuf::from(".")],
            open: None,
            bytes: 0,
            inodes: 0,
        })
    }

    /// The usage counted so far, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> i64 {
        self.bytes
    }

    /// Scans up to `files` more entries. Returns whether the scan is unfinished.
    pub fn step(&mut self, files: usize) -> bool {
        for _ in 0..files {
            if self.open.is_none() {
                let Some(directory) = self.directories.pop() else {
                    return false;
                };
                // Ignore errors: the directory may have been deleted meanwhile.
                self.open = self.read(&directory).ok().map(|dir| (directory, dir));
            }
            self.next();
        }
        true
    }

    fn next(&mut self) {
        let Some((directory, dir)) = &mut self.open else {
            return;
        };
        let Some(Ok(entry)) = dir.read() else {
            self.open = None;
            return;
        };
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            return;
        }
        let found = dir.fd().and_then(|dir| statat(dir, name, AtFlags::SYMLINK_NOFOLLOW));
        let Ok(found) = found else { return };
        let is_dir = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
        // Divide by the link count, so that a hard-linked file counts once in total.
        let names = if is_dir { 1 } else { i64::try_from(found.st_nlink).unwrap_or(1).max(1) };
        let bytes = found.st_blocks.saturating_mul(BLOCK);
        self.bytes = self.bytes.saturating_add(bytes / names);
        self.inodes += 1;
        if is_dir && self.directories.len() < DIRECTORIES_MAX {
            self.directories.push(directory.join(OsStr::from_bytes(name.to_bytes())));
        }
    }

    fn read(&self, directory: &Path) -> rustix::io::Result<Dir> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let stay = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        Dir::new(openat2(&self.root, directory, flags, Mode::empty(), stay)?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_deleted_file_counts_once_while_it_is_open() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("file");
        fs::write(&path, vec![1; 1 << 20]).expect("written");
        let open = || fs::File::open(&path).expect("opened");
        let mut holder = std::process::Command::new("sleep");
        let mut holder = holder.arg("60").stdin(open()).stdout(open()).spawn().expect("started");
        let device = dir.path().metadata().expect("a device").dev();
        let measure = || DiskUsage::deleted([holder.id().cast_signed()].into_iter(), Some(device));
        let before = measure();
        fs::remove_file(&path).expect("removed");
        let after = measure();
        holder.kill().and_then(|()| holder.wait()).expect("ended");
        assert_eq!(after.bytes - before.bytes, 1 << 20);
    }

    #[test]
    fn only_the_folders_own_files_count() {
        let dir = tempfile::tempdir().expect("a directory");
        let (inside, outside) = (dir.path().join("in"), dir.path().join("out"));
        fs::create_dir_all(inside.join("a/b")).expect("made");
        fs::create_dir(&outside).expect("made");
        let big = vec![1; 1 << 20];
        fs::write(outside.join("large"), &big).expect("written");
        fs::write(inside.join("a/b/file"), &big[..1 << 16]).expect("written");
        fs::hard_link(inside.join("a/b/file"), inside.join("again")).expect("linked");
        symlink(&outside, inside.join("link")).expect("linked");
        let mut walk = DiskUsageScan::new(&inside).expect("opened");
        let mut steps = 0;
        while walk.step(1) {
            steps += 1;
        }
        assert!(steps > 5, "{steps} steps of one file");
        // Expect the size of the file plus a few blocks for the directories.
        let range = (1 << 16)..(1 << 18);
        assert!(range.contains(&walk.bytes()), "{} bytes", walk.bytes());
    }
}
