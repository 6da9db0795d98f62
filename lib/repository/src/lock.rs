//! restic's locks: any number of shared ones, or one exclusive one for pruning.
//!
//! Safety does not depend on clocks. Whoever disregards a stale lock removes it first, and an operation confirms that its
//! own lock still exists around each step that relies on it.

use std::io::{self, ErrorKind};

use serde::{Deserialize, Serialize};

use crate::format::{HOST, Id, Time};
use crate::repository::Repository;
use crate::storage::{Kind, if_exists};

/// The age at which restic considers a lock abandoned.
const STALE_SECONDS: i64 = 30 * 60;
/// The age at which a lock is replaced by a new one.
const REFRESH_SECONDS: i64 = 4 * 60;
/// How often the locks are listed again because one was replaced or removed meanwhile.
const ATTEMPTS: usize = 10;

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
pub(crate) struct Held {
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
        // The first check keeps a hopeless attempt from disturbing others. The second one decides.
        self.check_others(mode)?;
        self.held.set(Some(self.write_lock(mode)?));
        self.check_others(mode).inspect_err(|_| self.release())
    }

    fn write_lock(&self, mode: Mode) -> io::Result<Held> {
        let (time, exclusive) = (Time::now(), mode == Mode::Exclusive);
        let id = self.save(
            Kind::Lock,
            &LockFile {
                time,
                exclusive,
                hostname: HOST.into(),
            },
        )?;
        Ok(Held { id, time, mode })
    }

    fn check_others(&self, mode: Mode) -> io::Result<()> {
        for _ in 0..ATTEMPTS {
            let (own, mut has_changed) = (self.held.get().map(|held| held.id), false);
            for (id, _) in self
                .storage
                .list(Kind::Lock)?
                .into_iter()
                .filter(|(id, _)| Some(*id) != own)
            {
                let other = crate::damage(if_exists(self.load::<LockFile>(Kind::Lock, id)))?;
                match other
                    .map_err(|error| io::Error::other(format!("{error}; delete that file")))?
                {
                    None => has_changed = true,
                    Some(other) if age_seconds(other.time) > STALE_SECONDS => {
                        self.remove(Kind::Lock, id)?;
                        has_changed = true;
                    }
                    Some(LockFile {
                        time,
                        exclusive,
                        hostname,
                    }) if exclusive || mode == Mode::Exclusive => {
                        return Err(busy(format!(
                            "the repository was locked by {hostname} at {time:.0}; an abandoned lock expires after {} minutes",
                            STALE_SECONDS / 60
                        )));
                    }
                    Some(_) => {}
                }
            }
            if !has_changed {
                return Ok(());
            }
        }
        Err(busy("the repository's locks keep changing"))
    }

    /// Fails unless the lock has been held without interruption. Also waits for the upload of the last pack.
    pub(crate) fn confirm_lock(&self) -> io::Result<()> {
        let own = self.held.get().map(|held| held.id);
        match self
            .storage
            .list(Kind::Lock)?
            .iter()
            .any(|(id, _)| Some(*id) == own)
        {
            true => Ok(()),
            false => Err(busy(
                "the lock on the repository has expired or was removed",
            )),
        }
    }

    pub(crate) fn refresh_lock(&self) -> io::Result<()> {
        let Some(old) = self
            .held
            .get()
            .filter(|held| age_seconds(held.time).abs() >= REFRESH_SECONDS)
        else {
            return Ok(());
        };
        // If the old lock still exists after the new one was written, there was no gap between them.
        let new = self.write_lock(old.mode)?;
        self.confirm_lock()
            .inspect_err(|_| drop(self.remove(Kind::Lock, new.id)))?;
        self.held.set(Some(new));
        self.remove(Kind::Lock, old.id)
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
