//! Temporary files and error messages for the commands that write a file.

use std::io;
use std::path::Path;

use tempfile::NamedTempFile;

use super::error::CliError;
use super::print::quote;

/// The directory that contains `path`.
fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Creates a file with mode 0600 in the directory of `path`. It is deleted unless `persist` renames it.
pub(crate) fn temporary(path: &Path, prefix: &str) -> Result<NamedTempFile, CliError> {
    let created = tempfile::Builder::new().prefix(prefix).tempfile_in(directory_of(path));
    created.map_err(|error| CliError::file("write", path)(explain(path, error)))
}

/// Renames a temporary file to `path`, durably.
pub(crate) fn persist(file: NamedTempFile, path: &Path) -> io::Result<()> {
    file.as_file().sync_all()?;
    file.persist(path)?;
    std::fs::File::open(directory_of(path))?.sync_all()
}

/// Rewrites an error from creating `path` or its temporary file, so that it names a missing directory and not the
/// temporary file.
pub(crate) fn explain(path: &Path, error: io::Error) -> io::Error {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
    let kind = error.kind();
    if kind == NotFound {
        let name = directory_of(path).to_string_lossy();
        io::Error::other(format!(
            "the directory {name} does not exist; create it with: mkdir -p {}",
            quote(&name)
        ))
    } else if matches!(kind, PermissionDenied | NotADirectory | ReadOnlyFilesystem) {
        kind.into()
    } else {
        error
    }
}
