use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use rustix::fs::{FallocateFlags, XattrFlags, getxattr, setxattr};
use skiff_api::Millis;
use tar::{Builder, Header};
use tempfile::{TempDir, tempdir};

use super::*;
use crate::volume::{Reader, Space};

fn direct(dir: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    pack(dir, Millis(7000), &mut bytes, || Consistency::Paused(Duration::ZERO)).unwrap();
    bytes
}

/// The point-in-time archive of a directory that changes before and after the pause.
fn captured(dir: &Path, before: impl FnOnce(), after: impl FnOnce()) -> Vec<u8> {
    let scratch = tempdir().unwrap();
    let mut spool = Spool::new(dir, scratch.path(), &|| false).unwrap();
    let mut reader = Reader::new(dir, scratch.path()).unwrap();
    reader.prepare(&mut spool).unwrap();
    before();
    let capture = reader.capture(Instant::now() + Duration::from_secs(600)).unwrap();
    after();
    reader.send(capture, &mut spool).unwrap();
    let mut bytes = Vec::new();
    spool.pack(Millis(7000), Duration::ZERO, &mut bytes).unwrap();
    bytes
}

fn unpacked(bytes: &[u8]) -> TempDir {
    let to = tempdir().unwrap();
    unpack(bytes, to.path(), Space::Shared).unwrap();
    to
}

#[test]
fn holes_stay_holes_for_skiff_and_for_tar() {
    const LENGTH: u64 = 8 << 20;
    let cases = [
        ("only a hole", LENGTH, vec![]),
        ("a hole of odd length", LENGTH + 7, vec![]),
        ("data at both ends", LENGTH + 4, vec![0, LENGTH]),
        ("data in the middle", LENGTH, vec![70_001]),
        ("many extents", LENGTH, (1..50).map(|n| n << 16).collect()),
    ];
    let from = tempdir().unwrap();
    for (name, length, offsets) in &cases {
        let file = File::create(from.path().join(name)).unwrap();
        file.set_len(*length).unwrap();
        for offset in offsets {
            file.write_all_at(b"data", *offset).unwrap();
        }
    }
    let bytes = direct(from.path());
    assert!(bytes.len() < 1 << 20, "{}", bytes.len());
    assert!(estimate(from.path()).unwrap().abs_diff(bytes.len() as u64) < 4096);
    for bytes in [bytes, captured(from.path(), || {}, || {})] {
        let ours = unpacked(&bytes);
        let theirs = tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xC").arg(theirs.path()).stdin(Stdio::piped());
        let mut tar = tar.spawn().unwrap();
        tar.stdin.take().unwrap().write_all(&bytes).unwrap();
        assert!(tar.wait().unwrap().success());
        for (name, ..) in &cases {
            let expected = fs::read(from.path().join(name)).unwrap();
            for path in [&ours, &theirs].map(|to| to.path().join(name)) {
                assert!(fs::read(&path).unwrap() == expected, "{path:?}");
                assert!(path.metadata().unwrap().blocks() < 4096, "{path:?}");
            }
        }
    }
}

#[test]
fn extended_attributes_and_the_times_of_directories_are_kept() {
    let from = tempdir().unwrap();
    fs::create_dir_all(from.path().join("a/b")).unwrap();
    fs::write(from.path().join("a/b/file"), "data").unwrap();
    let cases: [(&str, &str, &[u8]); 5] = [
        (".", "user.root", b"1"),
        ("a", "user.empty", b""),
        ("a/b", "user.a=b%41\n", b"x"),
        ("a/b/file", "user.binary", b"\0\xff"),
        ("a/b/file", "user.record", b"\n14 path=other\n"),
    ];
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    for (path, name, value) in cases {
        let path = from.path().join(path);
        setxattr(&path, name, value, XattrFlags::empty()).unwrap();
        File::open(path).unwrap().set_modified(time).unwrap();
    }
    let bytes = direct(from.path());
    assert!(bytes == captured(from.path(), || {}, || {}));
    let to = unpacked(&bytes);
    for (path, name, value) in cases {
        let (copied, mut found) = (to.path().join(path), [0; 64]);
        let length = getxattr(&copied, name, &mut found).expect(name);
        assert_eq!(&found[..length], value, "{name}");
        let modified = copied.metadata().unwrap().modified().unwrap();
        assert!(path == "." || modified == time, "{path}: {modified:?}");
    }
}

#[test]
fn an_archive_cannot_set_the_hosts_attributes() {
    let (to, mut header) = (tempdir().unwrap(), Header::new_gnu());
    let mut archive = Builder::new(Vec::new());
    let record = ("SCHILY.xattr.trusted.overlay.opaque", b"y".as_slice());
    archive.append_pax_extensions([record]).unwrap();
    header.set_metadata(&to.path().metadata().unwrap());
    archive.append_data(&mut header, "d", io::empty()).unwrap();
    unpack(&*archive.into_inner().unwrap(), to.path(), Space::Shared).unwrap();
    let found = getxattr(to.path().join("d"), "trusted.overlay.opaque", &mut [0; 1]);
    assert_eq!(found, Err(rustix::io::Errno::NODATA));
}

#[test]
fn the_archive_is_that_of_the_volume_at_the_capture() {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("v");
    fs::create_dir_all(volume.join("sub")).unwrap();
    let names = ["same", "edited", "grown", "cut", "punched", "moved", "removed"];
    for name in names {
        fs::write(volume.join(name), name.repeat(50_000)).unwrap();
    }
    let open = |name| File::options().write(true).open(volume.join(name)).unwrap();
    let change = || {
        open("edited").write_all_at(b"new", 70_000).unwrap();
        open("grown").write_all_at(b"new", 9 << 20).unwrap();
        open("cut").set_len(7).unwrap();
        rustix::fs::fallocate(
            open("punched"),
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            4096,
            1 << 17,
        )
        .unwrap();
        fs::rename(volume.join("moved"), volume.join("sub").join("long".repeat(50))).unwrap();
        fs::remove_file(volume.join("removed")).unwrap();
        fs::write(volume.join("empty"), "").unwrap();
        fs::hard_link(volume.join("same"), volume.join("linked")).unwrap();
        std::os::unix::fs::symlink("/nowhere", volume.join("symlink")).unwrap();
    };
    let expected = dir.path().join("expected");
    let change_again = || {
        assert!(
            Command::new("cp").arg("-a").args([&volume, &expected]).status().unwrap().success()
        );
        fs::write(volume.join("same"), "after the pause").unwrap();
    };
    let found = unpacked(&captured(&volume, change, change_again));
    let diff = Command::new("diff")
        .args(["-r", "--no-dereference"])
        .arg(&expected)
        .arg(found.path())
        .output()
        .unwrap();
    assert!(diff.status.success(), "{diff:?}");
    assert_eq!(found.path().join("linked").metadata().unwrap().nlink(), 2);
}
