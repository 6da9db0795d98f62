//! Directories and files of a server that only the user who runs it can look into.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// What the owner may do with a directory.
const DIR_MODE: u32 = 0o700;
/// What the owner may do with a file.
const FILE_MODE: u32 = 0o600;
/// What everybody else may do.
const OTHERS: u32 = 0o077;
/// The mark of a directory that many users share, `/tmp` for one.
const SHARED: u32 = 0o1000;

/// Makes a directory that is closed to other users, or closes one that is there. One that cannot be
/// closed is used all the same, with a warning: what a server keeps in it is closed by itself.
///
/// # Errors
/// The directory does not exist and cannot be made.
pub fn make_dir(dir: &Path) -> io::Result<()> {
    if let Some(above) = dir.parent() {
        fs::create_dir_all(above)?;
    }
    let made = fs::DirBuilder::new().mode(DIR_MODE).create(dir);
    match made {
        Err(err) if err.kind() != io::ErrorKind::AlreadyExists || !dir.is_dir() => return Err(err),
        Ok(()) | Err(_) => {}
    }
    if let Err(err) = close(dir) {
        let dir = dir.display();
        tracing::warn!(%err, "other users can look into {dir}; give a server a directory of its own");
    }
    Ok(())
}

/// Takes the rights of other users on a directory away.
fn close(dir: &Path) -> io::Result<()> {
    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    if mode & SHARED != 0 {
        return Err(io::Error::other("many users share it"));
    }
    fs::set_permissions(dir, Permissions::from_mode(DIR_MODE))
}

/// How a file is opened that other users cannot read if this makes it.
pub fn open_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(FILE_MODE);
    options
}

/// Writes a file of mode 0600 through a temporary name, so that it is never seen half written.
///
/// # Errors
/// [`FileError`] if the directory cannot be written.
pub fn write_secret(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = Path::new(&temporary);
    let write = || {
        let mut options = open_options();
        let options = options.write(true).create(true).truncate(true);
        let mut out = options.open(temporary)?;
        out.write_all(bytes)?;
        out.sync_all()?;
        fs::rename(temporary, path)
    };
    write().map_err(FileError::of("write", path))
}

/// Makes durable which files a directory has.
///
/// # Errors
/// [`FileError`] if the disk says no.
pub fn sync_dir(dir: &Path) -> Result<(), FileError> {
    let sync = || fs::File::open(dir)?.sync_all();
    sync().map_err(FileError::of("sync", dir))
}

/// As [`make_dir`], with an error that names the directory.
///
/// # Errors
/// [`FileError`] if the directory does not exist and cannot be made.
pub fn make_private_dir(dir: &Path) -> Result<(), FileError> {
    make_dir(dir).map_err(FileError::of("create", dir))
}

/// A file or directory cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{action} {path}")]
pub struct FileError {
    action: &'static str,
    path: PathBuf,
    #[source]
    source: io::Error,
}

impl FileError {
    /// Makes the error of an action on a path.
    pub fn of(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self {
            action,
            path: path.to_owned(),
            source,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn a_directory_is_closed_whoever_made_it() {
        let dir = tempfile::tempdir().unwrap();
        let cases = [
            ("a new one", None, 0o700),
            ("one that everybody can read", Some(0o755), 0o700),
            ("one that is closed further", Some(0o500), 0o500),
            (
                "one that many users share stays theirs",
                Some(0o1777),
                0o1777,
            ),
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
