//! A closed-loop load generator for the API: each connection sends its next request when the previous response arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use skiff_tests::api::{Call, Identity};

/// When a round ends.
#[derive(Clone, Copy)]
pub(crate) enum Until {
    /// After this much time.
    Elapsed(Duration),
    /// After this many requests.
    Sent(u64),
}

/// The results of one round of load.
pub(crate) struct Round {
    /// Responses per second.
    pub(crate) rate: f64,
    /// The median latency, in ms.
    pub(crate) p50_ms: f64,
    /// The 99th percentile latency, in ms.
    pub(crate) p99_ms: f64,
    /// The total number of responses.
    pub(crate) count: usize,
}

/// Sends requests over `connections` connections, spread evenly over `servers`, until the limit is reached. `call`
/// builds the request for a sequence number.
///
/// # Panics
/// If any response has a status other than `expected`, because the results would be meaningless.
pub(crate) fn drive(
    servers: &[Identity],
    connections: usize,
    until: Until,
    expected: u16,
    call: impl Fn(u64) -> Call + Send + Sync + 'static,
) -> Round {
    let call = Arc::new(call);
    let number = Arc::new(AtomicU64::new(0));
    let (latencies, elapsed) = runtime().block_on(async {
        let mut open = Vec::new();
        for server in servers.iter().cycle().take(connections) {
            open.push(server.connect().await.expect("the server accepts"));
        }
        let began = Instant::now();
        let tasks: Vec<_> = open
            .into_iter()
            .map(|mut connection| {
                let (call, number) = (Arc::clone(&call), Arc::clone(&number));
                tokio::spawn(async move {
                    let mut latencies = Vec::new();
                    loop {
                        let number = number.fetch_add(1, Ordering::Relaxed);
                        let over = match until {
                            Until::Elapsed(time) => began.elapsed() >= time,
                            Until::Sent(count) => number >= count,
                        };
                        if over {
                            return latencies;
                        }
                        let call = call(number);
                        let sent = Instant::now();
                        let answer = connection.send(&call).await.expect("a response");
                        latencies.push(sent.elapsed());
                        assert_eq!(answer.status, expected, "{}: {}", call.path, answer.text());
                    }
                })
            })
            .collect();
        let mut latencies = Vec::new();
        for task in tasks {
            latencies.extend(task.await.expect("no request fails"));
        }
        (latencies, began.elapsed())
    });
    Round::of(latencies, elapsed)
}

/// A runtime with one thread, which leaves the other cores to the server.
pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

impl Round {
    /// Computes the results from the request latencies and the round's duration.
    pub(crate) fn of(mut latencies: Vec<Duration>, elapsed: Duration) -> Self {
        latencies.sort();
        let quantile = |share: usize| {
            let at = latencies.len() * share / 100;
            latencies.get(at).copied().unwrap_or_default().as_secs_f64() * 1000.0
        };
        let count = latencies.len();
        let responses = u32::try_from(count).map_or(f64::INFINITY, f64::from);
        Self {
            rate: responses / elapsed.as_secs_f64(),
            p50_ms: quantile(50),
            p99_ms: quantile(99),
            count,
        }
    }
}
