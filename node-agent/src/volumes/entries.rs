//! Maintains the entries that containers see in a ConfigMap, Secret, downward API or projected volume: symlinks into
//! the current version's directory (`..data`), and mount points. A mount point is a real directory or file. It lasts as
//! long as the volume, because deleting it would detach the mount.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::atomic::{DATA, remove};

/// The temporary name under which an entry is built before it is renamed into place.
const TEMP_NAME: &str = "..draft";

/// The file type that a mount point must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MountPointType {
    /// For mounting a directory.
    Directory,
    /// For mounting a file, socket or device.
    File,
}

/// A mount point inside a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MountPoint<'a> {
    /// The path, relative to the volume.
    pub(super) path: &'a Path,
    /// The required file type.
    pub(super) shape: MountPointType,
}

/// One entry of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    /// A symlink into the current version.
    Link(PathBuf),
    /// A mount point, or a directory that contains one.
    Own(MountPointType),
}

/// Entries by path. Paths sort by component, so a directory comes directly before its contents.
type Entries = BTreeMap<PathBuf, Entry>;

/// Computes a volume's entries from its files and mount points. A directory that contains a mount point cannot be a
/// symlink, so its files are linked individually.
fn layout<'a>(
    files: impl IntoIterator<Item = &'a Path>,
    points: impl IntoIterator<Item = MountPoint<'a>>,
) -> Entries {
    let mut entries = Entries::new();
    for MountPoint { path, shape } in points {
        let around = parts(path).skip(1);
        entries.extend(
            around.map(|directory| (directory.to_owned(), Entry::Own(MountPointType::Directory))),
        );
        entries.entry(path.to_owned()).or_insert(Entry::Own(shape));
    }
    for file in files {
        let is_directory =
            |path: &&Path| entries.get(*path) == Some(&Entry::Own(MountPointType::Directory));
        let Some(shown) = parts(file).take_while(|path| !is_directory(path)).last() else {
            continue;
        };
        let up = shown.components().skip(1).map(|_| "..");
        let target = up.collect::<PathBuf>().join(DATA).join(shown);
        entries.entry(shown.to_owned()).or_insert(Entry::Link(target));
    }
    entries
}

/// A relative path and its ancestors, excluding the empty root.
fn parts(path: &Path) -> impl Iterator<Item = &Path> {
    path.ancestors().filter(|path| !path.as_os_str().is_empty())
}

/// Updates a volume's entries to match its current version and its mount points. Also adds the mount point `new`, if
/// given.
pub(super) fn arrange(dir: &Path, new: Option<MountPoint<'_>>) -> io::Result<()> {
    let (found, version) = (list(dir)?, list(&dir.join(DATA))?);
    let files: Vec<&Path> = own(&version)
        .filter(|point| point.shape == MountPointType::File)
        .map(|point| point.path)
        .collect();
    let wanted = layout(files.iter().copied(), own(&found).chain(new));
    for (path, entry) in &wanted {
        match at(&dir.join(path))? {
            Some(there) if there == *entry => {}
            Some(Entry::Own(_)) => {
                let why =
                    format!("{} is already a mount point of a different file type", path.display());
                return Err(io::Error::other(why));
            }
            Some(Entry::Link(_)) | None => put(dir, path, &wanted)?,
        }
        if *entry == Entry::Own(MountPointType::File) && files.contains(&path.as_path()) {
            copy(&dir.join(DATA).join(path), &dir.join(path))?;
        }
    }
    for (path, entry) in found {
        if matches!(entry, Entry::Link(_)) && !wanted.contains_key(&path) {
            remove(&dir.join(path))?;
        }
    }
    Ok(())
}

/// Atomically creates or replaces an entry, including its contents.
fn put(dir: &Path, path: &Path, wanted: &Entries) -> io::Result<()> {
    let (destination, draft) = (dir.join(path), dir.join(TEMP_NAME));
    remove(&draft)?;
    let all = wanted.range(path.to_owned()..);
    for (each, entry) in all.take_while(|(each, _)| each.starts_with(path)) {
        let inside = each.iter().skip(path.iter().count());
        let at: PathBuf = draft.iter().chain(inside).collect();
        match entry {
            Entry::Link(target) => symlink(target, at)?,
            Entry::Own(MountPointType::Directory) => fs::create_dir(at)?,
            Entry::Own(MountPointType::File) => File::create_new(at).map(drop)?,
        }
    }
    if at(&destination)?.is_none() {
        return fs::rename(draft, destination);
    }
    renameat_with(CWD, &draft, CWD, &destination, RenameFlags::EXCHANGE)?;
    remove(&draft)
}

/// Copies a volume file's content into the mount point file that occupies its path, so that containers without that
/// mount can still read it. Writes in place, because replacing the mount point would detach the mount.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let bytes = fs::read(from)?;
    if fs::read(to)? != bytes {
        fs::write(to, bytes)?;
    }
    let meta = fs::metadata(from)?;
    chown(to, None, Some(meta.gid()))?;
    fs::set_permissions(to, meta.permissions())
}

/// The entries that are not symlinks.
fn own(entries: &Entries) -> impl Iterator<Item = MountPoint<'_>> {
    entries.iter().filter_map(|(path, entry)| match entry {
        Entry::Own(shape) => Some(MountPoint { path, shape: *shape }),
        Entry::Link(_) => None,
    })
}

/// Lists all entries under a directory recursively, except the version directories.
fn list(dir: &Path) -> io::Result<Entries> {
    let mut found = Entries::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(dir.join(&directory))? {
            let name = entry?.file_name();
            if directory.as_os_str().is_empty() && name.to_string_lossy().starts_with("..") {
                continue;
            }
            let path = directory.join(name);
            let Some(entry) = at(&dir.join(&path))? else {
                continue;
            };
            if entry == Entry::Own(MountPointType::Directory) {
                directories.push(path.clone());
            }
            found.insert(path, entry);
        }
    }
    Ok(found)
}

fn at(path: &Path) -> io::Result<Option<Entry>> {
    match path.symlink_metadata() {
        Ok(meta) if meta.is_symlink() => Ok(Some(Entry::Link(fs::read_link(path)?))),
        Ok(meta) if meta.is_dir() => Ok(Some(Entry::Own(MountPointType::Directory))),
        Ok(_) => Ok(Some(Entry::Own(MountPointType::File))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_links_around_mount_points() {
        let cases = [
            // Columns: case name, files, mount points (directories end with a slash), expected directory entries.
            ("files alone", "a b/c", "", "a>..data/a b>..data/b"),
            ("a folder beside them", "a", "rules/", "a>..data/a rules/"),
            ("a file in a folder of its own", "a", "x/y", "a>..data/a x/ x/y"),
            (
                "in a folder of the volume",
                "b/c b/d/e",
                "b/rules/",
                "b/ b/c>../..data/b/c b/d>../..data/b/d b/rules/",
            ),
            ("over a folder of the volume", "b/c", "b/", "b/ b/c>../..data/b/c"),
            ("over a file of the volume", "a b", "a", "a b>..data/b"),
            ("a folder over a file", "a", "a/", "a/"),
        ];
        for (name, files, points, expected) in cases {
            let files = files.split_whitespace().map(Path::new);
            let points = points.split_whitespace().map(|path| MountPoint {
                path: Path::new(path.trim_end_matches('/')),
                shape: if path.ends_with('/') {
                    MountPointType::Directory
                } else {
                    MountPointType::File
                },
            });
            let shown = layout(files, points).into_iter().map(|(path, entry)| {
                let path = path.display();
                match entry {
                    Entry::Link(target) => format!("{path}>{}", target.display()),
                    Entry::Own(MountPointType::Directory) => format!("{path}/"),
                    Entry::Own(MountPointType::File) => path.to_string(),
                }
            });
            assert_eq!(shown.collect::<Vec<_>>().join(" "), expected, "{name}");
        }
    }
}
