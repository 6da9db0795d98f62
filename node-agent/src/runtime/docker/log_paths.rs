//! Names the files of a container's log. From newest to oldest they are `log`, `log.1` and `log.2`.

use std::path::{Path, PathBuf};

/// The number of files that Docker keeps.
pub(super) const FILES: usize = 3;

fn with_suffix(log: &Path, suffix: &str) -> PathBuf {
    let mut path = log.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// The file that was the newest before this many rotations.
pub(super) fn rotated(log: &Path, rotations: usize) -> PathBuf {
    if rotations == 0 { log.to_owned() } else { with_suffix(log, &format!(".{rotations}")) }
}

/// The files that exist.
pub(crate) fn oldest_first(log: &Path) -> Vec<PathBuf> {
    (0..FILES).rev().map(|number| rotated(log, number)).filter(|path| path.exists()).collect()
}

/// The file whose existence says that lines before a copied log were dropped.
pub(crate) fn cut_mark(log: &Path) -> PathBuf {
    with_suffix(log, ".cut")
}

/// Whether earlier lines may have been dropped. Docker leaves no trace of a file that it has deleted.
pub(crate) fn is_cut(log: &Path) -> bool {
    rotated(log, FILES - 1).exists() || cut_mark(log).exists()
}
