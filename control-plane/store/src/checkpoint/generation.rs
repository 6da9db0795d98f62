//! Checkpoint generations. Each checkpoint has its own directory, which is written once and gets its final name only
//! when complete.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::CheckpointError;
use crate::private;

/// Number of complete generations kept: the newest and one fallback.
pub(super) const KEPT: usize = 2;
const PREFIX: &str = "sealed-";
/// Name prefix of legacy unencrypted generations. Encrypted ones use another prefix so that an older version ignores
/// them instead of moving them aside as damaged.
const PLAIN_PREFIX: &str = "gen-";
const UNFINISHED: &str = ".new";
const DAMAGED: &str = ".damaged";

/// The directory that contains the generation directories.
#[derive(Clone, Debug)]
pub(super) struct Generations {
    dir: PathBuf,
}

impl Generations {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Whether any legacy unencrypted generation remains, including damaged ones.
    pub(super) fn holds_plain(&self) -> Result<bool, CheckpointError> {
        let names = self.names()?;
        Ok(names.iter().any(|name| name.starts_with(PLAIN_PREFIX)))
    }

    /// The numbers of the complete generations, oldest first.
    pub(super) fn complete(&self) -> Result<Vec<u64>, CheckpointError> {
        let names = self.names()?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| number(name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub(super) fn path(&self, number: u64) -> PathBuf {
        let plain = self.dir.join(format!("{PLAIN_PREFIX}{number:08}"));
        if plain.exists() {
            return plain;
        }
        self.dir.join(format!("{PREFIX}{number:08}"))
    }

    /// Creates an empty temporary directory for a new generation.
    pub(super) fn begin(&self, number: u64) -> Result<PathBuf, CheckpointError> {
        step("create", &self.dir, private::make_dir(&self.dir))?;
        let extension = UNFINISHED.trim_start_matches('.');
        let path = self.path(number).with_extension(extension);
        if path.exists() {
            step("remove", &path, fs::remove_dir_all(&path))?;
        }
        step("create", &path, private::make_dir(&path))?;
        Ok(path)
    }

    /// Syncs a written generation and renames it to its final name.
    pub(super) fn complete_as(&self, written: &Path, number: u64) -> Result<(), CheckpointError> {
        sync_tree(written)?;
        let path = self.path(number);
        step("rename", written, fs::rename(written, &path))?;
        step("sync", &self.dir, sync(&self.dir))?;
        if let Some(above) = self.dir.parent() {
            step("sync", above, sync(above))?;
        }
        Ok(())
    }

    /// Renames a damaged generation so that it is no longer loaded but can still be inspected.
    pub(super) fn set_aside(&self, number: u64) -> Result<(), CheckpointError> {
        let from = self.path(number);
        let to = from.with_extension(DAMAGED.trim_start_matches('.'));
        if to.exists() {
            step("remove", &to, fs::remove_dir_all(&to))?;
        }
        step("rename", &from, fs::rename(&from, &to))
    }

    /// Removes unfinished generations, damaged unencrypted ones, and all complete ones except the newest `KEPT`.
    pub(super) fn tidy(&self) -> Result<(), CheckpointError> {
        let useless = |name: &&String| {
            let plain = name.starts_with(PLAIN_PREFIX) && name.ends_with(DAMAGED);
            name.ends_with(UNFINISHED) || plain
        };
        for name in self.names()?.iter().filter(useless) {
            let path = self.dir.join(name);
            step("remove", &path, fs::remove_dir_all(&path))?;
        }
        let complete = self.complete()?;
        for number in complete.iter().rev().skip(KEPT) {
            let path = self.path(*number);
            step("remove", &path, fs::remove_dir_all(&path))?;
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<String>, CheckpointError> {
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(err) => return step("list", &self.dir, Err(err)),
        };
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        step("list", &self.dir, names.collect())
    }
}

fn number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(PREFIX);
    digits.or_else(|| name.strip_prefix(PLAIN_PREFIX))?.parse().ok()
}

/// Syncs all files and directories under `dir`, because sled's own flush does not survive a power loss.
pub(super) fn sync_tree(dir: &Path) -> Result<(), CheckpointError> {
    let list = || fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>();
    for entry in step("list", dir, list())? {
        let path = entry.path();
        if path.is_dir() {
            sync_tree(&path)?;
        } else {
            step("sync", &path, sync(&path))?;
        }
    }
    step("sync", dir, sync(dir))
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

pub(super) fn step<T>(
    step: &'static str,
    path: &Path,
    done: io::Result<T>,
) -> Result<T, CheckpointError> {
    done.map_err(|source| CheckpointError::Files { step, path: path.to_owned(), source })
}
