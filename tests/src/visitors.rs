//! Visitors who write to a site like that of `tests/clients/ledger` and read from it, with a timeout of 30 s and no retry.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;

use crate::api::{Call, Connection};
use crate::wait;

/// The site's host name.
const HOST: &str = "ledger.test";
/// The pause between two requests of one visitor.
const INTERVAL: Duration = Duration::from_millis(100);
/// Visitors stop by themselves after this time.
const RUN_MAX: Duration = Duration::from_secs(1200);

/// The time for the site to say what it has.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// The next number to save. No test saves one twice.
static NEXT: AtomicU32 = AtomicU32::new(0);

/// Running visitors.
pub struct Visitors {
    gateway: String,
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// What the visitors have seen.
#[derive(Debug, Default)]
pub struct Seen {
    /// How many requests have ended.
    pub requests: usize,
    /// Why each failed one has.
    pub failures: Vec<String>,
    /// The duration of the slowest.
    pub longest_wait: Duration,
    /// The numbers that were confirmed as saved, and that the site lacks in the end.
    pub missing: BTreeSet<u32>,
}

impl Visitors {
    /// Visits the gateway at an IP address. Each visitor in turn saves a number with `method`, and gets a page.
    #[must_use]
    pub fn start(gateway: &str, count: usize, method: &Method) -> Self {
        let mut visitors = Self {
            gateway: format!("{gateway}:80"),
            seen: Arc::default(),
            stop: Arc::default(),
            threads: Vec::new(),
        };
        for _ in 0..count {
            let gateway = visitors.gateway.clone();
            let seen = Arc::clone(&visitors.seen);
            let stop = Arc::clone(&visitors.stop);
            let method = method.clone();
            visitors
                .threads
                .push(std::thread::spawn(move || block_on(visit(&gateway, &method, &seen, &stop))));
        }
        visitors
    }

    /// Ends the visits, and asks the site what it has.
    ///
    /// # Panics
    /// If the site does not answer.
    #[must_use]
    pub fn finish(mut self) -> Seen {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("no visitor panics");
        }
        let mut seen = std::mem::take(&mut *self.seen.lock().expect("no panic"));
        let first = seen.missing.first().copied().unwrap_or_default();
        let call = Call::get(&format!("/saved/{first}"));
        let saved = wait::until("the site lists its numbers", ANSWER_MAX, || {
            block_on(send(&self.gateway, &mut None, &call))
        });
        // A power cut may leave zeros in a file.
        for number in
            saved.split(|c: char| !c.is_ascii_digit()).filter_map(|word| word.parse().ok())
        {
            seen.missing.remove(&number);
        }
        seen
    }
}

impl Drop for Visitors {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, failures, longest_wait, missing } = self;
        let kinds: BTreeSet<_> = failures.iter().collect();
        write!(
            to,
            "{} of {requests} requests failed, the longest wait was {longest_wait:.1?}, and {} confirmed writes are missing {kinds:?}",
            failures.len(),
            missing.len()
        )
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().expect("a runtime").block_on(work)
}

async fn visit(gateway: &str, method: &Method, seen: &Mutex<Seen>, stop: &AtomicBool) {
    let started = Instant::now();
    let mut open = None;
    while !stop.load(Ordering::Relaxed) && started.elapsed() < RUN_MAX {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let save =
            Call { method: method.clone(), ..Call::post(&format!("/save/{number}"), &json!({})) };
        for (call, saves) in [(save, Some(number)), (Call::get("/page"), None)] {
            let began = Instant::now();
            let outcome = send(gateway, &mut open, &call).await;
            {
                let mut seen = seen.lock().expect("no panic");
                seen.requests += 1;
                seen.longest_wait = seen.longest_wait.max(began.elapsed());
                match outcome {
                    Ok(_) => seen.missing.extend(saves),
                    Err(why) => seen.failures.push(format!("{} {why}", call.method)),
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

async fn send(gateway: &str, open: &mut Option<Connection>, call: &Call) -> Result<String, String> {
    let mut connection = match open.take().filter(|open| !open.is_closed()) {
        Some(open) => open,
        None => Connection::plain(gateway).await?.with_host(HOST),
    };
    let response = connection.send(call).await?;
    *open = Some(connection);
    if response.status == 200 {
        return Ok(response.text());
    }
    Err(format!("{} {:?}", response.status, response.headers.get("x-skiff-reason")))
}
