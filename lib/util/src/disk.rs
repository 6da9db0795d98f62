//! Measures a file system, and replaces a file so that a reader sees either its old or its new content.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// The size of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Its capacity.
    pub total_bytes: u64,
    /// What a user other than root can still write.
    pub free_bytes: u64,
}

impl Space {
    /// The file system that holds `path`.
    ///
    /// # Errors
    /// If the path does not exist.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(path)?;
        Ok(Self {
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    /// The file system that would hold `path` if it were created.
    #[must_use]
    pub fn nearest(path: &Path) -> Option<Self> {
        Self::of(path.ancestors().find(|path| path.exists())?).ok()
    }
}

/// Whether a replaced file must survive a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The content and the name are synced.
    Synced,
    /// Nothing is synced.
    Cached,
}

/// Writes `bytes` to `draft`, which is created with `mode`, and renames it to `path`. A failure leaves no draft.
///
/// # Errors
/// Those of the file system.
pub fn replace(
    path: &Path,
    draft: &Path,
    mode: u32,
    durability: Durability,
    bytes: &[u8],
) -> io::Result<()> {
    let write = || {
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(mode).open(draft)?;
        file.write_all(bytes)?;
        if durability == Durability::Synced {
            file.sync_all()?;
        }
        fs::rename(draft, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(draft)))?;
    if durability == Durability::Cached {
        return Ok(());
    }
    let directory = path.parent().filter(|parent| *parent != Path::new(""));
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_file_is_replaced_whole_or_not_at_all() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let draft = directory.path().join("draft");
        fs::write(&draft, "left by a crash, and longer").unwrap();
        replace(&path, &draft, 0o644, Durability::Cached, b"one").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"one");
        replace(&path, &draft, 0o600, Durability::Synced, b"two").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        replace(&path.join("below"), &draft, 0o600, Durability::Synced, b"three").unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert!(!draft.exists());
    }
}
