//! The last lines of removed containers, on disk. Nothing is held in memory, and all functions do blocking I/O.
//!
//! Each pod has a directory `logs/NAMESPACE_UID/` in the data directory, with its `receipt` and one file
//! `CONTAINER.ATTEMPT.log` per run. A file is the end of Docker's log file, in the same format.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use skiff_api::logs::{KeptPod, KeptRun, PODS_MAX, is_plain};
use skiff_util::disk::{self, Durability};

use crate::host::ignore_not_found;
use crate::runtime::Container;

/// Bytes kept of one run: some thousand lines. Copying them takes about a millisecond.
const RUN_BYTES_MAX: u64 = 512 << 10;
/// Bytes kept on one node. The oldest runs are removed first.
const TOTAL_BYTES_MAX: u64 = 64 << 20;
/// Runs kept of one container, so that a crash loop does not displace the logs of other pods.
const RUNS_MAX: usize = 3;
/// The name of a pod's receipt file.
const RECEIPT: &str = "receipt";

/// The directory of kept logs. The default keeps nothing.
#[derive(Clone, Debug, Default)]
pub struct KeptLogs {
    dir: PathBuf,
    retention: Duration,
}

/// The file of one run.
#[derive(Clone, Debug)]
struct RunFile {
    pod_dir: PathBuf,
    run: KeptRun,
    bytes: u64,
    age: Duration,
}

impl KeptLogs {
    /// The logs in an agent's data directory. A `retention` of zero keeps nothing.
    #[must_use]
    pub fn new(data_dir: &Path, retention: Duration) -> Self {
        let dir = data_dir.join("logs");
        Self { dir, retention }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.retention.is_zero()
    }

    fn pod_dir(&self, namespace: &str, uid: &str) -> Option<PathBuf> {
        (is_plain(namespace) && is_plain(uid)).then(|| self.dir.join(format!("{namespace}_{uid}")))
    }

    /// Writes a file of a pod. Readers never see a part of it.
    fn write(&self, namespace: &str, uid: &str, name: &str, content: &[u8]) -> io::Result<()> {
        let dir = self.pod_dir(namespace, uid);
        let dir = dir.ok_or(io::ErrorKind::InvalidFilename)?;
        // Logs may contain secrets.
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let draft = dir.join("draft").with_extension(name.replace('.', "-"));
        disk::replace(&dir.join(name), &draft, 0o666, Durability::Cached, content)
    }

    pub(super) fn store_receipt(&self, namespace: &str, uid: &str, text: &str) -> io::Result<()> {
        self.write(namespace, uid, RECEIPT, text.as_bytes())
    }

    /// Copies the end of a container's log, whose newest file is `log`.
    pub(crate) fn keep(&self, container: &Container, log: &Path) -> io::Result<()> {
        let mut records = last_bytes(log, RUN_BYTES_MAX)?;
        let missing = RUN_BYTES_MAX.saturating_sub(records.len() as u64);
        let mut rotated = log.as_os_str().to_owned();
        rotated.push(".1");
        if let Ok(earlier) = last_bytes(rotated.as_ref(), missing) {
            records = [earlier, records].concat();
        }
        if records.len() as u64 == RUN_BYTES_MAX {
            let cut = records.iter().position(|byte| *byte == b'\n');
            records.drain(..cut.map_or(0, |at| at + 1));
        }
        let (pod, name) = (&container.pod, file_name(&container.name, container.attempt));
        self.write(&pod.namespace, &pod.uid, &name, &records)
    }

    /// The file of a run, if it is kept.
    pub(crate) fn find(&self, namespace: &str, uid: &str, run: &KeptRun) -> Option<PathBuf> {
        let runs = self.current_runs(&self.pod_dir(namespace, uid)?);
        runs.iter().find(|file| file.run == *run).map(RunFile::path)
    }

    /// The pods of a namespace that have kept runs. If `uid` is not empty, only that pod, and also without runs.
    pub(crate) fn list(&self, namespace: &str, uid: &str) -> Vec<KeptPod> {
        let prefix = format!("{namespace}_");
        let is_wanted = |dir: &PathBuf| {
            let found = last_name(dir).strip_prefix(&prefix);
            found.is_some_and(|found| uid.is_empty() || found == uid)
        };
        let read = |dir: PathBuf| {
            let runs: Vec<KeptRun> =
                self.current_runs(&dir).into_iter().map(|file| file.run).collect();
            if runs.is_empty() && uid.is_empty() {
                return None;
            }
            let receipt = fs::read_to_string(dir.join(RECEIPT)).ok()?;
            Some(KeptPod { receipt, runs })
        };
        entries(&self.dir).filter(is_wanted).filter_map(read).collect()
    }

    fn current_runs(&self, pod_dir: &Path) -> Vec<RunFile> {
        let mut runs = runs_in(pod_dir, SystemTime::now());
        runs.retain(|file| file.age < self.retention);
        runs
    }

    /// Removes the runs that exceed a limit, and then the directories without runs, unless their pod `exists`. Returns
    /// the time until the next run expires.
    pub(super) fn prune(
        &self,
        now: SystemTime,
        exists: impl Fn(&str) -> bool,
    ) -> io::Result<Option<Duration>> {
        let dirs: Vec<PathBuf> = entries(&self.dir).collect();
        let runs = dirs.iter().flat_map(|dir| runs_in(dir, now)).collect();
        let (kept, surplus) = within_limits(runs, self.retention);
        for file in surplus {
            ignore_not_found(fs::remove_file(file.path()))?;
        }
        let in_use: BTreeSet<&PathBuf> = kept.iter().map(|file| &file.pod_dir).collect();
        for dir in dirs.iter().filter(|dir| !in_use.contains(dir)) {
            let uid = last_name(dir).split_once('_').map(|(_, uid)| uid);
            if uid.is_some_and(|uid| is_plain(uid) && !exists(uid)) {
                ignore_not_found(fs::remove_dir_all(dir))?;
            }
        }
        let oldest = kept.iter().map(|file| file.age).max();
        Ok(oldest.map(|age| self.retention.saturating_sub(age)))
    }
}

impl RunFile {
    fn path(&self) -> PathBuf {
        let name = file_name(&self.run.container, self.run.restart_count);
        self.pod_dir.join(name)
    }
}

/// Splits the runs into those to keep and those to remove. Newer runs are preferred.
fn within_limits(mut runs: Vec<RunFile>, retention: Duration) -> (Vec<RunFile>, Vec<RunFile>) {
    runs.sort_by_key(|file| (file.age, Reverse(file.run.restart_count)));
    let mut pods: BTreeMap<PathBuf, BTreeMap<String, usize>> = BTreeMap::new();
    let mut bytes = 0;
    runs.into_iter().partition(|file| {
        let has_room = pods.len() < PODS_MAX || pods.contains_key(&file.pod_dir);
        if !has_room || file.age >= retention || bytes + file.bytes > TOTAL_BYTES_MAX {
            return false;
        }
        let containers = pods.entry(file.pod_dir.clone()).or_default();
        let count = containers.entry(file.run.container.clone()).or_default();
        *count += 1;
        if *count <= RUNS_MAX {
            bytes += file.bytes;
        }
        *count <= RUNS_MAX
    })
}

fn file_name(container: &str, attempt: u32) -> String {
    format!("{container}.{attempt}.log")
}

fn runs_in(pod_dir: &Path, now: SystemTime) -> Vec<RunFile> {
    let read = |path: PathBuf| {
        let (container, attempt) = last_name(&path).strip_suffix(".log")?.split_once('.')?;
        let metadata = fs::metadata(&path).ok()?;
        let age = now.duration_since(metadata.modified().ok()?);
        Some(RunFile {
            pod_dir: pod_dir.to_owned(),
            run: KeptRun { container: container.to_owned(), restart_count: attempt.parse().ok()? },
            bytes: metadata.len(),
            age: age.unwrap_or_default(),
        })
    };
    entries(pod_dir).filter_map(read).collect()
}

/// The paths in a directory; none if it cannot be read.
pub(super) fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn last_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

fn last_bytes(path: &Path, count: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(count);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(count).read_to_end(&mut bytes)?;
    Ok(bytes)
}
