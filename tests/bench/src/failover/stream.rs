//! Clients that write at a steady rate and switch to the next server when an attempt fails. They record which writes
//! were acknowledged, and when.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use skiff_tests::api::Connection;

use super::group::Endpoint;

const CLIENTS: usize = 4;
/// The pause after each attempt, successful or not. Much shorter than an election.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout of one attempt. A server without a leader may hold a request for seconds, and waiting for that would
/// distort the measured failover time.
const ATTEMPT_MAX: Duration = Duration::from_millis(250);

/// An acknowledged write.
struct Ack {
    client: usize,
    name: String,
    sent: Instant,
    acknowledged_at: Instant,
}

/// The acknowledged writes and the last error, shared by all clients.
#[derive(Default)]
struct Log {
    acks: Vec<Ack>,
    last_failure: String,
}

/// The running clients.
pub(super) struct Stream {
    thread: JoinHandle<()>,
    stop: Arc<AtomicBool>,
    log: Arc<Mutex<Log>>,
}

impl Stream {
    /// Starts the clients, spread over the servers.
    pub(super) fn start(endpoints: Vec<Endpoint>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let log = Arc::new(Mutex::new(Log::default()));
        let (told, kept) = (Arc::clone(&stop), Arc::clone(&log));
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime");
            runtime.block_on(async {
                let clients: Vec<_> = (0..CLIENTS)
                    .map(|number| {
                        let client = Client::new(number, endpoints.clone());
                        tokio::spawn(client.write(Arc::clone(&told), Arc::clone(&kept)))
                    })
                    .collect();
                for client in clients {
                    client.await.expect("a client does not panic");
                }
            });
        });
        Self { thread, stop, log }
    }

    /// For each client, when its first write sent after `since` was acknowledged.
    pub(super) fn first_acknowledged(&self, since: Instant) -> Vec<Option<Instant>> {
        let log = locked(&self.log);
        // Acknowledgments are in time order, so scan backwards only as far as `since`.
        let young = log.acks.iter().rev().take_while(|ack| ack.acknowledged_at > since);
        first_acknowledged(young, since)
    }

    /// The error of the most recent failed attempt.
    pub(super) fn last_failure(&self) -> String {
        locked(&self.log).last_failure.clone()
    }

    /// Stops the clients and returns the names of all acknowledged writes.
    pub(super) fn stop(self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the clients do not panic");
        let mut log = locked(&self.log);
        log.acks.drain(..).map(|ack| ack.name).collect()
    }
}

fn first_acknowledged<'a>(
    acks: impl Iterator<Item = &'a Ack>,
    since: Instant,
) -> Vec<Option<Instant>> {
    let mut first = vec![None; CLIENTS];
    for ack in acks.filter(|ack| ack.sent >= since) {
        if let Some(slot) = first.get_mut(ack.client) {
            let earlier = slot.is_none_or(|known| ack.acknowledged_at < known);
            if earlier {
                *slot = Some(ack.acknowledged_at);
            }
        }
    }
    first
}

/// One client, which uses one connection to one server at a time.
struct Client {
    number: usize,
    endpoints: Vec<Endpoint>,
    at: usize,
    open: Option<Connection>,
}

impl Client {
    fn new(number: usize, endpoints: Vec<Endpoint>) -> Self {
        let at = number % endpoints.len().max(1);
        Self { number, endpoints, at, open: None }
    }

    async fn write(mut self, stop: Arc<AtomicBool>, log: Arc<Mutex<Log>>) {
        let mut count = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            // Never retry a write whose outcome is unknown: each attempt uses a new name.
            let name = format!("w{}-{count}", self.number);
            count += 1;
            let sent = Instant::now();
            let tried = tokio::time::timeout(ATTEMPT_MAX, self.attempt(&name)).await;
            match tried.unwrap_or_else(|_| Err("timed out".to_owned())) {
                Ok(()) => locked(&log).acks.push(Ack {
                    client: self.number,
                    name,
                    sent,
                    acknowledged_at: Instant::now(),
                }),
                Err(why) => {
                    locked(&log).last_failure = why;
                    self.open = None;
                    self.at = (self.at + 1) % self.endpoints.len().max(1);
                }
            }
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }

    async fn attempt(&mut self, name: &str) -> Result<(), String> {
        let endpoint = self.endpoints.get(self.at).ok_or("there is no server")?;
        let mut connection = match self.open.take() {
            Some(connection) => connection,
            None => endpoint.connect().await?,
        };
        let answer = connection.send(&endpoint.write(name)).await?;
        if !endpoint.acknowledges(&answer) {
            return Err(format!("{}: {}", answer.status, answer.text()));
        }
        self.open = Some(connection);
        Ok(())
    }
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_sent_after_the_kill_count_and_the_earliest_of_each_client() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let ack = |client, sent, acknowledged_at| Ack {
            client,
            name: String::new(),
            sent: at(sent),
            acknowledged_at: at(acknowledged_at),
        };
        let acks = [
            ack(0, 90, 130), // The first write was sent before the kill, so the old leader may have acknowledged it.
            ack(0, 140, 150),
            ack(0, 160, 170),
            ack(1, 100, 900),
        ];
        for seen in [acks.iter().collect::<Vec<_>>(), acks.iter().rev().collect()] {
            let first = first_acknowledged(seen.into_iter(), at(100));
            assert_eq!(first, [Some(at(150)), Some(at(900)), None, None]);
        }
    }
}
