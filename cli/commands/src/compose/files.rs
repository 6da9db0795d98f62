//! File access for the conversion. The conversion reads through a [`PathReader`] function; only [`on_disk`] and
//! [`stream`] touch the disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// Maximum size of a file that is read. A larger one would exceed the object size limit of both Skiff and etcd.
pub(super) const FILE_MAX: u64 = 3 << 20;

pub(super) const STDIN: &str = "/dev/stdin";

/// What each stream has given. It can be read only once, but a project is converted several times.
static STREAMS: Mutex<BTreeMap<PathBuf, PathEntry>> = Mutex::new(BTreeMap::new());

/// What was found at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PathEntry {
    /// A regular file.
    File(LocalFile),
    /// A directory, with the sorted names of its entries.
    Directory(Vec<String>),
    /// A pipe or standard input, which has not been opened, with its full path.
    Stream(PathBuf),
    /// A file or a stream that is too large to read.
    TooLarge,
    /// A socket or a device.
    Other,
    /// The path does not exist.
    Missing,
}

/// A regular file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LocalFile {
    pub content: Vec<u8>,
    /// The permission bits.
    pub mode: u32,
    /// The user and the group.
    pub owner: (u32, u32),
}

/// A function that reads a path. Relative paths start at the project directory.
pub(super) type PathReader<'a> = &'a dyn Fn(&Path) -> io::Result<PathEntry>;

/// Returns a [`PathReader`] function that reads from the disk.
pub(super) fn on_disk(project: &Path) -> impl Fn(&Path) -> io::Result<PathEntry> + use<> {
    let project = project.to_owned();
    move |path| read_path(&project.join(expand_home(path)))
}

/// Expands a leading `~` to the user's home directory.
pub(super) fn expand_home(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        (Ok(_) | Err(_), _) => path.to_owned(),
    }
}

fn read_path(path: &Path) -> io::Result<PathEntry> {
    if path == Path::new(STDIN) {
        return Ok(PathEntry::Stream(path.to_owned()));
    }
    let found = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(PathEntry::Missing),
        found => found?,
    };
    if found.is_dir() {
        let entries = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name()));
        let mut names = entries
            .map(|name| name.map(|name| name.to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<String>>>()?;
        names.sort();
        return Ok(PathEntry::Directory(names));
    }
    if found.file_type().is_fifo() {
        return Ok(PathEntry::Stream(path.to_owned()));
    }
    if !found.is_file() {
        return Ok(PathEntry::Other);
    }
    if found.len() > FILE_MAX {
        return Ok(PathEntry::TooLarge);
    }
    let mut content = Vec::new();
    File::open(path)?.take(FILE_MAX).read_to_end(&mut content)?;
    Ok(PathEntry::File(LocalFile {
        content,
        mode: found.mode() & 0o777,
        owner: (found.uid(), found.gid()),
    }))
}

/// Reads a [`PathEntry::Stream`] like a file.
pub(super) fn stream(path: &Path) -> io::Result<PathEntry> {
    let mut known = STREAMS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(found) = known.get(path) {
        return Ok(found.clone());
    }
    let source: Box<dyn io::Read> =
        if path == Path::new(STDIN) { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut file = LocalFile::default();
    let size = source.take(FILE_MAX + 1).read_to_end(&mut file.content)?;
    let found = if size as u64 > FILE_MAX { PathEntry::TooLarge } else { PathEntry::File(file) };
    known.insert(path.to_owned(), found.clone());
    Ok(found)
}

/// Removes the `.` and `..` components from an absolute path.
pub(super) fn normalize_path(path: &Path) -> String {
    let mut tidy = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => _ = tidy.pop(),
            Component::Prefix(_) | Component::RootDir | Component::Normal(_) => tidy.push(part),
        }
    }
    tidy.display().to_string()
}
