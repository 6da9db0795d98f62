use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use skiff_api::Object;

use super::*;

fn open(dir: &Path, bytes: u64) -> Journal {
    Journal::open(
        dir,
        StorageKey::simulated(1),
        JournalLimits { bytes, ..JournalLimits::default() },
    )
}

/// Records and flushes one change of a kilobyte for each revision.
fn write(journal: &Journal, revisions: RangeInclusive<u64>) {
    let value = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "d"}, "data": {"k": "hunter2 ".repeat(128)}});
    let object = Object::from_value(value).ok();
    for revision in revisions.map(Revision) {
        journal.record(
            Millis(1),
            None,
            &[Change { revision, was: object.clone(), now: object.clone() }],
        );
        journal.flush();
    }
}

/// The oldest revision that can be rebuilt. Checks that every later change is visited once, in order.
fn reach(journal: &Journal, newest: u64) -> u64 {
    let mut expected = newest;
    let horizon = journal.scan(Revision(newest), &mut |entry| {
        assert_eq!(entry.revision.0, expected);
        expected -= 1;
        ControlFlow::Continue(())
    });
    assert_eq!(horizon.unwrap().revision.0, expected);
    expected
}

fn files(dir: &Path) -> Vec<PathBuf> {
    Segments::new(dir.join("journal"), JournalLimits::default()).paths()
}

#[test]
fn a_replay_repairs_a_torn_tail_and_a_gap_ends_the_past() {
    let dir = tempfile::tempdir().unwrap();
    write(&open(dir.path(), 1 << 20), 1..=10);
    let bytes = fs::read(&files(dir.path())[0]).unwrap();
    assert!(!String::from_utf8_lossy(&bytes).contains("hunter2"));
    fs::write(&files(dir.path())[0], &bytes[..bytes.len() - 2000]).unwrap();
    let journal = open(dir.path(), 1 << 20);
    write(&journal, 4..=12);
    assert_eq!((reach(&journal, 12), reach(&journal, 7)), (0, 0));
    assert_eq!(reach(&journal, 20), 20, "after a snapshot");
    write(&journal, 21..=22);
    assert_eq!(reach(&journal, 22), 20);
}

#[test]
fn damage_anywhere_only_shortens_the_past() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 1 << 20);
    write(&journal, 1..=3);
    let path = files(dir.path()).remove(0);
    let intact = fs::read(&path).unwrap();
    for at in (0..40).chain((40..intact.len()).step_by(37)) {
        let mut bytes = intact.clone();
        bytes[at] ^= 0x40;
        fs::write(&path, bytes).unwrap();
        assert!(reach(&journal, 3) > 0, "byte {at}");
    }
    fs::remove_dir_all(dir.path().join("journal")).unwrap();
    write(&journal, 4..=5);
    assert_eq!(reach(&open(dir.path(), 1 << 20), 5), 3);
}

#[test]
fn changes_wait_in_memory_while_they_cannot_be_written() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("journal"), "not a directory").unwrap();
    let journal = open(dir.path(), 1 << 20);
    write(&journal, 1..=3);
    assert_eq!(reach(&journal, 3), 0);
    fs::remove_file(dir.path().join("journal")).unwrap();
    journal.flush();
    assert_eq!(reach(&open(dir.path(), 1 << 20), 3), 0);
}

#[test]
fn size_and_age_are_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 100_000);
    write(&journal, 1..=500);
    let size: u64 = files(dir.path()).iter().map(|path| fs::metadata(path).unwrap().len()).sum();
    assert!((60_000..102_000).contains(&size), "{size}");
    let before = reach(&journal, 500);
    fs::File::open(&files(dir.path())[1]).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    journal.flush();
    assert!((before + 15..490).contains(&reach(&journal, 500)));
    assert!(!open(dir.path(), 0).is_enabled() && files(dir.path()).is_empty());
}

#[tokio::test]
async fn an_erased_version_leaves_the_files_and_nothing_else_does() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 40_000);
    write(&journal, 1..=10);
    let versions =
        r#"[{"kind": "ConfigMap", "namespace": "d", "name": "c", "from": 3, "until": 10}]"#;
    let list = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"versions": versions},
        "metadata": {"name": "skiff-journal-erasures", "namespace": "kube-system"}});
    let state = State::restore(Revision(10), Object::from_value(list).ok());
    let holders = || {
        let frames = files(dir.path())
            .into_iter()
            .flat_map(|path| segments::read(&path, &StorageKey::simulated(1)))
            .filter(|frame| String::from_utf8_lossy(&frame.entries).contains("hunter2"));
        frames.map(|frame| frame.end.revision.0).collect::<Vec<_>>()
    };
    let age = || fs::metadata(&files(dir.path())[0]).unwrap().modified().unwrap();
    let before = age();
    let temporary = dir.path().join("journal/rewritten");
    fs::create_dir(&temporary).unwrap();
    assert!(journal.erase(&state).await.is_err());
    assert_eq!(reach(&journal, 10), 0, "after a failure");
    fs::remove_dir(&temporary).unwrap();
    fs::write(&temporary, "left by a crash").unwrap();
    journal.erase(&state).await.unwrap();
    write(&journal, 11..=11);
    let journal = open(dir.path(), 40_000);
    write(&journal, 1..=12);
    assert_eq!(holders(), [1, 2, 3, 11, 12]);
    assert_eq!(reach(&journal, 12), 0);
    assert!(age() == before && !temporary.exists());
}
