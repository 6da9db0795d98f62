//! Clients that write as fast as the server responds, and record which writes were acknowledged. The crash tests check
//! the stored objects against that record. An object's expected content is derived from its name.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::{Value, json};

use crate::api::{ApiResponse, Call, Connection, Identity};
use crate::cluster::{items, text};

/// The API path to which the clients write.
pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The limit on value sizes. Sizes vary, so that log records end at all offsets within a disk block.
const VALUE_BYTES_MAX: u64 = 3000;

/// The timeouts after which a client switches to another server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A set of running writers.
pub struct Writers {
    threads: Vec<JoinHandle<()>>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<BTreeSet<String>>>,
}

impl Writers {
    /// Starts `count` writers that stop when their server becomes unreachable. `round` is used as name prefix and
    /// label.
    #[must_use]
    pub fn start(identity: &Identity, count: usize, round: &str) -> Self {
        Self::start_with(count, round, |run| {
            let identity = identity.clone();
            Box::pin(async move { writes(&identity, &run).await })
        })
    }

    /// Starts `count` writers that switch to another server when theirs is unreachable or returns an error.
    #[must_use]
    pub fn start_with_failover(servers: &[Identity], count: usize, round: &str) -> Self {
        Self::start_with(count, round, |run| {
            let servers = servers.to_vec();
            Box::pin(async move { writes_with_failover(&servers, &run).await })
        })
    }

    fn start_with(
        count: usize,
        round: &str,
        write: impl Fn(Run) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
        let run = Run {
            round: round.to_owned(),
            number: Arc::default(),
            stop: Arc::clone(&stop),
            acknowledged: Arc::clone(&acknowledged),
        };
        let threads = (0..count)
            .map(|_| {
                let write = write(run.clone());
                std::thread::spawn(move || {
                    let runtime =
                        tokio::runtime::Builder::new_current_thread().enable_all().build();
                    runtime.expect("a runtime").block_on(write);
                })
            })
            .collect();
        Self { threads, stop, acknowledged }
    }

    /// The number of writes acknowledged so far.
    #[must_use]
    pub fn count(&self) -> usize {
        locked(&self.acknowledged).len()
    }

    /// The names of the writes acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> BTreeSet<String> {
        locked(&self.acknowledged).clone()
    }

    /// Stops the writers and returns the names of the acknowledged writes. The server may already be down.
    ///
    /// # Panics
    /// If a writer received an unexpected status.
    pub fn stop(self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a writer does not panic");
        }
        locked(&self.acknowledged).clone()
    }
}

/// The state shared by the writers of one round.
#[derive(Clone)]
struct Run {
    round: String,
    number: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<BTreeSet<String>>>,
}

impl Run {
    fn next(&self) -> String {
        format!("{}-{}", self.round, self.number.fetch_add(1, Ordering::Relaxed))
    }

    fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    async fn write(&self, connection: &mut Connection, name: &str) -> Result<ApiResponse, String> {
        let call = Call::post(CONFIG_MAPS, &object(name, &self.round));
        let answer = connection.send(&call).await?;
        if answer.status == 201 {
            locked(&self.acknowledged).insert(name.to_owned());
        }
        Ok(answer)
    }
}

/// Writes until stopped, or until the connection to the server fails.
async fn writes(identity: &Identity, run: &Run) {
    let Ok(mut connection) = identity.connect().await else {
        return;
    };
    while !run.is_over() {
        let name = run.next();
        let Ok(answer) = run.write(&mut connection, &name).await else {
            // The outcome is unknown: the object may or may not have been stored.
            return;
        };
        assert_eq!(answer.status, 201, "{name}: {}", answer.text());
    }
}

/// Writes until stopped, switching servers on errors. Only the statuses that servers return without a leader (429, 500,
/// 503, 504) are tolerated.
async fn writes_with_failover(servers: &[Identity], run: &Run) {
    for server in servers.iter().cycle() {
        if run.is_over() {
            return;
        }
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, server.connect()).await;
        let Ok(Ok(mut connection)) = opened else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        while !run.is_over() {
            let name = run.next();
            let sent = run.write(&mut connection, &name);
            match tokio::time::timeout(RESPONSE_TIMEOUT, sent).await {
                Ok(Ok(answer)) if answer.status == 201 => {}
                Ok(Ok(answer)) => {
                    let known = [429, 500, 503, 504].contains(&answer.status);
                    assert!(known, "{name}: {} {}", answer.status, answer.text());
                    break;
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
    }
}

fn object(name: &str, round: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "labels": {"round": round}},
        "data": {"value": value(name)},
    })
}

/// The expected value of the object with this name. Both its length and its text are derived from the name.
fn value(name: &str) -> String {
    let number = name.rsplit('-').next().and_then(|digits| digits.parse::<u64>().ok());
    let length = number.unwrap_or_default().wrapping_mul(0x9E37_79B9) % VALUE_BYTES_MAX;
    name.chars().cycle().take(usize::try_from(length).unwrap_or_default()).collect()
}

/// Checks that a list contains every acknowledged write, and that all written objects are intact.
///
/// # Errors
/// The first few lost or corrupt objects.
pub fn check(list: &Value, acknowledged: &BTreeSet<String>) -> Result<(), String> {
    let ours = || items(list).filter(|map| map["metadata"]["labels"]["round"].is_string());
    let found: BTreeSet<String> = ours().map(|map| text(&map["metadata"]["name"])).collect();
    let lost = acknowledged.difference(&found).map(|name| format!("{name} is lost"));
    let torn = ours()
        .filter(|map| text(&map["data"]["value"]) != value(&text(&map["metadata"]["name"])))
        .map(|map| format!("{} is corrupt", map["metadata"]["name"]));
    let wrong: Vec<String> = lost.chain(torn).collect();
    if wrong.is_empty() {
        return Ok(());
    }
    let first: Vec<&str> = wrong.iter().take(5).map(String::as_str).collect();
    let (all, many) = (acknowledged.len(), wrong.len());
    Err(format!("{many} problems among {all} acknowledged writes: {}", first.join(", ")))
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
