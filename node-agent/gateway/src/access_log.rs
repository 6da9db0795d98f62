//! The access log: one JSON object per line, written by a dedicated thread. Never blocks a request: if the thread falls
//! behind, lines are dropped and counted.

use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use http::header::{self, HeaderValue};
use http::request::Parts;
use serde::Serialize;

/// Capacity of the queue of unwritten lines: a few hundred milliseconds of traffic on a busy gateway.
const QUEUE: usize = 16 * 1024;

/// Maximum length, in characters, of a value copied from a request.
const TEXT_MAX: usize = 1024;

/// How often the writer checks whether the file was moved away, for example by logrotate.
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// One line of the access log.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    time: String,
    client: IpAddr,
    method: String,
    host: String,
    path: String,
    protocol: &'static str,
    tls: bool,
    request_id: String,
    user_agent: String,
    pub(crate) status: u16,
    /// Why the gateway generated the response itself, or why the response was aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'static str>,
    pub(crate) bytes: u64,
    pub(crate) millis: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) route: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) endpoint: Option<SocketAddr>,
    pub(crate) canary: bool,
    pub(crate) tries: u32,
}

impl Entry {
    pub(crate) fn begin(client: IpAddr, tls: bool, head: &Parts, id: &HeaderValue) -> Self {
        let text = |name| text(head.headers.get(name));
        let host = head.uri.authority().map(|host| host.to_string());
        Self {
            time: jiff::Timestamp::now().to_string(),
            client,
            method: head.method.to_string(),
            host: host.unwrap_or_else(|| text(header::HOST)),
            path: head.uri.path().chars().take(TEXT_MAX).collect(),
            protocol: match head.version {
                http::Version::HTTP_2 => "HTTP/2",
                http::Version::HTTP_10 => "HTTP/1.0",
                _ => "HTTP/1.1",
            },
            tls,
            request_id: String::from_utf8_lossy(id.as_bytes()).into_owned(),
            user_agent: text(header::USER_AGENT),
            status: 0,
            reason: None,
            bytes: 0,
            millis: 0,
            route: None,
            endpoint: None,
            canary: false,
            tries: 0,
        }
    }
}

fn text(value: Option<&HeaderValue>) -> String {
    let text = value.map(|value| String::from_utf8_lossy(value.as_bytes()));
    text.map_or_else(String::new, |text| text.chars().take(TEXT_MAX).collect())
}

/// Handle that queues entries for the writer thread.
#[derive(Debug)]
pub(crate) struct AccessLog {
    queue: SyncSender<Box<Entry>>,
    lost: AtomicU64,
}

impl AccessLog {
    /// Opens `path` for appending and starts the writer thread. The path `-` means standard output.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let to = if path == Path::new("-") {
            Output::Standard(io::stdout())
        } else {
            Output::File(path.to_owned(), open(path)?)
        };
        let (queue, lines) = sync_channel(QUEUE);
        std::thread::Builder::new()
            .name("gateway-log".to_owned())
            .spawn(move || write_all(&lines, to))?;
        Ok(Self { queue, lost: AtomicU64::new(0) })
    }

    pub(crate) fn write(&self, entry: Box<Entry>) {
        if self.queue.try_send(entry).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Number of lines dropped because the queue was full.
    pub(crate) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

enum Output {
    Standard(io::Stdout),
    File(PathBuf, File),
}

impl Output {
    /// Reopens the path if the file was moved, replaced or deleted.
    fn reopen_if_rotated(&mut self) -> io::Result<()> {
        let Self::File(path, file) = self else {
            return Ok(());
        };
        let which = |meta: Metadata| (meta.dev(), meta.ino());
        let there = std::fs::metadata(&*path).map(which).ok();
        if there != Some(which(file.metadata()?)) {
            *file = open(path)?;
        }
        Ok(())
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Standard(to) => to.write(bytes),
            Self::File(_, to) => to.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Standard(to) => to.flush(),
            Self::File(_, to) => to.flush(),
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

/// Writes queued entries until all senders are dropped. Flushes after each batch.
fn write_all(lines: &Receiver<Box<Entry>>, to: Output) {
    let mut to = BufWriter::new(to);
    let mut failing = false;
    let mut log_failure = |done: io::Result<()>| {
        if let Err(error) = &done
            && !failing
        {
            tracing::error!(%error, "cannot write the access log");
        }
        failing = done.is_err();
    };
    let mut checked_at = Instant::now();
    loop {
        let first = match lines.recv_timeout(ROTATION_CHECK_INTERVAL) {
            Ok(entry) => Some(entry),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if checked_at.elapsed() >= ROTATION_CHECK_INTERVAL {
            checked_at = Instant::now();
            // The buffer holds only complete lines, so reopening never splits a line across files.
            if let Err(error) = to.flush().and_then(|()| to.get_mut().reopen_if_rotated()) {
                log_failure(Err(error));
            }
        }
        let Some(first) = first else {
            continue;
        };
        // Limit the batch, so that the rotation check also runs under constant load.
        for entry in std::iter::once(first).chain(lines.try_iter().take(QUEUE)) {
            log_failure(write_line(&entry, &mut to));
        }
        if let Err(error) = to.flush() {
            log_failure(Err(error));
        }
    }
}

fn write_line(entry: &Entry, to: &mut impl io::Write) -> io::Result<()> {
    let mut line = serde_json::to_vec(entry)?;
    line.push(b'\n');
    to.write_all(&line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &str) -> Box<Entry> {
        let (head, ()) = http::Request::get(path).body(()).unwrap().into_parts();
        let client = IpAddr::from([10, 0, 0, 1]);
        let id = HeaderValue::from_static("id");
        Box::new(Entry::begin(client, false, &head, &id))
    }

    #[test]
    fn a_rotated_file_is_reopened() {
        let folder = tempfile::tempdir().unwrap();
        let (now, before) = (folder.path().join("log"), folder.path().join("log.1"));
        let log = AccessLog::open(&now).unwrap();
        let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
        let until = |done: &dyn Fn() -> bool| {
            let begun = Instant::now();
            while !done() {
                assert!(begun.elapsed() < Duration::from_secs(20), "it takes too long");
                std::thread::yield_now();
            }
        };
        log.write(entry("/first"));
        until(&|| read(&now).contains("/first"));
        std::fs::rename(&now, &before).unwrap();
        until(&|| now.exists());
        log.write(entry("/second"));
        until(&|| read(&now).contains("/second"));
        assert!(!read(&now).contains("/first") && !read(&before).contains("/second"));
        assert_eq!(log.lost(), 0);
    }
}
