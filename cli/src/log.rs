//! The log of the long-running commands. One thread writes it, so that a blocked standard error stops nothing else. That
//! happens when its disk hangs, its reader stops, or a helper process hangs in a write to the same file.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use tracing_subscriber::fmt::writer::BoxMakeWriter;

use crate::args::LogArgs;

/// How long a caller waits for its line. Waiting keeps the last line before an exit or an abort.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// The lines that are kept while the log is blocked. Later ones are dropped.
const QUEUE_LINES: usize = 500;

/// Sets up logging to standard error, as text or JSON.
pub(crate) fn start(args: &LogArgs, default: &str) {
    let wanted = args.log.as_deref().filter(|filter| !filter.is_empty());
    let filter = tracing_subscriber::EnvFilter::new(wanted.unwrap_or(default));
    let writer = match Log::start(io::stderr(), WRITE_TIMEOUT) {
        Ok(log) => BoxMakeWriter::new(Arc::new(log)),
        Err(_) => BoxMakeWriter::new(io::stderr),
    };
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(skiff_commands::output::print::stderr_is_terminal())
        // Reporting a failed write would panic, and helper processes may outlive the reader of their log.
        .log_internal_errors(false)
        .with_writer(writer);
    // If logging is already set up in this process, the first setup stays.
    let started = if args.log_json { log.json().try_init() } else { log.compact().try_init() };
    started.ok();
}

/// Passes each write, which is one line, to the writing thread.
struct Log {
    lines: SyncSender<Line>,
    backlog: Arc<Backlog>,
    timeout: Duration,
}

struct Line {
    text: Vec<u8>,
    written: SyncSender<()>,
}

#[derive(Default)]
struct Backlog {
    /// Set from a timeout until the queue is empty. No caller waits meanwhile.
    is_blocked: AtomicBool,
    dropped_lines: AtomicU64,
}

impl Log {
    fn start(out: impl Write + Send + 'static, timeout: Duration) -> io::Result<Self> {
        let (lines, queue) = sync_channel(QUEUE_LINES);
        let backlog = Arc::<Backlog>::default();
        let shared = Arc::clone(&backlog);
        let thread = std::thread::Builder::new().name("log".into());
        thread.spawn(move || write_lines(&queue, &shared, out))?;
        Ok(Self { lines, backlog, timeout })
    }
}

impl Write for &Log {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let (written, confirmation) = sync_channel(1);
        let line = Line { text: text.to_vec(), written };
        if self.lines.try_send(line).is_err() {
            self.backlog.dropped_lines.fetch_add(1, Relaxed);
        } else if !self.backlog.is_blocked.load(Relaxed)
            && confirmation.recv_timeout(self.timeout).is_err()
        {
            self.backlog.is_blocked.store(true, Relaxed);
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_lines(queue: &Receiver<Line>, backlog: &Backlog, mut out: impl Write) {
    for first in queue {
        for line in std::iter::once(first).chain(queue.try_iter()) {
            out.write_all(&line.text).ok();
            line.written.send(()).ok();
        }
        let lines = backlog.dropped_lines.swap(0, Relaxed);
        if lines > 0 {
            // The log still counts as blocked, so this thread does not wait for itself.
            tracing::warn!(lines, "dropped lines while the log was blocked");
        }
        backlog.is_blocked.store(false, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A destination whose writes wait until the test has room for them.
    struct Reader(SyncSender<String>);

    impl Write for Reader {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            let line = String::from_utf8(text.to_vec()).unwrap();
            self.0.send(line).map_err(io::Error::other)?;
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_line_is_written_before_its_caller_continues() {
        let (out, read) = sync_channel(1);
        let log = Log::start(Reader(out), Duration::from_secs(600)).unwrap();
        for number in 0..100 {
            (&log).write_all(number.to_string().as_bytes()).unwrap();
            assert_eq!(read.try_recv(), Ok(number.to_string()));
        }
    }

    #[test]
    fn a_blocked_log_keeps_its_first_lines_and_counts_the_others() {
        let (out, read) = sync_channel(0);
        let log = Log::start(Reader(out), WRITE_TIMEOUT).unwrap();
        let total = 100 * QUEUE_LINES;
        for number in 0..total {
            (&log).write_all(number.to_string().as_bytes()).unwrap();
        }
        let dropped = log.backlog.dropped_lines.load(Relaxed);
        drop(log);
        let kept: Vec<_> = read.iter().map(|line| line.parse::<usize>().unwrap()).collect();
        assert_eq!(kept[..QUEUE_LINES], (0..QUEUE_LINES).collect::<Vec<_>>());
        assert!(kept.len() <= QUEUE_LINES + 1);
        assert_eq!(kept.len() as u64 + dropped, total as u64);
    }
}
