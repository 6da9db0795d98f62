//! The logs of removed containers, on disk. Nothing is held in memory, and all functions do blocking I/O.
//!
//! Each pod has a directory `logs/NAMESPACE_UID/` in the data directory, with its `receipt` and one file
//! `CONTAINER.ATTEMPT.log` per run, in Docker's format. The file's modification time is that of the container's removal.
//! An empty `CONTAINER.ATTEMPT.log.cut` says that earlier lines were dropped.

mod shares;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use skiff_api::logs::{KeptPod, KeptRun, is_plain};
use skiff_util::disk::{self, Durability, Space};

use crate::host::ignore_not_found;
use crate::runtime::Container;
use crate::runtime::docker::log_paths::{cut_mark, is_cut, oldest_first};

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

    fn create_pod_dir(&self, namespace: &str, uid: &str) -> io::Result<PathBuf> {
        let dir = self.pod_dir(namespace, uid);
        let dir = dir.ok_or(io::ErrorKind::InvalidFilename)?;
        // Logs may contain secrets.
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        Ok(dir)
    }

    pub(super) fn store_receipt(&self, namespace: &str, uid: &str, text: &str) -> io::Result<()> {
        let path = self.create_pod_dir(namespace, uid)?.join(RECEIPT);
        let draft = path.with_extension("draft");
        disk::replace(&path, &draft, 0o666, Durability::Cached, text.as_bytes())
    }

    /// Copies a container's log, whose newest file is `log`.
    pub(crate) fn keep(&self, container: &Container, log: &Path) -> io::Result<()> {
        let dir = self.create_pod_dir(&container.pod.namespace, &container.pod.uid)?;
        let target = dir.join(file_name(&container.name, container.attempt));
        if is_cut(log) {
            File::create(cut_mark(&target))?;
        }
        let limit = shares::budget(Space::of(&dir)?, 0);
        copy_end(&oldest_first(log), limit, &target, SystemTime::now())
    }

    /// The file of a run, if it is kept.
    pub(crate) fn find(&self, namespace: &str, uid: &str, run: &KeptRun) -> Option<PathBuf> {
        let runs = self.current_runs(&self.pod_dir(namespace, uid)?);
        runs.iter().find(|file| file.run == *run).map(RunFile::path)
    }

    /// The pods of a namespace that have runs which were removed within `period`. If `uid` is not empty, only that pod,
    /// and also without runs.
    pub(crate) fn list(&self, namespace: &str, uid: &str, period: Duration) -> Vec<KeptPod> {
        let prefix = format!("{namespace}_");
        let is_wanted = |dir: &PathBuf| {
            let found = last_name(dir).strip_prefix(&prefix);
            found.is_some_and(|found| uid.is_empty() || found == uid)
        };
        let read = |dir: PathBuf| {
            let recent = self.current_runs(&dir).into_iter().filter(|file| file.age <= period);
            let runs: Vec<KeptRun> = recent.map(|file| file.run).collect();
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
        let runs: Vec<RunFile> = dirs.iter().flat_map(|dir| runs_in(dir, now)).collect();
        let used = runs.iter().map(|file| file.bytes).sum();
        let space = Space::nearest(&self.dir).ok_or(io::ErrorKind::NotFound)?;
        let plan = shares::divide(runs, self.retention, shares::budget(space, used));
        for file in plan.removed {
            ignore_not_found(fs::remove_file(file.path()))?;
            ignore_not_found(fs::remove_file(cut_mark(&file.path())))?;
        }
        for (file, limit) in plan.cut {
            File::create(cut_mark(&file.path()))?;
            if limit < file.bytes {
                copy_end(&[file.path()], limit, &file.path(), now - file.age)?;
            }
        }
        let kept = plan.kept;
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
    /// The namespace and the container's name, which the pods of one service have in common.
    fn source(&self) -> (String, String) {
        let namespace = last_name(&self.pod_dir).split('_').next().unwrap_or_default();
        (namespace.to_owned(), self.run.container.clone())
    }

    fn path(&self) -> PathBuf {
        let name = file_name(&self.run.container, self.run.restart_count);
        self.pod_dir.join(name)
    }
}

/// Replaces `target` with at most the last `limit` bytes of `sources`. Readers skip a first record that is incomplete.
fn copy_end(sources: &[PathBuf], limit: u64, target: &Path, removed: SystemTime) -> io::Result<()> {
    let draft = target.with_extension("draft");
    let copy = || {
        let sizes = sources.iter().map(|path| Ok(fs::metadata(path)?.len()));
        let sizes = sizes.collect::<io::Result<Vec<u64>>>()?;
        let mut surplus = sizes.iter().sum::<u64>().saturating_sub(limit);
        if surplus > 0 {
            File::create(cut_mark(target))?;
        }
        let mut copy = File::create(&draft)?;
        for (path, size) in sources.iter().zip(sizes) {
            let mut source = File::open(path)?;
            surplus -= source.seek(SeekFrom::Start(surplus.min(size)))?;
            io::copy(&mut source, &mut copy)?;
        }
        copy.set_modified(removed)?;
        fs::rename(&draft, target)
    };
    copy().inspect_err(|_| drop(fs::remove_file(&draft)))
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
