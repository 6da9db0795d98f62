//! The log of a simulated container, which can be followed while it grows.

use bytes::Bytes;
use futures_util::stream;
use skiff_api::Millis;
use tokio::sync::watch;

use crate::runtime::{LogChunk, LogOptions, LogStream, RuntimeStream};

/// A container's log.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    /// The lines so far.
    pub(super) lines: Vec<Line>,
    /// Whether the container has exited, so that no more lines follow.
    pub(super) ended: bool,
}

impl Log {
    pub(super) fn bytes(&self) -> i64 {
        let bytes = self.lines.iter().map(|line| line.text.len()).sum::<usize>();
        i64::try_from(bytes).unwrap_or(i64::MAX)
    }
}

/// One log line, including its newline.
#[derive(Clone, Debug)]
pub(super) struct Line {
    pub(super) at: Millis,
    pub(super) stream: LogStream,
    pub(super) text: Bytes,
}

/// Streams the part of the log that `options` selects, one chunk per line.
pub(super) fn read(log: watch::Receiver<Log>, options: &LogOptions) -> RuntimeStream<LogChunk> {
    let (follow, since, timestamps) = (options.follow, options.since, options.timestamps);
    let lines = log.borrow().lines.len();
    let tail = options.tail.and_then(|tail| usize::try_from(tail).ok());
    let tail = tail.unwrap_or(usize::MAX);
    let first = lines.saturating_sub(tail);
    Box::pin(stream::unfold((log, first), move |(mut log, mut next)| async move {
        loop {
            let (line, ended) = {
                let log = log.borrow_and_update();
                (log.lines.get(next).cloned(), log.ended)
            };
            next += 1;
            match line {
                Some(line) if since.is_some_and(|since| line.at < since) => {}
                Some(line) => return Some((Ok(line.chunk(timestamps)), (log, next))),
                None if ended || !follow => return None,
                None => {
                    next -= 1;
                    log.changed().await.ok()?;
                }
            }
        }
    }))
}

impl Line {
    fn chunk(self, timestamps: bool) -> LogChunk {
        let bytes = if timestamps {
            let mut stamped = format!("{} ", self.at.rfc3339_micro()).into_bytes();
            stamped.extend_from_slice(&self.text);
            stamped.into()
        } else {
            self.text
        };
        LogChunk { stream: self.stream, bytes }
    }
}
