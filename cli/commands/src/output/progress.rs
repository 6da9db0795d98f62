//! Shows the progress of a long transfer on standard error: one updating line on a terminal, otherwise a new line at
//! intervals.

use std::io::{self, Read};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
pub(crate) use skiff_api::quantity::size;
use skiff_client::{ByteStream, Client, ClientError, Request, Upload};
use skiff_operations::Copied;
use skiff_operations::data::transfer::next_chunk;
use tokio::time::timeout;

use crate::output::error::CliError;
use crate::output::print;

/// Interval between updates on a terminal.
const TERMINAL_EVERY: Duration = Duration::from_millis(500);
/// Interval between lines when standard error is not a terminal.
const LOG_EVERY: Duration = Duration::from_secs(4);
/// Maximum time without upload progress. The server gives up on a stalled node sooner than this, so the user sees the
/// server's error, which names the cause.
const UPLOAD_IDLE_MAX: Duration = Duration::from_secs(20 * 60);

/// Displays the progress of a transfer. A short transfer shows nothing.
pub struct Meter {
    line: print::Progress,
    every: Duration,
    began: Instant,
    shown_at: Instant,
    bytes: u64,
    /// The expected size in bytes, if known.
    pub(crate) total: Option<u64>,
}

impl Meter {
    /// Begins a transfer of `total` bytes, if that is known.
    pub fn new(total: Option<u64>) -> Self {
        Self {
            line: print::Progress::default(),
            every: if print::stderr_is_terminal() { TERMINAL_EVERY } else { LOG_EVERY },
            began: Instant::now(),
            shown_at: Instant::now(),
            bytes: 0,
            total,
        }
    }

    /// Counts bytes that have been transferred.
    pub fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes as u64, "");
    }

    /// Shows a server's progress report.
    pub(crate) fn report(&mut self, report: &Copied) {
        self.total = report.total;
        if report.bytes > 0 || !report.retrying.is_empty() {
            self.set(report.bytes, &report.retrying);
        }
    }

    /// Updates the byte count. `retrying` is the error that is delaying the transfer, or empty.
    pub(crate) fn set(&mut self, bytes: u64, retrying: &str) {
        self.bytes = bytes;
        if self.shown_at.elapsed() >= self.every {
            self.shown_at = Instant::now();
            let line = describe(bytes, self.total, self.began.elapsed(), retrying);
            self.line.show(&line);
        }
    }
}

fn describe(bytes: u64, total: Option<u64>, elapsed: Duration, retrying: &str) -> String {
    /// Maximum line length, because a line that wraps cannot be overwritten.
    const COLUMNS: usize = 79;
    let amount = match total.filter(|total| *total >= bytes.max(1)) {
        Some(total) => {
            let percent = u128::from(bytes) * 100 / u128::from(total);
            format!("{} of {} ({percent}%)", size(bytes), size(total))
        }
        None => size(bytes),
    };
    let rate = u128::from(bytes) * 1000 / elapsed.as_millis().max(1);
    let rate = size(rate.try_into().unwrap_or(u64::MAX));
    let seconds = elapsed.as_secs();
    let line = match retrying {
        "" if total == Some(bytes.max(1)) => {
            format!("Copied {}; waiting for the cluster to finish ({seconds}s)", size(bytes))
        }
        "" => format!("Copied {amount} in {seconds}s, {rate}/s"),
        cause => format!("Copied {amount} in {seconds}s, retrying: {cause}"),
    };
    line.chars().take(COLUMNS).collect()
}

/// A reader that displays how many bytes were read.
pub(crate) struct Metered<R>(R, Meter);

impl<R> Metered<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self(reader, Meter::new(None))
    }
}

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|length| self.1.add(*length))
    }
}

/// Passes each chunk of a response of about `total` bytes to `write`.
pub(crate) async fn download(
    mut stream: ByteStream,
    total: Option<u64>,
    mut write: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut meter = Meter::new(total);
    while let Some(chunk) = next_chunk(&mut stream).await? {
        write(&chunk)?;
        meter.add(chunk.len());
    }
    Ok(())
}

/// Uploads a large body and returns the response. There is no overall deadline, only an idle timeout.
pub(crate) async fn upload(
    client: &Client,
    mut request: Request,
    body: Upload,
    total: Option<u64>,
) -> Result<Bytes, ClientError> {
    request.timeout = Duration::MAX;
    let sent = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sent);
    let body = body.inspect_ok(move |piece| {
        counter.fetch_add(piece.len() as u64, Ordering::Relaxed);
    });
    let mut uploading = pin!(client.upload(&request, body.boxed()));
    let (mut meter, mut active_at) = (Meter::new(total), Instant::now());
    while active_at.elapsed() < UPLOAD_IDLE_MAX {
        if let Ok(answer) = timeout(TERMINAL_EVERY, &mut uploading).await {
            return answer;
        }
        let bytes = sent.load(Ordering::Relaxed);
        if bytes > meter.bytes {
            active_at = Instant::now();
        }
        meter.set(bytes, "");
    }
    Err(ClientError::Timeout { server: "the server".into(), after: UPLOAD_IDLE_MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_shows_the_share_only_while_the_expected_size_holds() {
        #[rustfmt::skip]
        let cases = [
            (5_000_000, Some(20_000_000), "", "Copied 4.7 MiB of 19.0 MiB (25%) in 10s, 488.2 KiB/s"),
            (25_100_000, Some(20_000_000), "", "Copied 23.9 MiB in 10s, 2.3 MiB/s"),
            (5_000_000, Some(5_000_000), "", "Copied 4.7 MiB; waiting for the cluster to finish (10s)"),
            (0, Some(0), "", "Copied 0.0 KiB in 10s, 0.0 KiB/s"),
            (1_000_000, None, "503 SlowDown", "Copied 976.5 KiB in 10s, retrying: 503 SlowDown"),
        ];
        for (bytes, total, retrying, line) in cases {
            assert_eq!(describe(bytes, total, Duration::from_secs(10), retrying), line);
        }
    }
}
