//! Runs the load generator as a child process. Closing its stdin stops it, and it then prints its statistics to stdout.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::client::{Stream, drive};
use super::stats::StreamStats;

/// A running load generator.
pub struct Steady {
    child: Child,
}

impl Steady {
    /// Starts the generator with the command that `wrap` builds, which selects the host. Each stream gets `clients`
    /// clients, each sending one request per `interval`.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(
        wrap: impl FnOnce(&Path) -> Command,
        streams: &[Stream],
        clients: usize,
        interval: Duration,
    ) -> Self {
        let child = wrap(&crate::process::sibling("steady"))
            .args([clients.to_string(), interval.as_millis().to_string()])
            .args(streams.iter().map(Stream::to_string))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("start the load");
        Self { child }
    }

    /// Stops the load and returns the statistics by stream name.
    ///
    /// # Panics
    /// If the generator failed.
    #[must_use]
    pub fn stop(mut self) -> BTreeMap<String, StreamStats> {
        drop(self.child.stdin.take());
        let mut text = String::new();
        let out = self.child.stdout.as_mut().expect("its output is piped");
        out.read_to_string(&mut text).expect("read the statistics");
        serde_json::from_str(&text).expect("the statistics are JSON")
    }
}

impl Drop for Steady {
    fn drop(&mut self) {
        // Ignore errors: after `stop`, the process has already exited.
        self.child.kill().unwrap_or_default();
        self.child.wait().expect("wait for the load generator to exit");
    }
}

/// The entry point of `steady CLIENTS PACE_MS STREAM…`. Returns the statistics as JSON.
///
/// # Errors
/// If the arguments are invalid.
///
/// # Panics
/// If the Tokio runtime cannot be created.
pub fn run(args: impl IntoIterator<Item = String>) -> Result<String, String> {
    let mut args = args.into_iter();
    let mut number = |what: &str| {
        let text = args.next().ok_or_else(|| format!("{what}: missing"))?;
        text.parse::<u32>().map_err(|_| format!("{what}: `{text}` is not a number"))
    };
    let (clients, interval) = (number("CLIENTS")?, number("PACE_MS")?);
    let interval = Duration::from_millis(interval.into());
    let streams: Vec<Stream> = args.map(|text| text.parse()).collect::<Result<_, String>>()?;
    let stop = Arc::new(AtomicBool::new(false));
    let stop_flag = Arc::clone(&stop);
    std::thread::spawn(move || {
        // Nothing is written to stdin. It reaches EOF when the parent closes it or exits.
        std::io::stdin().read_to_end(&mut Vec::new()).unwrap_or(0);
        stop_flag.store(true, Ordering::Relaxed);
    });
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let accounts = runtime.block_on(async {
        let mut under_way = Vec::new();
        for stream in streams {
            for _ in 0..clients {
                let client = drive(stream.clone(), interval, Arc::clone(&stop));
                under_way.push((stream.name.clone(), tokio::spawn(client)));
            }
        }
        let mut accounts: BTreeMap<String, StreamStats> = BTreeMap::new();
        for (name, client) in under_way {
            let account = client.await.expect("a client does not panic");
            accounts.entry(name).or_default().add(account);
        }
        accounts.values_mut().for_each(StreamStats::finish);
        accounts
    });
    serde_json::to_string(&accounts).map_err(|err| err.to_string())
}
