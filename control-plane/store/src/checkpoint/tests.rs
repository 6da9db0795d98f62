//! Tests of checkpoints on a real disk: written data reads back, and damaged checkpoints are quarantined.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use raft::eraftpb::ConfState;

use super::*;
use crate::seal::StorageKey;

fn sled(dir: &Path) -> SledCheckpoints {
    SledCheckpoints::new(dir, StorageKey::simulated(1))
}

fn mark(index: u64) -> Mark {
    let (voters, learners) = (vec![1, 4], vec![7]);
    let conf_state = ConfState { voters, learners, ..ConfState::default() };
    Mark { index, term: 3, conf_state, revision: index * 2 }
}

fn records(count: u64, len: usize) -> Vec<Record> {
    let body = |n: u64| {
        let byte = u8::try_from(n % 251).unwrap();
        Bytes::from(vec![byte; len + usize::from(byte) % 7])
    };
    (0..count).map(|n| Record { revision: n + 1, body: body(n) }).collect()
}

fn write(checkpoints: &mut SledCheckpoints, index: u64, records: &[Record]) {
    let bytes = records.iter().map(|record| record.body.len() as u64).sum();
    checkpoints.write(&mark(index), bytes, &mut records.iter().cloned()).unwrap();
}

#[test]
fn checkpoints_round_trip() {
    let cases = [
        ("no object at all", records(0, 0)),
        ("empty bodies", records(3, 0)),
        ("many small objects", records(2000, 300)),
        ("bodies of exactly a chunk and around", records(14, 3980)),
        ("bodies far larger than sled bears in one value", records(3, 700_000)),
    ];
    for (name, records) in cases {
        let dir = tempfile::tempdir().unwrap();
        write(&mut sled(dir.path()), 9, &records);
        let found = sled(dir.path()).load().unwrap();
        assert!(found == Some(Checkpoint { mark: mark(9), records }), "{name}");
    }
}

#[test]
fn there_is_nothing_to_load_at_first() {
    let dir = tempfile::tempdir().unwrap();
    let mut checkpoints = sled(&dir.path().join("not yet there"));
    assert_eq!(checkpoints.load().unwrap(), None);
}

#[test]
fn the_newest_two_generations_stay() {
    let dir = tempfile::tempdir().unwrap();
    let mut checkpoints = sled(dir.path());
    for index in 1..=4 {
        write(&mut checkpoints, index, &records(index, 10));
    }
    let mut names: Vec<_> =
        fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["sealed-00000003", "sealed-00000004"]);
    assert_eq!(checkpoints.load().unwrap().unwrap().mark.index, 4);
}

#[test]
fn a_damaged_checkpoint_is_set_aside_and_the_one_before_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let mut checkpoints = sled(dir.path());
    write(&mut checkpoints, 1, &records(50, 900));
    write(&mut checkpoints, 2, &records(50, 900));
    let database = dir.path().join("sealed-00000002/db");
    let mut bytes = fs::read(&database).unwrap();
    for byte in bytes.iter_mut().skip(2000).step_by(97) {
        *byte ^= 0x55;
    }
    fs::write(&database, bytes).unwrap();

    let found = sled(dir.path()).load().unwrap().unwrap();
    assert_eq!(found.mark, mark(1));
    assert!(dir.path().join("sealed-00000002.damaged").exists(), "kept for whoever wants to look");
}

#[test]
fn a_checkpoint_that_cannot_be_opened_now_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    write(&mut sled(dir.path()), 1, &records(5, 10));
    let locked = fs::File::open(dir.path().join("sealed-00000001/db")).unwrap();
    rustix::fs::flock(&locked, rustix::fs::FlockOperation::LockExclusive).unwrap();
    assert!(sled(dir.path()).load().is_err());
    drop(locked);
    assert_eq!(sled(dir.path()).load().unwrap().unwrap().mark, mark(1));
}

#[test]
fn an_unfinished_generation_does_not_count() {
    let dir = tempfile::tempdir().unwrap();
    let mut checkpoints = sled(dir.path());
    write(&mut checkpoints, 1, &records(5, 10));
    fs::create_dir(dir.path().join("sealed-00000002.new")).unwrap();
    assert_eq!(checkpoints.load().unwrap().unwrap().mark.index, 1);
    write(&mut checkpoints, 2, &records(5, 10));
    assert_eq!(checkpoints.load().unwrap().unwrap().mark.index, 2);
}

#[test]
fn legacy_checkpoints_are_read_and_replaced() {
    let dir = tempfile::tempdir().unwrap();
    write(&mut sled(dir.path()), 1, &records(9, 700));
    write(&mut sled(dir.path()), 2, &records(9, 700));
    sled_store::unseal(dir.path(), &StorageKey::simulated(1));
    // Simulate a damaged checkpoint that an earlier start quarantined.
    fs::create_dir(dir.path().join("gen-00000000.damaged")).unwrap();

    let mut checkpoints = sled(dir.path());
    assert!(checkpoints.holds_plain().unwrap());
    let found = checkpoints.load().unwrap().unwrap();
    assert!(found.mark == mark(2) && found.records == records(9, 700));
    write(&mut checkpoints, 3, &records(2, 10));
    assert!(checkpoints.holds_plain().unwrap(), "one of them is still needed");
    write(&mut checkpoints, 3, &records(2, 10));
    assert!(!checkpoints.holds_plain().unwrap());
    assert_eq!(checkpoints.load().unwrap().unwrap().mark, mark(3));
}

#[test]
fn another_key_is_an_error_and_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    write(&mut sled(dir.path()), 1, &records(5, 10));
    let other = StorageKey::simulated(2);
    let err = SledCheckpoints::new(dir.path(), other).load().unwrap_err();
    assert!(matches!(err, CheckpointError::Key(_)), "{err:?}");
    assert_eq!(sled(dir.path()).load().unwrap().unwrap().mark, mark(1));
}

#[test]
fn reordered_chunks_are_detected_as_damage() {
    let dir = tempfile::tempdir().unwrap();
    write(&mut sled(dir.path()), 1, &records(50, 900));
    let database = ::sled::open(dir.path().join("sealed-00000001")).unwrap();
    let [first, second] = [0_u64, 1].map(|place| database.get(place.to_be_bytes()).unwrap());
    for (place, chunk) in [(0_u64, second), (1, first)] {
        database.insert(place.to_be_bytes(), chunk.unwrap()).unwrap();
    }
    drop(database);
    assert_eq!(sled(dir.path()).load().unwrap(), None);
}
