//! Tests with planted panics, on a real store.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};
use skiff_api::{Kind, Object, Revision};
use skiff_engine::controllers::{Controller, Reconciliation, driver};
use skiff_engine::{Draft, State, Write};
use skiff_store::checkpoint::MemoryCheckpoints;
use skiff_store::disk::MemoryDisk;
use skiff_store::seal::StorageKey;
use skiff_store::watch::WatchHub;
use skiff_store::{Store, StoreConfig};

use super::*;
use crate::leader::{Inputs, LiveReports, Loops, scheduling};

/// Deletes all pods.
const CONTROLLER: Controller = Controller {
    name: "test",
    wakes: |_, change| vec![change.key().clone()],
    resync: |state| state.list(Kind::Pod, None).map(|pod| pod.key().clone()).collect(),
    reconcile: |state, key, _| Reconciliation {
        writes: state.get(key).map(Write::remove).into_iter().collect(),
        requeue_at: None,
    },
};

/// Panics on a pod with the image `bad`.
fn check(state: &State, key: &Key) {
    let pod = state.get(key).map(Object::to_value).unwrap_or_default();
    assert!(pod["spec"]["containers"][0]["image"] != "bad", "planted");
}

fn key(name: &str) -> Key {
    Key::new(Kind::Pod, "d", name)
}

fn spec(image: &str) -> Value {
    json!({"schedulerName": "default-scheduler", "containers": [{"name": "c", "image": image}]})
}

impl Loops {
    async fn new() -> Self {
        let hub = WatchHub::new(Revision(0), 1 << 20);
        let publisher = hub.clone();
        let config = StoreConfig {
            disk: Arc::new(MemoryDisk::new(1)),
            checkpoints: Box::new(MemoryCheckpoints::default()),
            ..StoreConfig::new(Path::new("/store"), 1, StorageKey::simulated(1))
        };
        let open =
            move || Store::open(config, Box::new(move |state, news| publisher.take(state, news)));
        let store = tokio::task::spawn_blocking(open).await.unwrap().unwrap();
        Self {
            inputs: Inputs { store, hub, reports: LiveReports::default() },
            stop: CancellationToken::new(),
            tasks: tokio::task::JoinSet::new(),
        }
    }

    /// Creates or changes pods in one command.
    async fn put(&self, pods: &[(&str, &str)]) {
        let state = self.inputs.store.state();
        let writes = pods.iter().filter_map(|(name, image)| {
            let new = || Draft::new(Kind::Pod, "d", name, &mut crate::util::stamper());
            let draft = state.get(&key(name)).map_or_else(new, Draft::of);
            draft.with("spec", spec(image)).write()
        });
        self.inputs.store.propose(writes.collect()).await.unwrap();
    }

    async fn delete(&self, name: &str) {
        let write = Write::remove(self.inputs.store.state().get(&key(name)).unwrap());
        self.inputs.store.propose(vec![write]).await.unwrap();
    }

    /// Waits until exactly these keys have panicked, and all other pods are deleted or have a status.
    async fn until_stopped(&self, expected: &[Option<Key>]) {
        let began = Instant::now();
        loop {
            let panics = self.inputs.reports.panics.list();
            let is_handled = |pod: &Object| {
                expected.contains(&Some(pod.key().clone())) || pod.to_value()["status"].is_object()
            };
            if panics.iter().map(|panic| &panic.key).eq(expected)
                && self.inputs.store.state().list(Kind::Pod, None).all(is_handled)
            {
                return assert!(panics.iter().all(|panic| panic.message == "planted"));
            }
            assert!(began.elapsed().as_secs() < 50, "{expected:?}: {panics:?}");
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn assert_isolation(&self) {
        self.put(&[("a", "good"), ("b", "bad"), ("c", "good"), ("d", "bad")]).await;
        self.until_stopped(&[Some(key("b")), Some(key("d"))]).await;
        self.put(&[("b", "good"), ("e", "good")]).await;
        self.until_stopped(&[Some(key("d"))]).await;
        self.delete("d").await;
        self.until_stopped(&[]).await;
    }
}

#[tokio::test]
async fn a_panic_in_a_controller_stops_only_its_key() {
    let mut loops = Loops::new().await;
    loops.start_controllers(vec![Controller {
        reconcile: |state, key, stamper| {
            check(state, key);
            (CONTROLLER.reconcile)(state, key, stamper)
        },
        ..CONTROLLER
    }]);
    loops.assert_isolation().await;
}

#[tokio::test]
async fn a_panic_in_the_scheduler_stops_only_its_pod() {
    let mut loops = Loops::new().await;
    loops.spawn(scheduling::NAME, |inputs| {
        scheduling::run(inputs, |cluster, state, stamper| {
            let writes = driver::schedule(cluster, state, stamper)?;
            writes.iter().for_each(|write| check(state, write.key()));
            Some(writes)
        })
    });
    loops.assert_isolation().await;
}

#[tokio::test]
async fn panics_in_wakes_and_resync_stop_no_other_key_and_end_with_the_term() {
    let mut loops = Loops::new().await;
    loops.start_controllers(vec![Controller {
        wakes: |state, change| {
            check(state, change.key());
            (CONTROLLER.wakes)(state, change)
        },
        resync: |_| panic!("planted"),
        ..CONTROLLER
    }]);
    loops.until_stopped(&[None]).await;
    loops.put(&[("a", "bad"), ("b", "good")]).await;
    loops.until_stopped(&[None, Some(key("a"))]).await;
    loops.delete("a").await;
    loops.until_stopped(&[None]).await;
    loops.stop.cancel();
    loops.until_stopped(&[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_loop_restarts_alone_and_with_back_off_until_it_works() {
    static STARTS: [AtomicU32; 2] = [AtomicU32::new(0), AtomicU32::new(0)];
    let panics = Panics::default();
    for (starts, failures) in STARTS.iter().zip([0, 5]) {
        let start = move || async move {
            assert!(starts.fetch_add(1, Ordering::Relaxed) >= failures, "planted");
            std::future::pending().await
        };
        tokio::spawn(panics.supervise("test", &CancellationToken::new(), start));
    }
    for (seconds, counts) in [(1, vec![3]), (9, vec![5]), (60, vec![])] {
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(panics.list().iter().map(|panicked| panicked.count).collect::<Vec<_>>(), counts);
    }
    assert_eq!(STARTS.each_ref().map(|starts| starts.load(Ordering::Relaxed)), [1, 6]);
}
