//! Reads a file as a running container sees it. The container controls its paths, so this never follows a symlink, and
//! opens nothing but a regular file.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::AsRawFd as _;

use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};

/// More than a ConfigMap or Secret can hold.
const BYTES_MAX: u64 = 4 << 20;

/// The CRC-32 of a file in a container. `None` if it cannot be read, or `pid` is not in that container.
pub(crate) fn checksum(id: &str, pid: i32, path: &str) -> Option<u32> {
    let root = File::open(format!("/proc/{pid}/root")).ok()?;
    super::counters::is_in_container(id, pid).then(|| checksum_below(&root, path))?
}

fn checksum_below(root: &File, path: &str) -> Option<u32> {
    let confined = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    let handle = openat2(root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), confined);
    let handle = File::from(handle.ok()?);
    let metadata = handle.metadata().ok()?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX {
        return None;
    }
    // Open the handle and not the path, which may lead elsewhere by now.
    let same = format!("/proc/self/fd/{}", handle.as_raw_fd());
    let file = open(same, OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let mut content = Vec::new();
    File::from(file).take(metadata.len()).read_to_end(&mut content).ok()?;
    Some(crc32fast::hash(&content))
}

#[cfg(test)]
mod tests {
    use rustix::fs::{FileType, mknodat, symlinkat};

    use super::*;

    #[test]
    fn only_small_regular_files_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let root = File::open(dir.path()).unwrap();
        std::fs::write(dir.path().join("file"), "123456789").unwrap();
        let large = File::create(dir.path().join("large")).unwrap();
        large.set_len(BYTES_MAX + 1).unwrap();
        symlinkat("file", &root, "link").unwrap();
        symlinkat(".", &root, "here").unwrap();
        mknodat(&root, "fifo", FileType::Fifo, Mode::RWXU, 0).unwrap();
        for path in ["/file", "file", "/../file"] {
            assert_eq!(checksum_below(&root, path), Some(0xcbf4_3926), "{path}");
        }
        for path in ["/link", "/here/file", "/fifo", "/large", "/", "/none"] {
            assert_eq!(checksum_below(&root, path), None, "{path}");
        }
    }
}
