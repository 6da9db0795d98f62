//! restic's locks: any number of shared ones, or one exclusive one for pruning.
//!
//! Safety does not depend on clocks. Whoever disregards a stale lock that conflicts removes it first, and an operation
//! confirms that its own lock still exists around each step that relies on it. Shared locks that cannot be removed, as in
//! an append-only bucket, stop only pruning.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use serde::{Deserialize, Serialize};

use crate::format::{HOST, Id, Time};
use crate::repository::Repository;
use crate::storage::{Kind, if_exists};
use crate::{context, damage};

/// The age at which restic considers a lock abandoned.
const STALE_SECONDS: i64 = 30 * 60;
/// The age at which a lock is replaced by a new one.
const REFRESH_SECONDS: i64 = 4 * 60;
/// How often the locks are listed again because one was replaced or removed meanwhile.
const ATTEMPTS: usize = 10;
/// How many stale locks an operation removes although they do not conflict. Each takes a request.
const CLEANUP_MAX: usize = 16;

/// The times of the locks that were read and do not conflict.
type Compatible = BTreeMap<Id, Time>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Shared,
    Exclusive,
}

/// A file in `locks/`.
#[derive(Serialize, Deserialize)]
pub(crate) struct LockFile {
    pub(crate) time: Time,
    pub(crate) exclusive: bool,
    #[serde(default)]
    pub(crate) hostname: String,
}

/// The operation's own lock.
#[derive(Clone, Copy)]
pub(crate) struct OwnLock {
    id: Id,
    pub(crate) time: Time,
    mode: Mode,
}

fn age_seconds(time: Time) -> i64 {
    Time::now().0.as_second() - time.0.as_second()
}

fn busy(why: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::ResourceBusy, why.into())
}

impl Repository<'_> {
    /// Takes a lock until the repository is dropped. Fails with `ResourceBusy` if another lock conflicts.
    pub(crate) fn lock(&self, mode: Mode) -> io::Result<()> {
        let mut compatible = Compatible::new();
        // The first check keeps a hopeless attempt from disturbing others. The second one decides.
        self.check_others(mode, &mut compatible)?;
        self.held.set(Some(self.write_lock(mode)?));
        self.check_others(mode, &mut compatible).inspect_err(|_| self.release())?;
        self.clean_up(compatible);
        Ok(())
    }

    /// Removes every lock, however new.
    pub(crate) fn remove_locks(&self) -> io::Result<()> {
        self.list(Kind::Lock)?.into_iter().try_for_each(|lock| self.remove(Kind::Lock, lock.id))
    }

    /// Removes stale locks until one fails. The oldest go first, because a bucket may protect objects for some time.
    fn clean_up(&self, compatible: Compatible) {
        let mut stale: Vec<_> = compatible.into_iter().collect();
        stale.retain(|(_, time)| age_seconds(*time) > STALE_SECONDS);
        stale.sort_unstable_by_key(|(_, time)| *time);
        for (id, _) in stale.into_iter().take(CLEANUP_MAX) {
            if self.remove(Kind::Lock, id).is_err() {
                break;
            }
        }
    }

    fn write_lock(&self, mode: Mode) -> io::Result<OwnLock> {
        let (time, exclusive) = (Time::now(), mode == Mode::Exclusive);
        let id = self.save(Kind::Lock, &LockFile { time, exclusive, hostname: HOST.into() })?;
        Ok(OwnLock { id, time, mode })
    }

    fn check_others(&self, mode: Mode, compatible: &mut Compatible) -> io::Result<()> {
        for _ in 0..ATTEMPTS {
            let own = self.held.get().map(|held| held.id);
            let mut files = self.list(Kind::Lock)?;
            files.retain(|file| Some(file.id) != own && !compatible.contains_key(&file.id));
            let mut has_changed = false;
            self.load_each::<LockFile>(&files, |file, other| {
                match damage(if_exists(other))? {
                    // An interrupted upload leaves an empty file on some stores. It is read all the same, because a
                    // directory also lists a lock that has just been replaced as empty.
                    Err(_) if file.length == 0 => {}
                    Err(error) => {
                        return Err(io::Error::other(format!("{error}; delete that file")));
                    }
                    Ok(None) => has_changed = true,
                    Ok(Some(other)) if other.exclusive || mode == Mode::Exclusive => {
                        self.remove_conflicting(file.id, &other)?;
                        has_changed = true;
                    }
                    Ok(Some(other)) => {
                        compatible.insert(file.id, other.time);
                    }
                }
                Ok(())
            })?;
            if !has_changed {
                return Ok(());
            }
        }
        Err(busy("the repository's locks keep changing"))
    }

    /// Fails with `ResourceBusy` unless the lock is stale.
    fn remove_conflicting(&self, id: Id, lock: &LockFile) -> io::Result<()> {
        let LockFile { time, hostname, .. } = lock;
        if age_seconds(*time) <= STALE_SECONDS {
            return Err(busy(format!(
                "the repository was locked by {hostname} at {time:.0}; an abandoned lock expires after {} minutes",
                STALE_SECONDS / 60
            )));
        }
        let what =
            "cannot remove an abandoned lock (run `restic unlock` with keys that may delete)";
        self.remove(Kind::Lock, id).map_err(|error| context(what, &error))
    }

    /// Fails unless the lock has been held without interruption. Also waits for the upload of the last pack.
    pub(crate) fn confirm_lock(&self) -> io::Result<()> {
        let own = self.held.get().map(|held| held.id);
        if self.storage.list(Kind::Lock)?.iter().any(|(id, _)| Some(*id) == own) {
            Ok(())
        } else {
            Err(busy("the lock on the repository has expired or was removed"))
        }
    }

    pub(crate) fn refresh_lock(&self) -> io::Result<()> {
        let Some(old) =
            self.held.get().filter(|held| age_seconds(held.time).abs() >= REFRESH_SECONDS)
        else {
            return Ok(());
        };
        // If the old lock still exists after the new one was written, there was no gap between them.
        let new = self.write_lock(old.mode)?;
        self.confirm_lock().inspect_err(|_| drop(self.remove(Kind::Lock, new.id)))?;
        self.held.set(Some(new));
        let removed = self.remove(Kind::Lock, old.id);
        match old.mode {
            Mode::Shared => Ok(()),
            Mode::Exclusive => removed,
        }
    }

    fn release(&self) {
        if let Some(held) = self.held.take() {
            // After a failure, the server tries again. Then the lock expires.
            drop(self.remove(Kind::Lock, held.id));
        }
    }
}

impl Drop for Repository<'_> {
    fn drop(&mut self) {
        self.release();
    }
}
