use std::io::Write;
use std::os::unix::fs::{MetadataExt as _, symlink};

use skiff_api::Millis;
use skiff_api::volume::trailer::Trailer;
use skiff_damage::Cases;
use skiff_damage::archive::{assert_confined, describe};
use tar::EntryType::{Directory, Link, Regular, Symlink};

use super::*;

mod archive {
    pub(super) use skiff_repository::volume::archive::estimate;
    use skiff_repository::volume::{Space, archive};

    use super::{Millis, Path, io};

    pub(super) fn pack(dir: &Path, now: Millis, to: impl io::Write) -> io::Result<()> {
        archive::pack(dir, now, to, || archive::Consistency::NotRequested)
    }

    pub(super) fn unpack(from: impl io::Read, dir: &Path) -> io::Result<Option<Millis>> {
        archive::unpack(from, dir, Space::Shared)
    }
}

impl ManagedVolumes {
    fn import(&self, name: &str, from: impl io::Read) -> io::Result<Option<Millis>> {
        self.fill(name, |dir| archive::unpack(from, dir))
    }
}

/// Creates a managed volume `a`, and a file `secret` outside that volume.
fn node() -> (tempfile::TempDir, ManagedVolumes) {
    let dir = tempfile::tempdir().unwrap();
    let managed = ManagedVolumes::new(dir.path());
    managed.create("a").unwrap();
    let (a, secret) = (managed.dir("a"), dir.path().join("secret"));
    fs::write(&secret, "hidden").unwrap();
    fs::set_permissions(&secret, Permissions::from_mode(0o600)).unwrap();
    fs::create_dir(a.join("d")).unwrap();
    fs::write(a.join("d/file"), "data").unwrap();
    fs::hard_link(a.join("d/file"), a.join("long".repeat(50))).unwrap();
    symlink(secret, a.join("link")).unwrap();
    symlink("..//./..", a.join("up")).unwrap();
    fs::set_permissions(a, Permissions::from_mode(0o2750)).unwrap();
    (dir, managed)
}

#[test]
fn a_whole_archive_gives_the_same_volume_and_a_part_gives_none() {
    let ((_dir, managed), mut archive) = (node(), Vec::new());
    archive::pack(&managed.dir("a"), Millis(7000), &mut archive).unwrap();
    assert!(!String::from_utf8_lossy(&archive).contains("hidden"));
    for cut in (0..=archive.len() - 512).step_by(256) {
        assert!(managed.import("b", &archive[..cut]).is_err(), "{cut}");
        assert_eq!(fs::read_dir(&managed.root).unwrap().count(), 1);
    }
    assert!(managed.import("a", &*archive).is_err());
    assert_eq!(managed.import("b", &*archive).unwrap(), Some(Millis(7000)));
    for path in [".", "d", "d/file", "link", "up"] {
        let [a, b] = ["a", "b"].map(|name| {
            let path = managed.dir(name).join(path);
            let meta = fs::symlink_metadata(&path).unwrap();
            (
                meta.mode(),
                meta.nlink(),
                fs::read_link(&path).ok().map(PathBuf::into_os_string),
                fs::read(&path).ok(),
            )
        });
        assert_eq!(a, b, "{path}");
    }
}

#[test]
fn a_changed_content_or_a_lost_checksum_gives_no_volume() {
    let ((_dir, managed), mut archive) = (node(), Vec::new());
    archive::pack(&managed.dir("a"), Millis(7000), &mut archive).unwrap();
    let content = archive.chunks(512).position(|block| block.starts_with(b"data"));
    let mut changed = archive.clone();
    changed[content.unwrap() * 512] ^= 1;
    let error = managed.import("b", &*changed).unwrap_err().to_string();
    assert!(error.contains("does not match"), "{error}");
    assert!(managed.existing("b").is_err());
    for cut in (512..archive.len()).step_by(512) {
        assert!(managed.import("b", &archive[cut..]).is_err(), "{cut}");
    }
    // Zero the archive's trailer: the checksum block, which is followed by two zero blocks.
    let end = archive.len() - 3 * 512;
    archive[end..].fill(0);
    assert!(managed.import("b", &*archive).is_err());
}

#[test]
fn tar_reads_a_backup_and_what_it_packs_is_restored() {
    let (dir, managed) = node();
    let (file, unpacked) = (dir.path().join("a.tar"), dir.path().join("unpacked"));
    archive::pack(&managed.dir("a"), Millis(7000), fs::File::create(&file).unwrap()).unwrap();
    fs::create_dir(&unpacked).unwrap();
    for words in [&["xf", "../a.tar"][..], &["cf", "../a.tar", "."]] {
        let tar =
            std::process::Command::new("tar").args(words).current_dir(&unpacked).output().unwrap();
        assert!(tar.status.success() && tar.stderr.is_empty(), "{tar:?}");
    }
    assert_eq!(managed.import("b", fs::File::open(file).unwrap()).unwrap(), None);
    assert_eq!(fs::read(managed.dir("b").join("d/file")).unwrap(), b"data");
}

/// A writer that collects an archive. It truncates each `log*` file to one byte as soon as that file's header is
/// written.
struct Truncating(PathBuf, Vec<u8>);

impl Write for Truncating {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.starts_with(b"log") {
            let name = bytes.split(|byte| *byte == 0).next().unwrap();
            fs::write(self.0.join(str::from_utf8(name).unwrap()), "x")?;
        }
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn an_archive_names_the_files_that_shrank_and_is_still_restored() {
    let cases = [
        (0, None),
        (1, Some("1 file shrank while it was read, and is padded with zeros: \"log-ü0\"")),
        (99, Some("99 files shrank while they were read")),
    ];
    for (count, expected) in cases {
        let (dir, managed) = node();
        for number in 0..count {
            fs::write(managed.dir("a").join(format!("log-ü{number}")), "xyz").unwrap();
        }
        let mut writer = Truncating(managed.dir("a"), Vec::new());
        archive::pack(&managed.dir("a"), Millis(7000), &mut writer).unwrap();
        let (archive, mut trailer) = (writer.1, Trailer::default());
        archive.chunks(700).for_each(|piece| trailer.push(piece));
        let warning = trailer.warning();
        assert_eq!(warning.is_some(), expected.is_some());
        assert!(warning.unwrap_or_default().starts_with(expected.unwrap_or_default()));
        assert_eq!(managed.import("b", &*archive).unwrap(), Some(Millis(7000)));
        if count > 0 {
            assert_eq!(fs::read(managed.dir("b").join("log-ü0")).unwrap(), b"x\0\0");
        }
        fs::write(dir.path().join("a.tar"), archive).unwrap();
        let mut tar = std::process::Command::new("tar");
        let tar = tar.args(["tf", "a.tar"]).current_dir(&dir).output().unwrap();
        assert!(tar.status.success() && tar.stderr.is_empty(), "{tar:?}");
    }
}

#[test]
fn the_estimate_counts_holes_as_the_archive_does() {
    let ((_dir, managed), mut archive) = (node(), Vec::new());
    let sparse = File::create(managed.dir("a").join("sparse")).unwrap();
    sparse.set_len(1 << 20).unwrap();
    archive::pack(&managed.dir("a"), Millis(7000), &mut archive).unwrap();
    let estimate = archive::estimate(&managed.dir("a")).unwrap();
    assert!(estimate.abs_diff(archive.len() as u64) < 4096, "{estimate}");
}

#[test]
fn no_archive_reaches_out_of_its_volume() {
    let cases: [&[_]; 7] = [
        &[(Regular, "../../secret", "")],
        &[(Regular, "/secret", "")],
        &[(Symlink, "l", "../.."), (Regular, "l/secret", "")],
        &[(Symlink, "l", "../../secret"), (Regular, "l", "")],
        &[(Symlink, "l", "../.."), (Directory, "l/", "")],
        &[(Link, "l", "../../secret")],
        &[(Symlink, "l", "../.."), (Link, "h", "l/secret")],
    ];
    for entries in cases {
        let ((dir, managed), mut archive) = (node(), tar::Builder::new(Vec::new()));
        for (kind, path, target) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_metadata(&dir.path().metadata().unwrap());
            header.set_entry_type(*kind);
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_link_name_literal(target).unwrap();
            header.set_cksum();
            archive.append(&header, io::empty()).unwrap();
        }
        let error = managed.import("b", &*archive.into_inner().unwrap()).unwrap_err();
        assert!(error.to_string().contains("leads out"), "{entries:?}: {error}");
        assert_eq!(fs::read(dir.path().join("secret")).unwrap(), b"hidden");
    }
}

#[test]
fn an_archive_with_damaged_entries_changes_nothing_outside_its_volume() {
    let cases = Cases { count: 150, deep_percent: 70 };
    assert_confined(cases, |bytes, to| archive::unpack(bytes, to).map(drop));
}

#[test]
fn entries_after_the_checksum_are_rejected() {
    let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut bytes = Vec::new();
    archive::pack(from.path(), Millis(7000), &mut bytes).unwrap();
    // Replace the two zero blocks at the end, as `tar --append` does.
    bytes.truncate(bytes.len() - 1024);
    let (mut appended, mut header) = (tar::Builder::new(bytes), tar::Header::new_gnu());
    header.set_metadata(&fs::metadata(from.path()).unwrap());
    appended.append_data(&mut header, "added", std::io::empty()).unwrap();
    let error = archive::unpack(&*appended.into_inner().unwrap(), to.path()).unwrap_err();
    assert!(error.to_string().contains("after its checksum"), "{error}");
    assert!(!to.path().join("added").exists());
}

#[test]
fn a_damaged_backup_is_rejected_or_restores_the_original_volume() {
    let (dir, mut valid) = (tempfile::tempdir().unwrap(), Vec::new());
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    // One entry per directory, so that their order does not depend on the file system.
    fs::create_dir_all(from.join("d")).unwrap();
    fs::write(from.join("d/file"), "data".repeat(200)).unwrap();
    archive::pack(&from, Millis(7000), &mut valid).unwrap();
    let cases = Cases { count: 300, deep_percent: 40 };
    cases.blocks(&valid, 512, |damaged| {
        fs::create_dir(&to).unwrap();
        let (outcome, found) = (archive::unpack(damaged, &to), describe(&to, None));
        fs::remove_dir_all(&to).unwrap();
        // Without its two root entries, a backup is an ordinary tar archive, which has no time and no checksum.
        if let Ok(Some(time)) = outcome {
            assert_eq!((time, &found), (Millis(7000), &describe(&from, None)));
        }
        found.len() > 1
    });
}

#[test]
fn sharing_and_removing_follow_no_link() {
    let (dir, managed) = node();
    let mode = |path: PathBuf| path.metadata().unwrap().mode() & 0o060;
    crate::volumes::tree::share(&managed.dir("a"), rustix::process::getegid().as_raw()).unwrap();
    assert_eq!(mode(managed.dir("a").join("d/file")), 0o060);
    managed.remove("a", &MountNamespace::own()).unwrap();
    assert!(managed.existing("a").is_err());
    assert_eq!(mode(dir.path().join("secret")), 0);
}
