//! Creates directories and files that only the server's user can access.

use skiff_util::disk::{self, Durability};
use std::fs::{self, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Permissions of a private directory.
const DIR_MODE: u32 = 0o700;
/// Permissions of a private file.
const FILE_MODE: u32 = 0o600;
/// The permission bits for group and others.
const OTHERS: u32 = 0o077;
/// The sticky bit, which marks a shared directory such as `/tmp`.
const SHARED: u32 = 0o1000;

/// Creates a directory with mode 0700, or restricts an existing one. If it cannot be restricted, it is used anyway with
/// a warning, since the server's files in it are private themselves.
///
/// # Errors
/// The directory does not exist and cannot be created.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    if let Some(above) = dir.parent() {
        fs::create_dir_all(above)?;
    }
    let created = fs::DirBuilder::new().mode(DIR_MODE).create(dir);
    match created {
        Err(err) if err.kind() != io::ErrorKind::AlreadyExists || !dir.is_dir() => return Err(err),
        Ok(()) | Err(_) => {}
    }
    if let Err(err) = restrict(dir) {
        let dir = dir.display();
        tracing::warn!(%err, "{dir} is accessible to other users; give the server its own data directory");
    }
    Ok(())
}

/// Removes all group and other permissions from a directory.
fn restrict(dir: &Path) -> io::Result<()> {
    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    if mode & SHARED != 0 {
        return Err(io::Error::other("it is a shared directory (sticky bit set)"));
    }
    fs::set_permissions(dir, Permissions::from_mode(DIR_MODE))
}

/// Open options that give a newly created file mode 0600.
pub fn open_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(FILE_MODE);
    options
}

/// Writes a file with mode 0600 via a temporary file and a rename, so that it is never seen half written.
///
/// # Errors
/// [`FileError`] if the file cannot be written.
pub fn write_secret(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    disk::replace(path, Path::new(&temporary), 0o600, Durability::Synced, bytes)
        .map_err(FileError::of("write", path))
}

/// Makes a directory's entries durable (fsync of the directory).
///
/// # Errors
/// [`FileError`] for any I/O error.
pub fn sync_dir(dir: &Path) -> Result<(), FileError> {
    let sync = || fs::File::open(dir)?.sync_all();
    sync().map_err(FileError::of("sync", dir))
}

/// Like [`make_dir`], with an error that names the directory.
///
/// # Errors
/// [`FileError`] if the directory does not exist and cannot be created.
pub fn make_private_dir(dir: &Path) -> Result<(), FileError> {
    make_dir(dir).map_err(FileError::of("create", dir))
}

/// A file or directory cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {path}")]
pub struct FileError {
    action: &'static str,
    path: PathBuf,
    #[source]
    source: io::Error,
}

impl FileError {
    /// Returns a closure for `map_err` that adds the action and the path to an I/O error.
    pub fn of(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { action, path: path.to_owned(), source }
    }
}

/// Creates a data directory if needed, and locks it until the returned file is dropped. `None` if another process holds
/// the lock.
///
/// # Errors
/// If the directory or its lock file cannot be created.
pub fn lock_dir(dir: &Path) -> io::Result<Option<fs::File>> {
    make_dir(dir)?;
    let mut options = open_options();
    let options = options.write(true).create(true).truncate(true);
    let lock = options.open(dir.join("lock"))?;
    match lock.try_lock() {
        Ok(()) => Ok(Some(lock)),
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        Err(fs::TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn a_directory_is_made_private_whoever_created_it() {
        let dir = tempfile::tempdir().unwrap();
        let cases = [
            ("a new one", None, 0o700),
            ("one that everybody can read", Some(0o755), 0o700),
            ("one that is closed further", Some(0o500), 0o500),
            ("one that many users share stays theirs", Some(0o1777), 0o1777),
        ];
        for (name, before, after) in cases {
            let path = dir.path().join("above").join(name);
            if let Some(before) = before {
                fs::create_dir(&path).unwrap();
                fs::set_permissions(&path, Permissions::from_mode(before)).unwrap();
            }
            make_dir(&path).unwrap();
            assert_eq!(mode(&path), after, "{name}");
        }
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        assert!(make_dir(&file).is_err(), "a file is no directory");
        assert!(make_dir(&file.join("below")).is_err());
    }
}
