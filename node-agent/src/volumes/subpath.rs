//! Safely opens a `subPath`. Containers may swap a directory for a symlink at any time, so a path is never checked
//! first and opened later. Each lookup starts at an open directory, and the kernel rejects paths that leave the volume.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, fchmod, fstat, mkdirat, openat, openat2};
use rustix::io::{Errno, Result};

/// Maximum number of `openat2` attempts. The call fails with `EAGAIN` if the path contains `..` and a rename happens
/// concurrently.
const TRIES_MAX: u32 = 64;

/// What to do if the path does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfMissing {
    /// Create its directories, with the same mode as the volume.
    Create,
    /// Fail.
    Fail,
}

/// Opens a path beneath `root` with `O_PATH`, for mounting. Symlinks are followed as long as they stay beneath `root`.
///
/// # Errors
/// `EXDEV` if the path escapes `root`, `ENOENT` if it does not exist.
pub(super) fn open(root: impl AsFd, path: &Path, missing: IfMissing) -> Result<OwnedFd> {
    let root = root.as_fd();
    match existing(root, path) {
        Err(Errno::NOENT) if missing == IfMissing::Create => {}
        found => return found,
    }
    let mode = Mode::from_raw_mode(fstat(root)?.st_mode);
    let mut found = existing(root, Path::new("."))?;
    let mut reached = PathBuf::new();
    for part in path {
        reached.push(part);
        found = match existing(root, &reached) {
            Err(Errno::NOENT) => {
                create_dir(&found, Path::new(part), mode)?;
                existing(root, &reached)?
            }
            other => other?,
        };
    }
    Ok(found)
}

/// Whether the error means that the path escapes the volume.
pub(super) fn is_escape(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::XDEV | Errno::LOOP))
}

fn existing(root: impl AsFd, path: &Path) -> Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let stay = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let mut tries = 0;
    loop {
        tries += 1;
        match openat2(&root, path, flags, Mode::empty(), stay) {
            Err(Errno::AGAIN) if tries < TRIES_MAX => {}
            result => return result,
        }
    }
}

/// Creates one directory inside `parent`.
fn create_dir(parent: &OwnedFd, name: &Path, mode: Mode) -> Result<()> {
    match mkdirat(parent, name, Mode::RWXU) {
        // Another container created it first.
        Err(Errno::EXIST) => return Ok(()),
        made => made?,
    }
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fchmod(openat(parent, name, flags, Mode::empty())?, mode)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File, Permissions};
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
    use std::sync::atomic::{AtomicBool, Ordering};

    use rustix::fs::{CWD, RenameFlags, renameat_with};

    use super::*;

    #[test]
    fn paths_stay_inside() {
        let dir = tempfile::tempdir().expect("a directory");
        let volume = dir.path().join("v");
        fs::create_dir_all(volume.join("inside")).expect("made");
        fs::set_permissions(&volume, Permissions::from_mode(0o2777)).expect("opened");
        fs::write(volume.join("file"), "").expect("written");
        symlink("/etc", volume.join("out")).expect("linked");
        symlink("../v", volume.join("around")).expect("linked");
        symlink("inside", volume.join("in")).expect("linked");
        symlink("nowhere", volume.join("dangling")).expect("linked");
        let cases = [
            ("a folder", "inside", Ok(())),
            ("a file", "file", Ok(())),
            ("one that is made", "new/er", Ok(())),
            ("a link that stays", "in", Ok(())),
            ("something new behind it", "in/new", Ok(())),
            ("a link that leads out", "out", Err(Errno::XDEV)),
            ("something new behind that", "out/new", Err(Errno::XDEV)),
            ("out and in again", "around/inside", Err(Errno::XDEV)),
            ("a link that leads nowhere", "dangling", Err(Errno::NOENT)),
            ("below a file", "file/new", Err(Errno::NOTDIR)),
        ];
        let root = File::open(&volume).expect("opened");
        for (name, path, expected) in cases {
            let found = open(&root, Path::new(path), IfMissing::Create).map(drop);
            assert_eq!(found, expected, "{name}");
        }
        let refused = open(&root, Path::new("other"), IfMissing::Fail).map(drop);
        assert_eq!(refused, Err(Errno::NOENT), "nothing is made unasked");
        assert!(!Path::new("/etc/new").exists());
        let mode = |path: &str| {
            let found = fs::metadata(volume.join(path)).expect("there");
            found.permissions().mode()
        };
        assert_eq!(mode("new/er"), mode(""), "what is made is as open as the volume");
    }

    /// Another thread keeps swapping a directory for a symlink while the `subPath` is resolved.
    #[test]
    fn a_link_that_comes_in_between_leads_nowhere() {
        const LOOKS: usize = 20_000;
        let dir = tempfile::tempdir().expect("a directory");
        let (volume, outside) = (dir.path().join("v"), dir.path().join("outside"));
        fs::create_dir_all(volume.join("sub/deep")).expect("made");
        fs::create_dir_all(outside.join("deep")).expect("made");
        symlink(&outside, volume.join("link")).expect("linked");
        let forbidden = [&outside, &outside.join("deep")].map(|path| inode(path));
        let root = File::open(&volume).expect("opened");
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    let (from, to) = (volume.join("sub"), volume.join("link"));
                    renameat_with(CWD, from, CWD, to, RenameFlags::EXCHANGE).expect("swapped");
                }
            });
            let (mut found, mut refused) = (0, 0);
            for look in 0..LOOKS {
                let path = ["sub", "sub/deep", "sub/new"][look % 3];
                match open(&root, Path::new(path), IfMissing::Create) {
                    Ok(file) => {
                        found += 1;
                        let seen = fstat(&file).expect("looked at").st_ino;
                        assert!(!forbidden.contains(&seen), "{path} led out of the volume");
                    }
                    Err(_) => refused += 1,
                }
            }
            done.store(true, Ordering::Relaxed);
            assert!(found > 0 && refused > 0, "{found} found, {refused} refused");
        });
        assert!(!outside.join("new").exists(), "nothing was made outside");
    }

    fn inode(path: &Path) -> u64 {
        fs::metadata(path).expect("there").ino()
    }
}
