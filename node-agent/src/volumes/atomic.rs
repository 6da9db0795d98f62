//! Updates a volume's files atomically, so that readers see either all old or all new files. Each version has its own
//! directory, the symlink `..data` points to the current one, and the visible files link through it (see the `entries`
//! module).

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;

use ring::digest;
use rustix::fs::{FlockOperation, flock};

use super::Content;
use super::entries::{self, MountPoint, MountPointType};

/// The symlink to the current version's directory.
pub(super) const DATA: &str = "..data";

/// Writes `content` as the volume's new version, unless it is already current.
pub(super) fn write(
    dir: &Path,
    content: &Content,
    group: Option<u32>,
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let _lock = lock(dir)?;
    let mut version = format!("..{}", fingerprint(content, group));
    let current = fs::read_link(dir.join(DATA)).unwrap_or_default();
    if current.to_string_lossy().starts_with(&version) {
        if has(&dir.join(&current), content) {
            // An interrupted write may have switched versions without updating the links, so check them.
            return entries::arrange(dir, None);
        }
        // The current version's files are damaged, typically empty after a power loss. Rewrite them under a different
        // name.
        if current == Path::new(&version) {
            version.push('~');
        }
    }
    write_version(&dir.join(&version), content, group, owner)?;
    let draft = dir.join("..data_tmp");
    remove(&draft)?;
    symlink(&version, &draft)?;
    fs::rename(&draft, dir.join(DATA))?;
    entries::arrange(dir, None)?;
    clean(dir, &version)
}

/// Creates a mount point inside a volume. `below` is the `subPath` that the container mounts, or empty for the whole
/// volume. With a `subPath`, the mount point goes into the directory of the current version (`..data`); otherwise it
/// goes at the volume's top level.
pub(super) fn create_mount_point(
    dir: &Path,
    below: &Path,
    point: MountPoint<'_>,
) -> io::Result<()> {
    let _lock = lock(dir)?;
    if below.as_os_str().is_empty() {
        return entries::arrange(dir, Some(point));
    }
    let target = dir.join(DATA).join(below).join(point.path);
    match point.shape {
        MountPointType::File if target.exists() => Ok(()),
        MountPointType::File => {
            fs::create_dir_all(target.parent().unwrap_or(dir))?;
            File::create_new(target).map(drop)
        }
        MountPointType::Directory => fs::create_dir_all(target),
    }
}

/// Takes the volume's write lock. Needed because a container start can race with a refresh.
fn lock(dir: &Path) -> io::Result<File> {
    let dir = File::open(dir)?;
    flock(&dir, FlockOperation::LockExclusive)?;
    Ok(dir)
}

/// Whether a version's directory contains all files of `content` intact.
fn has(version: &Path, content: &Content) -> bool {
    content
        .iter()
        .all(|(path, file)| fs::read(version.join(path)).is_ok_and(|bytes| bytes == file.bytes))
}

fn write_version(
    fresh: &Path,
    content: &Content,
    group: Option<u32>,
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    // Remove any leftovers of an interrupted write.
    remove(fresh)?;
    fs::create_dir_all(fresh)?;
    for (path, file) in content {
        let path = fresh.join(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&path, &file.bytes)?;
        if let Some((user, group)) = owner {
            chown(&path, Some(user), Some(group))?;
        }
        let mut mode = file.mode;
        if group.is_some() {
            chown(&path, None, group)?;
            mode |= 0o440;
        }
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Removes older versions.
fn clean(dir: &Path, version: &str) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with("..") && name != DATA && name != version {
            remove(&entry.path())?;
        }
    }
    Ok(())
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn fingerprint(content: &Content, group: Option<u32>) -> String {
    let mut context = digest::Context::new(&digest::SHA256);
    context.update(&group.map_or(-1, i64::from).to_be_bytes());
    for (path, file) in content {
        for part in [path.as_bytes(), &file.mode.to_be_bytes(), &file.bytes] {
            context.update(&part.len().to_be_bytes());
            context.update(part);
        }
    }
    hex::encode(context.finish().as_ref().get(..10).unwrap_or_default())
}
