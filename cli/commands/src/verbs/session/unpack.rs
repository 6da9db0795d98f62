//! Unpacks an untrusted archive from a container. Creates only regular files and directories, only inside the
//! destination, and never follows a symlink there.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};

use crate::output::file::explain;
use crate::output::print;

/// Maximum number of header bytes between two files' contents, because the `tar` crate buffers long names in memory.
const HEADERS_MAX: u64 = 1 << 20;

/// Unpacks the file or directory `name`, which starts with `./`, to the path `to`. If `name` is a symlink, returns its
/// target instead.
///
/// # Errors
/// If the archive is corrupt or has entries outside `name`, or if a file cannot be written.
pub(super) fn unpack(from: impl Read, name: &Path, to: &Path) -> io::Result<Option<PathBuf>> {
    let left = &Cell::new(HEADERS_MAX);
    let mut archive = tar::Archive::new(LimitedReader { from, left });
    let mut target = None;
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (kind, size) = (entry.header().entry_type(), entry.size());
        let path = local_path(&Path::new(".").join(entry.path()?), name, to)?;
        if kind.is_dir() {
            fs::create_dir_all(path)?;
        } else if kind.is_file() {
            let mode = entry.header().mode()? & 0o777;
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(mode)
                .open(&path)
                .map_err(|error| {
                    if path == to {
                        explain(to, error)
                    } else {
                        // The container chose the rest of this path, so it does not belong in a suggested command.
                        error
                    }
                })?;
            left.set(u64::MAX);
            if io::copy(&mut entry, &mut file)? != size {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        } else if path == to {
            let link = entry
                .link_name()?
                .filter(|_| kind.is_symlink())
                .ok_or_else(|| io::Error::other("it is neither a file nor a directory"))?;
            target = Some(link.into_owned());
        } else if let Some(first) = entry.link_name()?
            && kind.is_hard_link()
            && let Ok(first) = local_path(&Path::new(".").join(first), name, to)
            && first.is_file()
            && first != path
        {
            if path.exists() {
                fs::remove_file(&path)?;
            }
            // Some file systems have no hard links.
            fs::hard_link(&first, &path).or_else(|_| fs::copy(&first, &path).map(drop))?;
        } else {
            print::note(&format!("skipping {path:?}: symlinks and special files are not copied"));
        }
        left.set(HEADERS_MAX);
    }
    // Read the archive's trailing padding too, because the server sends tar's exit code only after all output.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(target)
}

/// The local path for an archive entry. Fails if it would escape `to`.
fn local_path(entry: &Path, name: &Path, to: &Path) -> io::Result<PathBuf> {
    let refused =
        || io::Error::other(format!("the container sent {entry:?}, which is outside {to:?}"));
    let mut path = to.to_owned();
    let relative = entry.strip_prefix(name).map_err(|_| refused())?;
    for part in relative.components() {
        path.push(part);
        if !matches!(part, Component::Normal(_)) || path.is_symlink() {
            return Err(refused());
        }
    }
    Ok(path)
}

/// A reader that fails once it has read more bytes than the budget in `left`.
struct LimitedReader<'a, R> {
    from: R,
    left: &'a Cell<u64>,
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        let left = self.left.get().checked_sub(length as u64);
        self.left.set(left.ok_or_else(|| io::Error::other("the archive's headers are too long"))?);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use skiff_damage::Cases;
    use skiff_damage::archive::{TOP, assert_confined};
    use tar::EntryType::{self, GNULongName, Link, Regular, Symlink};

    use super::*;

    fn entry(kind: EntryType, name: &str, size: u64) -> Vec<u8> {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(kind);
        header.set_link_name("..").unwrap();
        header.set_mode(0o4755);
        header.set_size(size);
        header.set_cksum();
        header.as_bytes().to_vec()
    }

    #[test]
    fn a_hostile_archive_stays_below_the_destination() {
        let file = |name| entry(Regular, name, 0);
        let cases = [
            (file("d/plain"), "Ok"),
            (entry(Link, "d/hard", 0), "Ok"),
            (file("d/../x"), "is outside"),
            (file("/d/x"), "is outside"),
            (file("x"), "is outside"),
            (file("d/old/x"), "is outside"),
            ([entry(Symlink, "d/new", 0), file("d/new/x")].concat(), "NotFound"),
            (entry(Regular, "d/plain", 9), "UnexpectedEof"),
            ([entry(GNULongName, "d", 1 << 40), vec![1; 2 << 20]].concat(), "too long"),
        ];
        let outside = tempfile::tempdir().unwrap();
        let to = outside.path().join("to");
        fs::create_dir(&to).unwrap();
        symlink("..", to.join("old")).unwrap();
        for (archive, expected) in cases {
            let found = format!("{:?}", unpack(&*archive, Path::new("./d"), &to));
            assert!(found.contains(expected), "{expected}: {found}");
        }
        assert_eq!([outside.path(), &to].map(|folder| folder.read_dir().unwrap().count()), [1, 2]);
        assert_eq!(to.join("plain").metadata().unwrap().mode() & 0o7700, 0o700);
    }

    #[test]
    fn damaged_entries_create_only_plain_files_inside_the_destination() {
        fn assert_plain(path: &Path) {
            let meta = path.symlink_metadata().unwrap();
            if meta.is_dir() {
                let children = path.read_dir().unwrap();
                children.for_each(|child| assert_plain(&child.unwrap().path()));
            } else {
                assert!(meta.is_file() && meta.mode() & 0o7000 == 0, "{path:?}");
            }
        }
        let cases = Cases { count: 150, deep_percent: 50 };
        assert_confined(cases, |bytes, to| {
            // The unpacker creates no symlinks, but the destination may already have one.
            symlink("..", to.join("old")).unwrap();
            let outcome = unpack(bytes, &Path::new(".").join(TOP), to);
            fs::remove_file(to.join("old")).unwrap();
            assert_plain(to);
            outcome.map(drop)
        });
    }

    #[test]
    fn every_name_of_a_file_is_copied_and_a_named_symlink_is_reported() {
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let copy = |name: &str| {
            let script = "mkdir -p d; echo x >d/a; ln -f d/a d/b; ln -sf d/a link; mkfifo pipe; tar -c \"$0\"";
            let mut tar = std::process::Command::new("sh");
            tar.args(["-c", script, name]).current_dir(from.path());
            unpack(&*tar.output().unwrap().stdout, Path::new(name), &to.path().join(name))
        };
        // The second copy replaces the first.
        for _ in 0..2 {
            assert_eq!(copy("./d").unwrap(), None);
            for name in ["d/a", "d/b"] {
                assert_eq!(fs::read(to.path().join(name)).unwrap(), b"x\n");
            }
        }
        assert_eq!(copy("./link").unwrap(), Some("d/a".into()));
        assert!(copy("./pipe").is_err());
    }

    #[test]
    fn a_missing_directory_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(0);
        header.set_mode(0o644);
        archive.append_data(&mut header, "a", io::empty()).unwrap();
        let (bytes, to) = (archive.into_inner().unwrap(), dir.path().join("absent/a"));
        let said = unpack(bytes.as_slice(), Path::new("./a"), &to).unwrap_err();
        assert!(said.to_string().contains("absent does not exist"), "{said}");
    }
}
