//! Buckets with high latency, that refuse deletions, or that keep interrupted uploads.

use std::cell::Cell;
use std::io::ErrorKind;
use std::rc::Rc;

use super::*;
use crate::lock::{LockFile, Mode};
use crate::storage::{Id, batches};

fn an_hour_ago() -> Time {
    Time::new(Time::now().0.as_second() - 3600, 0)
}

fn add_stale_lock(fixture: &Fixture, exclusive: bool) {
    let lock = LockFile { time: an_hour_ago(), exclusive, hostname: "gone".into() };
    fixture.open().save(Kind::Lock, &lock).unwrap();
}

/// A client whose deletions are refused, and the number of its requests for lock files.
fn append_only(fixture: &Fixture) -> (Fixture, Rc<Cell<usize>>) {
    let requests = Rc::new(Cell::new(0_usize));
    let counter = Rc::clone(&requests);
    let client = fixture.with(move |access| {
        if let Access::Get(Name::File(Kind::Lock, _), _) | Access::Remove(_) = access {
            counter.set(counter.get() + 1);
        }
        if matches!(access, Access::Remove(_)) {
            Err(ErrorKind::ReadOnlyFilesystem.into())
        } else {
            Ok(())
        }
    });
    (client, requests)
}

#[test]
fn a_batch_is_limited_in_reads_and_in_bytes() {
    let cases: [(&str, &[u64], &[usize]); 4] = [
        ("nothing", &[], &[]),
        ("small files", &[1; 33], &[16, 16, 1]),
        ("large files", &[6 << 20; 5], &[2, 2, 1]),
        ("one above the limit", &[1, u64::MAX, 1], &[1, 1, 1]),
    ];
    for (name, sizes, expected) in cases {
        let whole = |size: &u64| Fetch::whole(Kind::Pack, Id::of(b""), *size);
        let fetches: Vec<_> = sizes.iter().map(whole).collect();
        let counts: Vec<_> = batches(&fetches).map(<[Fetch]>::len).collect();
        assert_eq!(counts, expected, "{name}");
    }
}

#[test]
fn a_restore_with_a_cold_cache_reads_in_batches() {
    let fixture = Fixture::new();
    let mut snapshots = Vec::new();
    for seed in 0..20 {
        fixture.write(&format!("file-{seed}"), &noise(seed, 1000));
        snapshots.push(fixture.back_up().unwrap());
    }
    fixture.sh("rm -r cache");
    fixture.batches.borrow_mut().clear();
    for kinds in [&[Kind::Snapshot, Kind::Index, Kind::Pack][..], &[Kind::Pack][..]] {
        fixture.ask::<Vec<Snapshot>>(Operation::List).unwrap();
        fixture.assert_current(&snapshots[19]);
        let expected = kinds.iter().flat_map(|kind| [(*kind, 16_usize), (*kind, 4)]);
        assert_eq!(fixture.batches.take(), expected.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn locks_that_cannot_be_removed_neither_stop_backups_nor_add_requests() {
    let fixture = Fixture::new();
    fixture.write("file", b"content");
    for _ in 0..40 {
        add_stale_lock(&fixture, false);
    }
    let (client, requests) = append_only(&fixture);
    let first = client.back_up().unwrap();
    // It must not leave an exclusive lock.
    assert_fails(client.prune(), "abandoned lock");
    for _ in 0..3 {
        requests.set(0);
        client.back_up().unwrap();
        // It reads the last backup's lock, and tries to remove the oldest one and its own.
        assert_eq!(requests.get(), 3);
    }
    let forget = Operation::Forget(vec![first.id.parse().unwrap()]);
    let refused = client.ask::<()>(forget).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ReadOnlyFilesystem);
    client.assert_current(&first);
    add_stale_lock(&fixture, true);
    assert_fails(client.back_up(), "restic unlock");
}

#[test]
fn a_shared_lock_is_refreshed_without_deletions() {
    let (client, _) = append_only(&Fixture::new());
    let repository = client.open();
    repository.lock(Mode::Shared).unwrap();
    let mut held = repository.held.get().unwrap();
    held.time = an_hour_ago();
    repository.held.set(Some(held));
    repository.refresh_lock().unwrap();
    assert_eq!(client.files(Kind::Lock).len(), 2);
}

#[test]
fn an_empty_lock_is_ignored_and_a_damaged_one_is_not() {
    let fixture = Fixture::new();
    add_stale_lock(&fixture, true);
    fixture.sh("truncate -s 0 repository/locks/*");
    fixture.back_up().unwrap();
    fixture.prune().unwrap();
    fixture.sh("truncate -s 50 repository/locks/*");
    assert_fails(fixture.back_up(), "delete that file");
}
