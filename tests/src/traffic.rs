//! Load on gateways and on the API, from threads of the test process. No request is retried and every failure is
//! reported, so a test can assert that an operation failed none. Each client has one request in flight at a time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::api::{Call, Connection, Identity};
use crate::wait;
use crate::writers::CONFIG_MAPS;

/// The pause between two requests of one client.
const INTERVAL: Duration = Duration::from_millis(50);
/// Clients stop by themselves after this time.
const RUN_MAX: Duration = Duration::from_secs(1200);
/// Time limit for every client to complete another request.
const PROGRESS_MAX: Duration = Duration::from_secs(90);
/// How many failures of each client are printed. All are counted.
const SHOWN_MAX: usize = 20;

/// Running clients. They stop when this is dropped.
#[derive(Default)]
pub struct Traffic {
    clients: Vec<(Arc<Mutex<ClientReport>>, JoinHandle<()>)>,
    stop: Arc<AtomicBool>,
}

/// What one client has seen.
#[derive(Clone, Debug, Default)]
pub struct ClientReport {
    /// The client's target, and whether it reuses connections.
    pub name: String,
    /// The number of requests that have ended, including the failed ones.
    pub sent: usize,
    /// The duration of the slowest request.
    pub slowest: Duration,
    /// When each failed request was sent, and why it failed.
    pub failures: Vec<String>,
}

#[derive(Clone)]
enum Target {
    Gateway { address: String, host: String },
    Api(Identity),
}

impl Traffic {
    /// No clients yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds two clients that get `/` from the gateway at `address` (`IP:PORT`) with the `Host` header `host`. One opens
    /// a connection for each request, and the other uses keep-alive.
    #[must_use]
    pub fn gateway(self, address: &str, host: &str) -> Self {
        let target = Target::Gateway { address: address.to_owned(), host: host.to_owned() };
        self.add(&format!("gateway {address}"), &target)
    }

    /// Adds two such clients for one server. Each creates a ConfigMap, reads it and deletes it, in a loop.
    #[must_use]
    pub fn api(self, server: &Identity) -> Self {
        let name = format!("API {}", server.address());
        self.add(&name, &Target::Api(server.clone()))
    }

    fn add(mut self, name: &str, target: &Target) -> Self {
        for (keep_alive, kind) in [(false, "new connections"), (true, "keep-alive")] {
            let report = Arc::new(Mutex::new(ClientReport {
                name: format!("{name}, {kind}"),
                ..ClientReport::default()
            }));
            let client = Client {
                id: format!("traffic-{}-{}", unix_millis(), self.clients.len()),
                target: target.clone(),
                keep_alive,
                open: None,
            };
            let (seen, stop) = (Arc::clone(&report), Arc::clone(&self.stop));
            let thread = std::thread::spawn(move || {
                let mut runtime = tokio::runtime::Builder::new_current_thread();
                let runtime = runtime.enable_all().build().expect("a runtime");
                runtime.block_on(client.run(&seen, &stop));
            });
            self.clients.push((report, thread));
        }
        self
    }

    /// What each client has seen so far.
    #[must_use]
    pub fn reports(&self) -> Vec<ClientReport> {
        self.clients.iter().map(|(report, _)| locked(report).clone()).collect()
    }

    /// Waits until every client has completed a request that began after this call.
    ///
    /// # Panics
    /// If one does not.
    pub fn wait_for_progress(&self) {
        let before = self.reports();
        wait::until("every client makes progress", PROGRESS_MAX, || {
            let now = self.reports();
            let mut pairs = now.iter().zip(&before);
            if pairs.all(|(now, before)| now.sent >= before.sent + 2) {
                Ok(())
            } else {
                Err(summary(&now))
            }
        });
    }

    /// Asserts that the clients are making progress, and that no request has failed so far.
    ///
    /// # Panics
    /// With the failures, and with `during` as the name of the operation.
    pub fn assert_no_failure(&self, during: &str) {
        self.wait_for_progress();
        let reports = self.reports();
        let is_clean = reports.iter().all(|report| report.failures.is_empty());
        assert!(is_clean, "requests failed {during}:\n{}", summary(&reports));
        eprintln!("no request failed {during}:\n{}", summary(&reports));
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for (_, thread) in self.clients.drain(..) {
            drop(thread.join());
        }
    }
}

struct Client {
    /// The prefix of its ConfigMaps' names.
    id: String,
    target: Target,
    keep_alive: bool,
    open: Option<Connection>,
}

impl Client {
    async fn run(mut self, report: &Mutex<ClientReport>, stop: &AtomicBool) {
        let (started, mut number) = (Instant::now(), 0);
        while !stop.load(Ordering::Relaxed) && started.elapsed() < RUN_MAX {
            let (call, at, began) = (self.call(number), time_of_day(), Instant::now());
            let outcome = self.send(&call).await;
            locked(report).record(began.elapsed(), outcome, &at, &call);
            number += 1;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn call(&self, number: usize) -> Call {
        let name = format!("{}-{}", self.id, number / 3);
        match (&self.target, number % 3) {
            (Target::Gateway { .. }, _) => Call::get("/"),
            (Target::Api(_), 0) => Call::post(
                CONFIG_MAPS,
                &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}),
            ),
            (Target::Api(_), 1) => Call::get(&format!("{CONFIG_MAPS}/{name}")),
            (Target::Api(_), _) => Call::delete(&format!("{CONFIG_MAPS}/{name}")),
        }
    }

    async fn send(&mut self, call: &Call) -> Result<(), String> {
        let open = self.open.take().filter(|open| !open.is_closed());
        let mut connection = match (open, &self.target) {
            (Some(open), _) => open,
            (None, Target::Api(server)) => server.connect().await?,
            (None, Target::Gateway { address, host }) => {
                Connection::plain(address).await?.with_host(host)
            }
        };
        let response = connection.send(call).await?;
        let closes = response.headers.get("connection");
        if self.keep_alive && closes.is_none_or(|value| value != "close") {
            self.open = Some(connection);
        }
        if (200..300).contains(&response.status) {
            return Ok(());
        }
        let (status, reason) = (response.status, response.headers.get("x-skiff-reason"));
        Err(format!("{status} {reason:?} {}", response.text().trim()))
    }
}

impl ClientReport {
    fn record(&mut self, took: Duration, outcome: Result<(), String>, at: &str, call: &Call) {
        self.sent += 1;
        self.slowest = self.slowest.max(took);
        if let Err(why) = outcome {
            let (method, path) = (&call.method, &call.path);
            let failure = format!("{at} {method} {path}, after {took:.1?}: {why}");
            self.failures.push(failure);
        }
    }
}

fn summary(reports: &[ClientReport]) -> String {
    let mut lines = Vec::new();
    for report in reports {
        let (name, sent, slowest) = (&report.name, report.sent, report.slowest);
        let failed = report.failures.len();
        lines.push(format!("{name}: {failed} of {sent} failed; the slowest took {slowest:.1?}"));
        let shown = report.failures.iter().take(SHOWN_MAX);
        lines.extend(shown.map(|failure| format!("  {failure}")));
    }
    lines.join("\n")
}

fn unix_millis() -> u128 {
    let now = std::time::UNIX_EPOCH.elapsed();
    now.unwrap_or_default().as_millis()
}

/// The time in UTC, for comparison with the processes' logs.
fn time_of_day() -> String {
    let now = unix_millis();
    let (hours, minutes, seconds) = (now / 3_600_000 % 24, now / 60_000 % 60, now / 1000 % 60);
    format!("{hours:02}:{minutes:02}:{seconds:02}.{:03}", now % 1000)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
