//! Reads rotated log files, from newest to oldest named `log`, `log.1`, `log.2`. Docker writes only to `log`, and
//! renames all files when it is full.

use std::collections::VecDeque;
use std::io::{self, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::time::Instant;

use super::POLL_INTERVAL;
use super::lines::LineStarts;
use crate::runtime::docker::log_paths::rotated;

/// Maximum number of log files kept open, so that a slow client can still read them after Docker deletes them. They
/// hold up to 160 MB of disk space.
const HELD_MAX: usize = 16;

/// Bytes per read.
const BLOCK: usize = 64 * 1024;

/// Longer records are discarded as corrupt. A real record has at most 16 KiB of text before JSON escaping.
const RECORD_MAX: usize = 1024 * 1024;

/// The log files that remain to be read, oldest first.
#[derive(Debug)]
pub(super) struct Files {
    path: PathBuf,
    open: VecDeque<LogFile>,
    /// Whether to also open files that are created later.
    follow: bool,
    checked_at: Instant,
}

#[derive(Debug)]
struct LogFile {
    file: File,
    /// Device and inode. They identify the file across renames.
    id: (u64, u64),
    /// The start of an incomplete record.
    rest: Vec<u8>,
}

impl Files {
    /// Opens all existing files of the log.
    pub(super) async fn open(path: PathBuf, follow: bool) -> io::Result<Self> {
        let mut files = Self { path, open: VecDeque::new(), follow, checked_at: Instant::now() };
        files.find().await?;
        if files.open.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(files)
    }

    /// If the log is being followed, opens the log files created since the last check, before Docker's rotation deletes
    /// them.
    pub(super) async fn open_rotated(&mut self) -> io::Result<()> {
        self.checked_at = Instant::now();
        if self.follow {
            self.find().await?;
        }
        Ok(())
    }

    /// Opens the files that are newer than the last open one. Scans from newest to oldest, so that a concurrent
    /// rotation makes a file appear twice instead of being skipped.
    async fn find(&mut self) -> io::Result<()> {
        let last = self.open.back().map(|file| file.id);
        let mut newer: Vec<LogFile> = Vec::new();
        for number in 0.. {
            let file = match File::open(rotated(&self.path, number)).await {
                Ok(file) => file,
                // During a rotation, `log` briefly does not exist.
                Err(error) if error.kind() == io::ErrorKind::NotFound && number == 0 => continue,
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(error) => return Err(error),
            };
            let found = file.metadata().await?;
            let id = (found.dev(), found.ino());
            if Some(id) == last {
                break;
            }
            if newer.last().is_none_or(|newer| newer.id != id) {
                let rest = Vec::new();
                newer.push(LogFile { file, id, rest });
            }
        }
        let capacity = HELD_MAX.saturating_sub(self.open.len());
        self.open.extend(newer.into_iter().rev().take(capacity));
        Ok(())
    }

    /// The next complete records, or `None` if there are no more yet.
    pub(super) async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.checked_at.elapsed() >= POLL_INTERVAL {
            self.open_rotated().await?;
        }
        while let Some(first) = self.open.front_mut() {
            if let Some(records) = first.next().await? {
                return Ok(Some(records));
            }
            // Keep the newest file open. An older one is complete and can be dropped.
            if self.open.len() == 1 {
                break;
            }
            self.open.pop_front();
        }
        Ok(None)
    }

    /// Skips ahead to the last `count` lines.
    pub(super) async fn skip_to_last(&mut self, count: u64) -> io::Result<()> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        // The starts of the last lines, as file index and byte offset.
        let mut begins = VecDeque::new();
        let mut lines = LineStarts::default();
        let mut end = (0, 0);
        for (number, file) in self.open.iter_mut().enumerate() {
            end = (number, 0);
            while let Some(records) = file.next().await? {
                for record in records.split_inclusive(|byte| *byte == b'\n') {
                    if lines.starts_line(record) {
                        begins.push_back(end);
                    }
                    if begins.len() > count {
                        begins.pop_front();
                    }
                    end.1 += record.len() as u64;
                }
            }
        }
        let (number, byte) = begins.front().copied().unwrap_or(end);
        self.open.drain(..number);
        for (number, file) in self.open.iter_mut().enumerate() {
            file.rest.clear();
            let byte = if number == 0 { byte } else { 0 };
            file.file.seek(SeekFrom::Start(byte)).await?;
        }
        Ok(())
    }
}

impl LogFile {
    async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            self.rest.reserve(BLOCK);
            if self.file.read_buf(&mut self.rest).await? == 0 {
                // Free the buffer while idle: many clients may be following logs.
                self.rest.shrink_to_fit();
                return Ok(None);
            }
            if let Some(end) = self.rest.iter().rposition(|byte| *byte == b'\n') {
                let rest = self.rest.split_off(end + 1);
                return Ok(Some(std::mem::replace(&mut self.rest, rest)));
            }
            if self.rest.len() > RECORD_MAX {
                self.rest.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests;
