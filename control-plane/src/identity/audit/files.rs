//! A rotated log file. Lines are buffered briefly in memory and written on a blocking thread.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use skiff_store::private;
use tokio::runtime::Handle;

use super::AuditConfig;
use crate::util::lock;

/// How long lines are buffered. They are lost if the server is killed in that time.
const FLUSH_DELAY: Duration = Duration::from_millis(10);
/// Delay before a failed write is retried.
const RETRY: Duration = Duration::from_secs(5);
/// Buffer limit in bytes, for a slow or full disk. Further lines are counted and dropped.
const BUFFER_MAX: usize = 8 << 20;

pub(crate) struct Log {
    path: PathBuf,
    file_bytes: u64,
    backups: u32,
    waiting: Mutex<PendingLines>,
    /// Held while the files are written, rotated or opened.
    disk: Mutex<()>,
}

#[derive(Default)]
struct PendingLines {
    lines: Vec<u8>,
    dropped: u64,
    has_writer: bool,
}

impl Log {
    pub(crate) fn new(path: PathBuf, config: &AuditConfig) -> Arc<Self> {
        Arc::new(Self {
            path,
            file_bytes: config.file_bytes,
            backups: config.backups,
            waiting: Mutex::default(),
            disk: Mutex::default(),
        })
    }

    /// Queues a line for writing.
    pub(crate) fn append(self: &Arc<Self>, line: &impl Serialize) {
        let mut waiting = lock(&self.waiting);
        if waiting.lines.len() > BUFFER_MAX
            || serde_json::to_writer(&mut waiting.lines, line).is_err()
        {
            waiting.dropped += 1;
            return;
        }
        waiting.lines.push(b'\n');
        if !waiting.has_writer
            && let Ok(runtime) = Handle::try_current()
        {
            waiting.has_writer = true;
            runtime.spawn(Arc::clone(self).write_until_empty());
        }
    }

    async fn write_until_empty(self: Arc<Self>) {
        let mut is_flushed = true;
        loop {
            tokio::time::sleep(if is_flushed { FLUSH_DELAY } else { RETRY }).await;
            let this = Arc::clone(&self);
            is_flushed = tokio::task::spawn_blocking(move || this.flush()).await.unwrap_or(false);
            let mut waiting = lock(&self.waiting);
            if waiting.lines.is_empty() {
                waiting.has_writer = false;
                return;
            }
        }
    }

    /// Writes the buffered lines and returns whether that succeeded. Blocks.
    pub(crate) fn flush(&self) -> bool {
        let _disk = lock(&self.disk);
        let lines = std::mem::take(&mut lock(&self.waiting).lines);
        let written = if lines.is_empty() { Ok(()) } else { self.write(&lines) };
        let mut waiting = lock(&self.waiting);
        let dropped = std::mem::take(&mut waiting.dropped);
        if written.is_err() {
            waiting.lines.splice(..0, lines);
        }
        drop(waiting);
        let file = self.path.display();
        if dropped > 0 {
            tracing::error!(%file, dropped, "audit log lines were dropped because the disk is slow or full");
        }
        if let Err(error) = &written {
            tracing::warn!(%file, %error, "cannot write the audit log; will retry");
        }
        written.is_ok()
    }

    fn write(&self, lines: &[u8]) -> io::Result<()> {
        let size = match fs::metadata(&self.path) {
            Ok(found) if found.len() < self.file_bytes => found.len(),
            Ok(_) => self.rotate().map(|()| 0)?,
            Err(_) => self.path.parent().map_or(Ok(()), private::make_dir).map(|()| 0)?,
        };
        let mut file = private::open_options().append(true).create(true).open(&self.path)?;
        // After a failed write, truncate the file to its previous size: a partial line would corrupt the next line.
        file.write_all(lines).inspect_err(|_| drop(file.set_len(size)))
    }

    fn rotate(&self) -> io::Result<()> {
        for age in (0..=self.backups).rev().filter(|age| self.name(*age).exists()) {
            if age == self.backups {
                fs::remove_file(self.name(age))?
            } else {
                fs::rename(self.name(age), self.name(age + 1))?
            }
        }
        Ok(())
    }

    /// Path of the file that was rotated `age` times: `audit.log`, `audit.log.1` and so on.
    fn name(&self, age: u32) -> PathBuf {
        if age == 0 { self.path.clone() } else { self.path.with_extension(format!("log.{age}")) }
    }

    /// Flushes the buffer and opens all log files, oldest first. Blocks.
    pub(crate) fn open(&self) -> Vec<File> {
        self.flush();
        let _disk = lock(&self.disk);
        (0..=self.backups).rev().flat_map(|age| File::open(self.name(age))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_buffered_for_the_disk_and_the_oldest_are_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditConfig { file_bytes: 4, backups: 2, policy_file: None };
        let log = Log::new(dir.path().join("audit/audit.log"), &config);
        let all = || log.open().iter().flat_map(io::read_to_string).collect::<Vec<_>>();
        fs::write(dir.path().join("audit"), "in the way").unwrap();
        log.append(&1);
        assert!(!log.flush());
        fs::remove_file(dir.path().join("audit")).unwrap();
        log.append(&2);
        assert_eq!(all(), ["1\n2\n"]);
        for line in 3..8 {
            log.append(&line);
            log.flush();
        }
        assert_eq!(all(), ["3\n4\n", "5\n6\n", "7\n"]);
    }
}
