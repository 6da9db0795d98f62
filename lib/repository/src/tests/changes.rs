//! A backup and a restore cost what has changed, and miss no change. With `TMPDIR` on XFS or btrfs, they use reflinks.

use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use super::*;

const LARGE: usize = 6 << 20;

fn overwrite(path: &Path, byte: u8) {
    let file = fs::File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(&[byte; 10], 100_000).unwrap();
    file.set_modified(modified).unwrap();
}

/// Waits until a backup remembers the files that exist.
#[expect(clippy::disallowed_methods, reason = "the kernel's clock sets a ctime")]
fn let_files_age(fixture: &Fixture) {
    let written = fs::metadata(fixture.path("volume")).unwrap().ctime();
    while Time::now().0.as_second() <= written + 3 {
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn was_read(fixture: &Fixture, name: &str, work: impl FnOnce()) -> bool {
    use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
    let watch = inotify::init(CreateFlags::NONBLOCK).unwrap();
    inotify::add_watch(&watch, fixture.path("volume").join(name), WatchFlags::ACCESS).unwrap();
    work();
    rustix::io::read(&watch, &mut [0_u8; 4096]).is_ok()
}

#[test]
fn a_later_backup_reads_only_what_has_changed_or_what_its_repository_lacks() {
    let fixture = Fixture::new();
    for (seed, name) in (0..).zip(["same", "backdated"]) {
        fixture.write(name, &noise(seed, LARGE));
    }
    let_files_age(&fixture);
    let mut memory = None;
    fixture.back_up_around(&mut memory, |_| (), |_| ()).unwrap();
    overwrite(&fixture.path("volume/backdated"), 1);
    let mut later = None;
    let back_up = || later = fixture.back_up_around(&mut memory, |_| (), |_| ()).ok();
    let is_tracked = fixture.sh("stat -f -c %T volume").trim() != "tmpfs";
    assert!(!was_read(&fixture, "same", back_up) || !is_tracked);
    fixture.assert_current(&later.unwrap());

    fixture.sh("mv volume kept; rm -r repository; mkdir volume; echo other > volume/file");
    let fixture = Fixture { key: None, ..fixture }.unlocked();
    fixture.back_up().unwrap();
    fixture.sh("rm -r volume; mv kept volume");
    fixture.assert_current(&fixture.back_up_around(&mut memory, |_| (), |_| ()).unwrap());
}

#[test]
fn a_large_file_is_saved_as_it_was_during_the_pause() {
    let fixture = Fixture::new();
    fixture.write("paged", &noise(1, LARGE));
    fixture.write("stream", &noise(2, LARGE + 1));
    fixture.sh("cd volume; cp paged sparse; truncate -s 30M sparse; echo small > z");
    let write = |byte| {
        move |dir: &Path| ["paged", "stream", "sparse"].map(|name| overwrite(&dir.join(name), byte))
    };
    let between = |dir: &Path| {
        write(1)(dir);
        assert!(
            Command::new("cp")
                .arg("-a")
                .arg(dir)
                .arg(dir.with_file_name("paused"))
                .status()
                .unwrap()
                .success()
        );
    };
    let snapshot = fixture.back_up_around(&mut None, between, |dir| _ = write(2)(dir)).unwrap();
    fixture.restore(&snapshot).unwrap();
    fixture.sh("diff -r paused restored");
    fixture.assert_restic_accepts();
}

#[test]
fn a_restore_takes_unchanged_chunks_from_the_data_that_it_replaces() {
    let fixture = Fixture::new();
    let names = ["edited", "grown", "shrunk", "removed", "fifo", "link", "linked"];
    for (seed, name) in (0..).zip(names) {
        fixture.write(name, &noise(seed, LARGE + usize::from(name == "grown")));
    }
    fixture.sh("cd volume; mkdir d; mv edited d/; ln linked twice; cd ..; cp -a volume before");
    let snapshot = fixture.back_up().unwrap();
    overwrite(&fixture.path("volume/d/edited"), 1);
    fixture.sh("cd volume; seq 999999 >> grown; truncate -s 2M shrunk; rm removed fifo link; mkfifo fifo; ln -s ../before/link link");
    for seed in ["volume", "absent"] {
        fixture.restore_beside(&snapshot, Some(seed)).unwrap();
        fixture.sh("diff -r before restored");
    }
    let packs_read = |seed| {
        fixture.batches.borrow_mut().clear();
        fixture.restore_beside(&snapshot, seed).unwrap();
        let batches = fixture.batches.borrow();
        batches
            .iter()
            .filter(|(kind, _)| *kind == Kind::Pack)
            .map(|(_, reads)| reads)
            .sum::<usize>()
    };
    assert!(2 * packs_read(Some("before")) < packs_read(None));
}
