//! What is backed up comes back, through Skiff and through restic, and only changes are uploaded.

use std::io::BufRead as _;
use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;

use rustix::fs::XattrFlags;

use super::*;

/// An ACL that lets user 1000 read.
const ACL: &[u8] = b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x04\0\xe8\x03\0\0\x04\0\x05\0\xff\xff\xff\xff\x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

fn attribute(path: PathBuf, name: &[u8]) -> Option<Vec<u8>> {
    let mut value = [0_u8; 100];
    let length = rustix::fs::getxattr(path, name, &mut value[..]).ok()?;
    Some(value[..length].to_vec())
}

#[test]
fn skiff_and_restic_restore_content_and_metadata() {
    let fixture = Fixture::new();
    fixture.write("several packs", &noise(1, (17 << 20) + 5));
    fixture.sh(
        r#"cd volume; mkdir -p a/b empty; seq 99999 > a/text; : > a/none; ln a/text a/b/link; mkfifo pipe
        echo '{"nodes":[]}' > like-a-tree; head -c 1M /dev/zero > zeros; ln -s ../../outside symlink
        echo 1 > $'quote" back\\slash\ttab \xff\xfe'; echo 2 > $'line\nfeed é'
        echo start > sparse; truncate -s 9M sparse; echo middle >> sparse; truncate -s 21000000 sparse
        if [ $UID = 0 ]; then chown -h 70:71 . a/text symlink pipe; fi
        chmod 6750 a/text; chmod 1777 empty; chmod 2750 .
        touch -d '1965-01-02 03:04:05.25' a/none; touch -h -d '2001-02-03 04:05:06.123456789' symlink a ."#,
    );
    let attributes = [
        ("a/text", "user.binary", &b"\0\xff\n"[..]),
        (".", "user.root", b"1"),
        ("a", "system.posix_acl_default", ACL),
    ];
    for (path, name, value) in attributes {
        rustix::fs::setxattr(fixture.path("volume").join(path), name, value, XattrFlags::empty())
            .unwrap();
    }
    let snapshot = fixture.back_up_with(|_| ()).unwrap();
    assert_eq!(
        (snapshot.files, snapshot.paused_millis, &*snapshot.labels["claim"]),
        (9, Some(7), "a=b")
    );
    fixture.restore(&snapshot).unwrap();
    assert_eq!(fixture.ask::<Vec<Snapshot>>(Operation::List).unwrap(), [snapshot]);
    fixture.assert_restic_accepts();
    fixture.sh("restic restore latest --tag claim=a=b --target by-restic");
    let list = |dir| {
        fixture.sh(&format!(r"cd {dir}; (find . -printf '%p %M %U:%G %T@ %n %l\n'; find . -type f -exec md5sum {{}} +) | sort"))
    };
    for dir in ["restored", "by-restic/volumes/shop/data"] {
        assert_eq!(list(dir), list("volume"), "{dir}");
        for (path, name, value) in attributes {
            assert_eq!(
                attribute(fixture.path(dir).join(path), name.as_bytes()).as_deref(),
                Some(value),
                "{dir} {name}"
            );
        }
    }
    assert_eq!(attribute(fixture.path("restored/a/none"), b"system.posix_acl_access"), None);
    let allocated = |name| fs::metadata(fixture.path(name)).unwrap().blocks() * 512;
    assert!(allocated("restored/sparse") <= 16 << 10 && allocated("restored/zeros") >= 1 << 20);
}

#[test]
fn raw_link_targets_attribute_names_and_the_deepest_directories_are_kept() {
    let fixture = Fixture::new();
    fixture.sh(r"cd volume; ln -s $'\xff//x' link; mkdir -p $(printf 'd/%.0s' $(seq 200))");
    rustix::fs::setxattr(fixture.path("volume"), &b"user.\xff"[..], b"", XattrFlags::empty())
        .unwrap();
    fixture.assert_current(&fixture.back_up().unwrap());
    assert_eq!(attribute(fixture.path("restored"), b"user.\xff"), Some(Vec::new()));
    fixture.assert_intact();
    fixture.sh("mkdir -p volume/$(printf 'd/%.0s' $(seq 201))");
    assert_fails(fixture.back_up(), "nested deeper");
}

#[test]
fn scattered_pages_and_inserted_bytes_upload_little() {
    let (fixture, size) = (Fixture::new(), 1000 * 8192);
    let (mut table, mut dump) = (noise(1, size), noise(2, size + 1));
    fixture.write("table", &table);
    fixture.write("dump", &dump);
    fixture.back_up().unwrap();
    table.iter_mut().step_by(100 * 8192).for_each(|byte| *byte ^= 1);
    fixture.write("table", &table);
    assert!(fixture.back_up().unwrap().added_bytes < size as u64 / 20);
    dump.splice(1000..1000, noise(3, size / 100));
    fixture.write("dump", &dump);
    let last = fixture.back_up().unwrap();
    assert!(last.added_bytes < size as u64 / 20, "{last:?}");
    assert!(last.finished > last.time);
    fixture.assert_current(&last);
}

#[test]
fn the_second_pass_finds_every_change_even_through_a_dirty_mapping() {
    let fixture = Fixture::new();
    for (seed, name) in (0..).zip(["mapped", "same", "backdated", "renamed", "removed", "shrunk"]) {
        fixture.write(name, &noise(seed, 1 << 17));
    }
    let script = "import mmap, os, time\nm = mmap.mmap(os.open('mapped', os.O_RDWR), 0)\n\
        m[0] = 1\nwhile time.time() < os.stat('mapped').st_ctime + 3.1: time.sleep(0.1)\nprint()\nos.read(0, 1)\nm[0] = 2";
    let mut command = Command::new("python3");
    command.args(["-uc", script]).current_dir(fixture.path("volume"));
    let mut writer = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(writer.stdout.take().unwrap()).skip_until(b'\n').unwrap();
    let snapshot = fixture.back_up_with(|dir| {
        let changes = "touch -r backdated new; echo x 1<> backdated; touch -r new backdated; mv renamed other; rm removed; truncate -s 5 shrunk";
        assert!(Command::new("sh").args(["-ec", changes]).current_dir(dir).status().unwrap().success());
        // Waiting closes its input, upon which it writes.
        assert!(writer.wait().unwrap().success());
    });
    writer.wait().unwrap();
    fixture.assert_current(&snapshot.unwrap());
}

#[test]
fn a_pause_that_is_too_short_stores_no_snapshot() {
    let fixture = Fixture::new();
    let dir = fixture.path("volume");
    let result = fixture.run(Operation::BackUp(described(PATH)), &[], |from, _| {
        Reader::start(&dir, &dir, None, from)?.capture(Instant::now()).map(drop)
    });
    assert_fails(result, "timed out");
    assert!(fixture.files(Kind::Snapshot).is_empty() && fixture.files(Kind::Lock).is_empty());
}

#[test]
fn skiff_and_restic_prune_a_shared_repository_without_harming_each_other() {
    for creator in ["restic init --repository-version 2", "true"] {
        let fixture = Fixture::empty();
        fixture.sh(creator);
        let fixture = fixture.unlocked();
        fixture.sh(r"mkdir -p theirs/empty; seq 999999 > theirs/$'a\n\a\xff\xe2\x80\x8b'; ln -s x theirs/link; restic backup theirs");
        let mut snapshots = Vec::new();
        for seed in 0..20 {
            fixture.write(&(seed % 10).to_string(), &noise(seed, 5000));
            snapshots.push(fixture.back_up().unwrap());
        }
        assert_eq!(fixture.ask::<Vec<Snapshot>>(Operation::List).unwrap(), snapshots);
        snapshots[..15].iter().for_each(|snapshot| fixture.forget(snapshot));
        assert!(fixture.prune().unwrap().removed_bytes > 6 * 5000);
        assert!(fixture.files(Kind::Pack).len() <= 4 && fixture.files(Kind::Index).len() <= 2);
        fixture.assert_restic_accepts();
        fixture.sh("restic forget --keep-last 1 --prune --max-unused 0");
        assert_eq!((fixture.verify().snapshots, fixture.verify().problems), (2, Vec::new()));
        fixture.assert_current(&snapshots[19]);
    }
}

#[test]
fn a_file_is_stored_from_memory() {
    let fixture = Fixture::new();
    for content in [Vec::new(), noise(1, 300_000)] {
        let stored = fixture.run(
            Operation::StoreFile(described("/objects"), "all".into()),
            &content,
            |_, _| Ok(()),
        );
        let id = serde_json::from_slice::<Snapshot>(&stored.unwrap()).unwrap().id;
        let read = |name: &str| {
            fixture.run(Operation::ReadFile(id.parse().unwrap(), name.into()), &[], |_, _| Ok(()))
        };
        assert_eq!(read("all").unwrap(), content);
        assert_fails(read("other"), "does not contain other");
        fixture.write("expected", &content);
        fixture.sh(&format!("restic dump {id} /objects/all > dumped; cmp dumped volume/expected"));
    }
}

#[test]
fn a_large_directory_has_a_pack_of_its_own() {
    let fixture = Fixture::new();
    for number in 0..1100 {
        std::os::unix::fs::symlink(
            format!("{number:04000}"),
            fixture.path(&format!("volume/{number}")),
        )
        .unwrap();
    }
    fixture.write("file", b"content");
    fixture.assert_current(&fixture.back_up().unwrap());
    assert_eq!(fixture.files(Kind::Pack).len(), 3);
    fixture.assert_restic_accepts();
}
