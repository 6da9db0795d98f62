//! Visits the files of a volume as root while containers may change them. Each name is opened once, in an open
//! folder. No link is followed and no mount is entered.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

/// Levels of folders. Each takes two file descriptors.
const DEPTH_MAX: usize = 200;
/// What `fsGroup` adds to the mode of a folder.
const SHARED_FOLDER: u32 = 0o2770;
/// What `fsGroup` adds to the mode of a file.
const SHARED_FILE: u32 = 0o660;

/// A file, folder or link that is held open.
pub(super) struct Entry {
    /// Relative to the volume.
    pub(super) path: PathBuf,
    pub(super) file: File,
    pub(super) meta: Metadata,
}

impl Entry {
    fn new(path: PathBuf, file: File) -> io::Result<Self> {
        Ok(Self {
            path,
            meta: file.metadata()?,
            file,
        })
    }

    pub(super) fn root(dir: &Path) -> io::Result<Self> {
        Self::new(PathBuf::new(), File::open(dir)?)
    }

    /// A path to this very file, whatever has become of its name.
    pub(super) fn handle(&self) -> String {
        format!("/proc/self/fd/{}", self.file.as_raw_fd())
    }

    /// Visits all that is below this folder, each folder before its content.
    pub(super) fn walk(&self, visit: &mut dyn FnMut(&Self) -> io::Result<()>) -> io::Result<()> {
        if self.path.components().count() > DEPTH_MAX {
            return Err(io::Error::other(format!(
                "folders nest deeper than {DEPTH_MAX} levels"
            )));
        }
        for found in fs::read_dir(self.handle())? {
            let name = found?.file_name();
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let entry = match openat2(
                &self.file,
                &name,
                flags,
                Mode::empty(),
                ResolveFlags::NO_XDEV,
            ) {
                Err(Errno::NOENT | Errno::XDEV) => continue,
                opened => Self::new(self.path.join(name), opened?.into())?,
            };
            visit(&entry)?;
            if entry.meta.is_dir() {
                entry.walk(visit)?;
            }
        }
        Ok(())
    }
}

/// Whether [`share`] has been through a volume.
pub(super) fn is_shared(dir: &Path, group: u32) -> io::Result<bool> {
    let meta = fs::metadata(dir)?;
    Ok(meta.gid() == group && meta.mode() & SHARED_FOLDER == SHARED_FOLDER)
}

/// Lets a group read and write a volume. The root comes last, so that it marks the work as complete.
pub(super) fn share(dir: &Path, group: u32) -> io::Result<()> {
    let mut change = |entry: &Entry| {
        let mode = match &entry.meta {
            meta if meta.is_dir() => meta.mode() | SHARED_FOLDER,
            // A program must not come to run as the new group.
            meta if meta.is_file() => (meta.mode() | SHARED_FILE) & !0o2000,
            _ => return Ok(()),
        };
        if (entry.meta.gid(), entry.meta.mode()) == (group, mode) {
            return Ok(());
        }
        chown(entry.handle(), None, Some(group))?;
        fs::set_permissions(entry.handle(), Permissions::from_mode(mode))
    };
    let root = Entry::root(dir)?;
    root.walk(&mut change)?;
    change(&root)
}
