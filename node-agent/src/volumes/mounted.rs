//! Finds the mounts under a directory, to unmount them before it is deleted or to make them read-only. With
//! `mountPropagation: Bidirectional`, a privileged container can mount a host disk inside a volume. Removing the volume
//! must not delete that disk's data.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount_remount, unmount};

/// The mount table of the calling thread's mount namespace.
const TABLE: &str = "/proc/thread-self/mountinfo";

/// Mount options that a remount must repeat in order to preserve them.
pub(super) const OPTIONS: [(&str, MountFlags); 6] = [
    ("nosuid", MountFlags::NOSUID),
    ("nodev", MountFlags::NODEV),
    ("noexec", MountFlags::NOEXEC),
    ("noatime", MountFlags::NOATIME),
    ("nodiratime", MountFlags::NODIRATIME),
    ("relatime", MountFlags::RELATIME),
];

/// An entry of the mount table.
#[derive(Debug, PartialEq, Eq)]
struct MountEntry {
    mount_point: PathBuf,
    options: MountFlags,
}

/// Unmounts everything under a directory, innermost first.
pub(super) fn clear(dir: &Path) -> io::Result<()> {
    let dir = match dir.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    for mounted in below(&fs::read(TABLE)?, &dir).iter().rev() {
        detach(&mounted.mount_point)?;
    }
    Ok(())
}

/// Lazily unmounts a path; does nothing if it is not a mount point.
pub(super) fn detach(path: &Path) -> io::Result<()> {
    match unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
        Err(Errno::INVAL) => Ok(()),
        done => Ok(done?),
    }
}

/// Makes a mount and all mounts under it read-only.
pub(super) fn make_read_only(mount_point: &Path) -> io::Result<()> {
    for mounted in below(&fs::read(TABLE)?, mount_point) {
        let flags = mounted.options | MountFlags::BIND | MountFlags::RDONLY;
        mount_remount(&mounted.mount_point, flags, "")?;
    }
    Ok(())
}

/// The mounts at or under a directory, outermost first.
fn below(table: &[u8], dir: &Path) -> Vec<MountEntry> {
    let lines = table.split(|byte| *byte == b'\n');
    lines
        .filter_map(|line| {
            let mut fields = line.split(|byte| *byte == b' ').skip(4);
            let (mount_point, options) = (fields.next()?, fields.next()?);
            let has = |name: &str| {
                options.split(|byte| *byte == b',').any(|part| part == name.as_bytes())
            };
            let found = OPTIONS.iter().filter(|(name, _)| has(name));
            Some(MountEntry {
                mount_point: unescape(mount_point).into(),
                options: found.map(|(_, flag)| *flag).collect(),
            })
        })
        .filter(|mounted| mounted.mount_point.starts_with(dir))
        .collect()
}

/// Decodes the octal escapes, such as `\040`, that the kernel uses for whitespace in paths.
fn unescape(text: &[u8]) -> OsString {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((byte, behind)) = rest.split_first() {
        let code = behind
            .get(..3)
            .filter(|_| *byte == b'\\')
            .and_then(|digits| std::str::from_utf8(digits).ok());
        match code.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(code) => {
                plain.push(code);
                rest = behind.get(3..).unwrap_or_default();
            }
            None => {
                plain.push(*byte);
                rest = behind;
            }
        }
    }
    OsString::from_vec(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_table_is_read_as_it_is_written() {
        let table = b"22 28 0:21 / /proc rw - proc proc rw\n\
            40 22 0:5 / /d/u/a\\040b rw,nosuid,relatime shared:1 - tmpfs tmpfs rw\n\
            41 40 8:1 /x /d/u/a\\040b/in rw - ext4 /dev/sda1 rw\n\
            42 22 8:1 / /d/uu rw - ext4 /dev/sda1 rw\n";
        let mounted =
            |mount_point: &str, options| MountEntry { mount_point: mount_point.into(), options };
        let expected = [
            mounted("/d/u/a b", MountFlags::NOSUID | MountFlags::RELATIME),
            mounted("/d/u/a b/in", MountFlags::empty()),
        ];
        assert_eq!(below(table, Path::new("/d/u")), expected);
    }
}
