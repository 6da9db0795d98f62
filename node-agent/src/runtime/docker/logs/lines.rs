//! Reassembles log lines from Docker's records. A record holds at most 16 KiB of text, so a longer line spans several.
//! Pure.

use std::borrow::Cow;

use bytes::BytesMut;
use serde::Deserialize;
use skiff_api::Millis;

use crate::runtime::{LogChunk, LogStream};

/// Lines longer than this many bytes are emitted in parts, because a container may never write a newline.
const LINE_MAX: usize = 256 * 1024;

/// One record of Docker's `json-file` log driver.
#[derive(Deserialize)]
struct Record<'a> {
    #[serde(borrow, default)]
    log: Cow<'a, str>,
    #[serde(borrow)]
    stream: Cow<'a, str>,
    #[serde(borrow)]
    time: Cow<'a, str>,
}

impl<'a> Record<'a> {
    /// Parses a record. Returns `None` if it is corrupt, for example after a power loss.
    fn read(line: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(line).ok()
    }

    fn stream(&self) -> LogStream {
        match &*self.stream {
            "stderr" => LogStream::Stderr,
            _ => LogStream::Stdout,
        }
    }

    fn ends_line(&self) -> bool {
        self.log.ends_with('\n')
    }
}

/// One value each for stdout and stderr.
#[derive(Debug, Default)]
struct PerStream<T> {
    stdout: T,
    stderr: T,
}

impl<T> PerStream<T> {
    fn of(&mut self, stream: LogStream) -> &mut T {
        match stream {
            LogStream::Stdout => &mut self.stdout,
            LogStream::Stderr => &mut self.stderr,
        }
    }
}

/// Detects which records start a new line.
#[derive(Debug, Default)]
pub(super) struct LineStarts {
    /// Whether each stream is in the middle of a line.
    open: PerStream<bool>,
}

impl LineStarts {
    /// Consumes the next record and returns whether it starts a line.
    pub(super) fn starts_line(&mut self, record: &[u8]) -> bool {
        let Some(record) = Record::read(record) else {
            return false;
        };
        let open = self.open.of(record.stream());
        !std::mem::replace(open, !record.ends_line())
    }
}

/// Assembles lines from records, even if stdout and stderr are interleaved.
#[derive(Debug)]
pub(super) struct Lines {
    timestamps: bool,
    since: Option<Millis>,
    /// Whether lines are missing before the next record.
    is_after_gap: bool,
    open: PerStream<PartialLine>,
    completed: Vec<(LogStream, BytesMut)>,
}

/// An incomplete line.
#[derive(Debug, Default)]
struct PartialLine {
    text: BytesMut,
    /// Whether the line has started. Its first part may already have been emitted.
    begun: bool,
}

impl Lines {
    /// Creates the line assembler. If `timestamps` is set, each line is prefixed with its time. Records older than
    /// `since` are skipped.
    pub(super) fn new(timestamps: bool, since: Option<Millis>) -> Self {
        let (open, completed) = Default::default();
        Self { timestamps, since, is_after_gap: false, open, completed }
    }

    /// Starts the output with a line that has only the time of the first record, unless that is before `since`.
    pub(super) fn begin_after_gap(&mut self) {
        self.is_after_gap = true;
    }

    /// Adds the next record of the log.
    pub(super) fn push(&mut self, record: &[u8]) {
        let Some(record) = Record::read(record) else {
            return;
        };
        let is_after_gap = std::mem::take(&mut self.is_after_gap);
        if let Some(since) = self.since {
            if Millis::parse(&record.time).is_some_and(|at| at < since) {
                return;
            }
            self.since = None;
        }
        let stream = record.stream();
        if is_after_gap {
            self.completed.push((stream, format!("{}\n", record.time).as_str().into()));
        }
        let open = self.open.of(stream);
        if self.timestamps && !open.begun {
            open.text.extend_from_slice(stamp(&record.time).as_bytes());
        }
        open.text.extend_from_slice(record.log.as_bytes());
        open.begun = !record.ends_line();
        if !open.begun || open.text.len() >= LINE_MAX {
            let text = open.text.split();
            match self.completed.last_mut() {
                Some((last, before)) if *last == stream => before.unsplit(text),
                _ => self.completed.push((stream, text)),
            }
        }
    }

    /// Takes the lines completed since the last call.
    pub(super) fn completed(&mut self) -> impl Iterator<Item = LogChunk> + use<> {
        std::mem::take(&mut self.completed).into_iter().map(chunk)
    }

    /// Takes the remaining text that has no final newline.
    pub(super) fn rest(&mut self) -> impl Iterator<Item = LogChunk> + use<> {
        let rest = [LogStream::Stdout, LogStream::Stderr]
            .map(|stream| (stream, self.open.of(stream).text.split()))
            .into_iter()
            .filter(|(_, text)| !text.is_empty());
        rest.map(chunk)
    }
}

fn chunk((stream, text): (LogStream, BytesMut)) -> LogChunk {
    let bytes = text.freeze();
    LogChunk { stream, bytes }
}

/// Formats a timestamp prefix of fixed width, restoring the trailing zeros that Docker omits.
fn stamp(time: &str) -> String {
    let time = time.trim_end_matches('Z');
    let (seconds, nanos) = time.split_once('.').unwrap_or((time, ""));
    format!("{seconds}.{nanos:0<9}Z ")
}

#[cfg(test)]
mod tests;
