//! End-to-end tests of the store: acknowledged writes survive any crash, a full disk is tolerated, checkpoints and the
//! log give the same state, and three members agree.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use proptest::prelude::*;
use serde_json::json;
use skiff_api::{Key, Kind, Object};
use skiff_engine::Expect;

use super::*;
use crate::checkpoint::MemoryCheckpoints;
use crate::disk::MemoryDisk;
use crate::raft::StateUpdate;

fn config_map(name: &str, len: usize) -> Object {
    let value = json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default"}, "data": {"k": "x".repeat(len)}});
    Object::from_value(value).unwrap()
}

fn key(name: &str) -> Key {
    Key::new(Kind::by_name("ConfigMap").unwrap(), "default", name)
}

fn create(name: &str, len: usize) -> Vec<Write> {
    vec![Write::create(config_map(name, len))]
}

fn ignore() -> OnApplied {
    Box::new(|_, _| ())
}

/// A simulated disk and checkpoint store, on which a store can be reopened repeatedly.
#[derive(Clone)]
struct World {
    disk: MemoryDisk,
    checkpoints: MemoryCheckpoints,
}

impl World {
    fn new(seed: u64) -> Self {
        Self { disk: MemoryDisk::new(seed), checkpoints: MemoryCheckpoints::default() }
    }

    fn config(&self) -> StoreConfig {
        StoreConfig {
            disk: Arc::new(self.disk.clone()),
            checkpoints: Box::new(self.checkpoints.clone()),
            // A fatal disk error must stop only the store, not the test process.
            on_fatal: Arc::new(|_| ()),
            ..StoreConfig::new(Path::new("/store"), 1, StorageKey::simulated(1))
        }
    }

    fn open(&self) -> Result<Store, OpenError> {
        Store::open(self.config(), ignore())
    }
}

fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = { runtime }.worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(60), work).await.unwrap() })
}

#[test]
fn a_restart_finds_everything_on_a_real_disk() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let store =
            Store::open(StoreConfig::new(dir.path(), 7, StorageKey::simulated(1)), ignore())
                .unwrap();
        assert!(store.is_leader());
        let outcomes = store.propose(create("a", 10)).await.unwrap();
        let [Outcome::Done(object)] = &outcomes[..] else { panic!("{outcomes:?}") };
        let conflict = store.propose(create("a", 10)).await.unwrap();
        assert!(matches!(conflict[..], [Outcome::Conflict { found: Some(_) }]));
        let again =
            Store::open(StoreConfig::new(dir.path(), 7, StorageKey::simulated(1)), ignore());
        assert!(matches!(again.err(), Some(OpenError::InUse { .. })));
        store.shutdown().await;
        assert_eq!(store.propose(create("b", 1)).await, Err(ProposeError::Stopped));

        let store =
            Store::open(StoreConfig::new(dir.path(), 7, StorageKey::simulated(1)), ignore())
                .unwrap();
        let state = store.read().await.unwrap();
        assert_eq!(state.get(&key("a")).unwrap().revision(), object.revision());
        assert_eq!(state.revision(), object.revision());
        store.shutdown().await;
    });
}

#[test]
fn watchers_are_notified_before_proposers_and_after_the_state_changed() {
    run(async {
        let seen = Arc::new(AtomicUsize::new(0));
        let told = seen.clone();
        let on_applied: OnApplied = Box::new(move |state, news| {
            let StateUpdate::Changes(changes) = news else {
                return;
            };
            assert!(changes.iter().all(|change| change.revision <= state.revision()));
            told.fetch_add(changes.len(), Ordering::SeqCst);
        });
        let store = Store::open(World::new(1).config(), on_applied).unwrap();
        for n in 1..=50 {
            store.propose(create(&format!("c{n}"), 10)).await.unwrap();
            assert_eq!(seen.load(Ordering::SeqCst), n);
            assert_eq!(store.state().len(), n);
        }
    });
}

#[test]
fn a_large_batch_goes_in_parts_and_comes_back_whole() {
    run(async {
        let store = World::new(1).open().unwrap();
        let write = |n| Write::create(config_map(&format!("c{n}"), 300_000));
        let outcomes = store.propose((0..20).map(write).collect()).await.unwrap();
        assert_eq!(outcomes.len(), 20);
        let names: Vec<_> = outcomes
            .iter()
            .map(|outcome| match outcome {
                Outcome::Done(object) => object.key().name.to_string(),
                Outcome::Conflict { .. } => panic!("{outcome:?}"),
            })
            .collect();
        assert_eq!(names, (0..20).map(|n| format!("c{n}")).collect::<Vec<_>>());
        // These writes together exceed the limit on bytes in flight.
        let write = |n| Write::create(config_map(&format!("large{n}"), 4 << 20));
        let outcomes = store.propose((0..17).map(write).collect()).await.unwrap();
        assert_eq!(outcomes.len(), 17);
        let huge = store.propose(create("huge", 6 << 20)).await;
        assert!(matches!(huge, Err(ProposeError::TooLarge { .. })), "{huge:?}");
    });
}

#[test]
fn a_stuck_disk_holds_writes_back_and_neither_reads_nor_leadership() {
    run(async {
        let world = World::new(1);
        let store = world.open().unwrap();
        store.propose(create("before", 1)).await.unwrap();
        world.disk.hold_syncs();
        let stuck: Vec<_> = (0..5000)
            .map(|n| {
                let store = store.clone();
                tokio::spawn(async move { store.propose(create(&format!("c{n}"), 10)).await })
            })
            .collect();
        // Wait longer than the election timeout. If the stalled disk blocked Raft's ticks, the leader would step down.
        let mut leads = store.leadership();
        let lost = leads.wait_for(|leads| !leads);
        assert!(tokio::time::timeout(Duration::from_millis(1200), lost).await.is_err());
        assert_eq!(store.read().await.unwrap().len(), 1);
        world.disk.release_syncs();
        let (mut done, mut refused) = (0, 0);
        for task in stuck {
            match task.await.unwrap() {
                Ok(_) => done += 1,
                Err(ProposeError::Overloaded) => refused += 1,
                Err(err) => panic!("{err}"),
            }
        }
        assert_eq!(store.state().len(), done + 1);
        assert_eq!(done + refused, 5000);
        assert!(refused > 0, "what waits is bounded");
    });
}

#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers() {
    run(async {
        let world = World::new(1);
        world.disk.set_capacity_bytes(12 << 20);
        let store = world.open().unwrap();
        let mut done = 0;
        let refused = loop {
            match store.propose(create(&format!("c{done}"), 100_000)).await {
                Ok(_) => done += 1,
                Err(err) => break err,
            }
        };
        assert_eq!(refused, ProposeError::DiskFull);
        assert!(done > 20, "what was written in advance was used: {done} writes");
        assert_eq!(store.read().await.unwrap().len(), done);
        world.disk.set_capacity_bytes(u64::MAX);
        while let Err(err) = store.propose(create("after", 100_000)).await {
            assert_eq!(err, ProposeError::DiskFull);
            tokio::task::yield_now().await;
        }
        drop(store);
        world.disk.crash();
        let store = world.open().unwrap();
        assert_eq!(store.state().len(), done + 1);
    });
}

#[test]
fn nothing_is_written_that_an_older_server_could_not_read() {
    let service = json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "a", "namespace": "default"}});
    let mut writes = create("a", 1);
    assert_eq!(fit_format(&writes, 1), Ok(()));
    writes.push(Write::create(Object::from_value(service).unwrap()));
    let expected = ProposeError::TooNew { kind: "Service", needed: 2, written: 1 };
    assert_eq!(fit_format(&writes, 1), Err(expected));
    assert_eq!(fit_format(&writes, 2), Ok(()));
}

#[test]
fn a_large_state_is_written_less_often() {
    run(async {
        let world = World::new(1);
        // A shutdown waits for the thread that writes checkpoints, so its speed does not matter.
        let checkpoints_after = async |numbers: std::ops::Range<u32>, length| {
            let config = StoreConfig { checkpoint_bytes: 1000, ..world.config() };
            let store = Store::open(config, ignore()).unwrap();
            for number in numbers {
                store.propose(create(&format!("c{number}"), length)).await.unwrap();
            }
            store.shutdown().await;
            world.checkpoints.indexes()
        };
        let first = checkpoints_after(0..1, 100_000).await;
        assert_eq!(first.len(), 1);
        assert_eq!(checkpoints_after(1..30, 5000).await, first, "less than twice its size");
        assert_eq!(checkpoints_after(30..150, 5000).await.len(), 2);
    });
}

#[test]
fn checkpoints_cut_the_log_and_the_one_before_is_as_good() {
    run(async {
        let world = World::new(1);
        let config = || StoreConfig { checkpoint_bytes: 1 << 20, ..world.config() };
        let store = Store::open(config(), ignore()).unwrap();
        let mut written = BTreeMap::new();
        while world.checkpoints.indexes().len() < 2 || written.len() < 400 {
            let name = format!("c{}", written.len());
            store.propose(create(&name, 30_000)).await.unwrap();
            written.insert(name.clone(), store.state().get(&key(&name)).unwrap().revision());
        }
        store.shutdown().await;
        let files = world.disk.list(Path::new("/store/log")).unwrap().len();
        assert!(files <= 9, "12 MB of log stand in {files} files of 8 MiB");

        for turn in ["the newest", "the one before"] {
            let store = Store::open(config(), ignore()).unwrap();
            let state = store.state();
            assert_eq!(state.len(), written.len(), "with {turn}");
            for (name, revision) in &written {
                assert_eq!(state.get(&key(name)).unwrap().revision(), *revision, "with {turn}");
            }
            drop(store);
            world.checkpoints.corrupt_newest();
        }
        world.checkpoints.corrupt_newest();
        let err = Store::open(config(), ignore()).err().unwrap();
        assert!(matches!(err, OpenError::CheckpointMissing { .. }), "{err}");
        assert!(err.to_string().contains("skiff cluster restore"), "{err}");
    });
}

#[test]
fn a_lost_log_is_not_taken_for_a_new_server() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let config = || StoreConfig {
            checkpoint_bytes: 1000,
            ..StoreConfig::new(dir.path(), 1, StorageKey::simulated(1))
        };
        let store = Store::open(config(), ignore()).unwrap();
        store.propose(create("a", 5000)).await.unwrap();
        store.shutdown().await;
        std::fs::remove_dir_all(dir.path().join("log")).unwrap();
        let err = Store::open(config(), ignore()).err().unwrap();
        assert!(matches!(err, OpenError::LogMissing { .. }), "{err}");
    });
}

/// Proposes writes from several tasks until the disk fails. Returns the acknowledged writes.
async fn write_until_failure(store: &Store, life: usize) -> BTreeMap<String, usize> {
    let tasks: Vec<_> = (0..4)
        .map(|task| {
            let store = store.clone();
            tokio::spawn(async move {
                let mut acknowledged = Vec::new();
                for n in 0..40 {
                    let (name, len) = (format!("c{life}-{task}-{n}"), n * 37 % 3000);
                    match store.propose(create(&name, len)).await {
                        Ok(outcomes) => {
                            assert!(matches!(outcomes[..], [Outcome::Done(_)]));
                            acknowledged.push((name, len));
                        }
                        Err(_) => break,
                    }
                }
                acknowledged
            })
        })
        .collect();
    let mut all = BTreeMap::new();
    for task in tasks {
        all.extend(task.await.unwrap());
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn no_acknowledged_write_is_lost_whenever_the_power_fails(
        lives in prop::collection::vec(0..120_u64, 1..4),
        seed: u64,
    ) {
        let world = World::new(seed);
        let mut acknowledged = BTreeMap::new();
        for (life, operations) in lives.into_iter().enumerate() {
            world.disk.fail_after(operations);
            let opened = Store::open(
                StoreConfig { checkpoint_bytes: 40_000, ..world.config() },
                ignore(),
            );
            if let Ok(store) = opened {
                acknowledged.extend(run(write_until_failure(&store, life)));
            }
            world.disk.crash();
        }
        let store = world.open().unwrap();
        let state = store.state();
        for (name, len) in acknowledged {
            let found = state.get(&key(&name));
            prop_assert!(found.is_some(), "{name} was acknowledged and is gone");
            let expected = config_map(&name, len);
            prop_assert_eq!(found.unwrap().body(), expected.body());
        }
    }
}

mod at_rest;
mod group;
