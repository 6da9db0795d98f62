//! Opens the store: loads the checkpoint, opens the log, and starts the threads that replay it.

use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use raft::eraftpb::{ConfState, EntryType};
use raft::{GetEntriesContext, Storage};
use skiff_api::{Object, Revision};
use skiff_engine::State;
use tokio::sync::Semaphore;

use super::{Inner, READERS_MAX, StoreConfig, Threads};
use crate::checkpoint::{Checkpoint, Mark};
use crate::error::OpenError;
use crate::log::{self, Base, Log, LogView, Preparer};
use crate::raft::{
    Applier, CheckpointStatus, CheckpointTask, Checkpointer, Driver, Inbox, Node, OnApplied,
    Shared, Unfinished, Writer,
};
use crate::snapshot::StateAt;

/// Timeout for a single-member group to replay its log and become ready.
const READY_LIMIT: Duration = Duration::from_secs(120);
/// How long to wait for the directory lock. A killed server releases it only after its last disk write completes.
const LOCK_LIMIT: Duration = Duration::from_secs(2);
const LOCK_RETRY: Duration = Duration::from_millis(20);
/// Batch size for scanning log entries at startup.
const SCAN_BYTES: u64 = 4 << 20;
/// Capacity of the checkpoint task queue. Each task holds a copy of the state, which would only go stale in a longer
/// queue.
const TASKS_QUEUED: usize = 1;

pub(super) fn resume(
    config: StoreConfig,
    stopped: Stopped,
    on_applied: OnApplied,
) -> Result<Inner, OpenError> {
    let alone = stopped.alone;
    let inner = start(connect(config, stopped, on_applied)?)?;
    if alone && !inner.shared.wait_until_leading(READY_LIMIT) {
        return Err(OpenError::NotReady);
    }
    Ok(inner)
}

/// The contents of a stopped member's directory.
pub struct Stopped {
    /// The member's Raft log.
    pub log: Log,
    /// The state to resume from: that of the newest checkpoint, or empty.
    pub at: StateAt,
    /// The position of the newest checkpoint.
    newest: Option<Mark>,
    /// See [`Applier::plain_until`].
    plain_until: Option<u64>,
    /// Whether this member is the group's only voter.
    alone: bool,
    /// The lock that keeps other processes out of the directory.
    pub lock: Box<dyn Send + Sync>,
}

/// Locks and reads the directory of a stopped member.
///
/// # Errors
/// [`OpenError`], with a message for the operator.
pub fn read(config: &mut StoreConfig) -> Result<Stopped, OpenError> {
    let lock = lock(config)?;
    let checkpoint = config.checkpoints.load().map_err(OpenError::Checkpoint)?;
    let (state, newest) = restore(checkpoint)?;
    let log = open_log(config, newest.as_ref())?;
    let alone = start_at(&log, newest.as_ref(), config.member)?;
    let plain = config.checkpoints.holds_plain();
    let plain = plain.map_err(OpenError::Checkpoint)?;
    let plain_until = log.plain_until().or(plain.then(|| log.view().last()));
    let mark = newest.clone();
    let mark = mark.unwrap_or_else(|| beginning(&log.view().base()));
    Ok(Stopped { log, at: StateAt { mark, state }, newest, plain_until, alone, lock })
}

fn lock(config: &StoreConfig) -> Result<Box<dyn Send + Sync>, OpenError> {
    let dir = config.dir.clone();
    let limit = Instant::now() + LOCK_LIMIT;
    if let Err(source) = config.disk.create_dir(&dir) {
        return Err(OpenError::Dir { dir, source });
    }
    loop {
        let source = match config.disk.lock(&dir.join("LOCK")) {
            Ok(guard) => return Ok(guard),
            Err(source) => source,
        };
        if source.kind() != std::io::ErrorKind::WouldBlock {
            return Err(OpenError::Dir { dir, source });
        }
        if Instant::now() >= limit {
            return Err(OpenError::InUse { dir });
        }
        std::thread::park_timeout(LOCK_RETRY);
    }
}

fn restore(checkpoint: Option<Checkpoint>) -> Result<(State, Option<Mark>), OpenError> {
    let Some(Checkpoint { mark, records }) = checkpoint else {
        return Ok((State::default(), None));
    };
    let mut objects = Vec::with_capacity(records.len());
    for record in records {
        let object = Object::from_body(&record.body).map_err(OpenError::Object)?;
        objects.push(object.with_revision(Revision(record.revision)));
    }
    Ok((State::restore(Revision(mark.revision), objects), Some(mark)))
}

/// Opens the log and makes sure that it continues from the checkpoint.
fn open_log(config: &StoreConfig, mark: Option<&Mark>) -> Result<Log, OpenError> {
    let mut conf_state = ConfState::default();
    conf_state.voters.clone_from(&config.founders);
    let fresh = Base { conf_state, ..Base::default() };
    let dir = log::dir_below(&config.dir);
    let log = Log::open(config.disk.clone(), &dir, &fresh, config.key.clone());
    let mut log = log.map_err(OpenError::Log)?;
    let view = log.view();
    let (base, last) = (view.base().index, view.last());
    let Some(mark) = mark else {
        return if base == 0 { Ok(log) } else { Err(OpenError::CheckpointMissing { base }) };
    };
    if last == 0 && view.hard_state().term == 0 {
        return Err(OpenError::LogMissing { index: mark.index });
    }
    if mark.index < base {
        return Err(OpenError::CheckpointMissing { base });
    }
    let replaced =
        mark.index <= last && view.term(mark.index).map_err(OpenError::Raft)? != mark.term;
    if mark.index > last || replaced {
        // A snapshot from the leader was stored, but the server crashed before the log was updated. The snapshot is
        // committed, so any conflicting log entries were never committed.
        tracing::warn!(
            index = mark.index,
            last,
            "the raft log does not match the newest checkpoint; resetting it to start there"
        );
        let mut hard_state = view.hard_state();
        if hard_state.term < mark.term {
            (hard_state.term, hard_state.vote) = (mark.term, 0);
        }
        hard_state.commit = mark.index;
        log.replace(Base::at(mark), Some(&hard_state)).map_err(OpenError::Log)?;
    }
    Ok(log)
}

/// Sets Raft's start position. Returns whether this member is the group's only voter.
fn start_at(log: &Log, mark: Option<&Mark>, member: u64) -> Result<bool, OpenError> {
    let view = log.view();
    if let Some(mark) = mark {
        view.start_at(mark.index, mark.conf_state.clone());
    }
    let conf_state = view.initial_state().map_err(OpenError::Raft)?.conf_state;
    if conf_state.voters != [member] || !conf_state.voters_outgoing.is_empty() {
        return Ok(false);
    }
    // Other members may have joined since the checkpoint.
    let from = mark.map_or(view.base().index, |mark| mark.index) + 1;
    Ok(!changes_members(&view, from).map_err(OpenError::Raft)?)
}

/// Whether the log contains a membership change at index `from` or later.
fn changes_members(view: &LogView, mut from: u64) -> raft::Result<bool> {
    let end = view.last() + 1;
    while from < end {
        let context = GetEntriesContext::empty(false);
        let entries = view.entries(from, end, SCAN_BYTES, context)?;
        let Some(last) = entries.last() else {
            break;
        };
        if entries.iter().any(|entry| entry.entry_type != EntryType::EntryNormal) {
            return Ok(true);
        }
        from = last.index + 1;
    }
    Ok(false)
}

/// The parts of a store, connected but not started.
pub(crate) struct Parts {
    pub(crate) driver: Driver,
    pub(crate) applier: Applier,
    pub(crate) checkpointer: Checkpointer,
    pub(crate) writer: Writer,
    pub(crate) view: LogView,
    pub(crate) tasks: SyncSender<CheckpointTask>,
    lock: Box<dyn Send + Sync>,
}

fn start(parts: Parts) -> Result<Inner, OpenError> {
    let (shared, inbox) = (parts.driver.shared.clone(), parts.driver.inbox.clone());
    let nudged = inbox.clone();
    let preparer =
        Preparer::start(&parts.view, move || nudged.nudge()).map_err(OpenError::Thread)?;
    let threads = Threads {
        preparer: Some(preparer),
        lock: Some(parts.lock),
        tasks: Some(parts.tasks),
        ..Threads::default()
    };
    let inner = Inner {
        shared,
        inbox,
        journal: parts.applier.journal.clone(),
        readers: Semaphore::new(READERS_MAX),
        format: Mutex::new((None, skiff_engine::FORMAT)),
        threads: Mutex::new(threads),
    };
    // Listed in the order in which they exit.
    let handles = [
        parts.driver.start(),
        parts.applier.start(),
        parts.checkpointer.start(),
        parts.writer.start(),
    ];
    for handle in handles {
        let handle = handle.map_err(OpenError::Thread)?;
        inner.threads().handles.push(handle);
    }
    Ok(inner)
}

/// Builds and connects the parts of a store from the contents of its directory.
pub(crate) fn connect(
    config: StoreConfig,
    stopped: Stopped,
    on_applied: OnApplied,
) -> Result<Parts, OpenError> {
    let (applied, view, fatal) = (stopped.at.mark.index, stopped.log.view(), config.on_fatal);
    let shared = Arc::new(Shared::new(stopped.at.clone()));
    view.set_snapshots(shared.clone());
    let node = Node::new(config.member, view.clone(), applied, config.elections)
        .map_err(OpenError::Raft)?;
    // Fill in the status now, because it may be read before the driver thread runs.
    node.fill_status(&mut shared.status_mut());
    let checkpoint_status = Arc::new(CheckpointStatus::of(&stopped.at.state));
    let ((writer_jobs, jobs), (applier_entries, decided)) = (channel(), channel());
    let ((checkpointer, tasks), inbox) = (sync_channel(TASKS_QUEUED), Arc::<Inbox>::default());
    let checkpointer_part = Checkpointer {
        checkpoints: config.checkpoints,
        tasks,
        writer: writer_jobs.clone(),
        inbox: inbox.clone(),
        newest: stopped.newest,
        status: checkpoint_status.clone(),
    };
    let mut applier = Applier {
        at: stopped.at,
        decided,
        shared: shared.clone(),
        inbox: inbox.clone(),
        checkpointer: checkpointer.clone(),
        checkpoint_bytes: config.checkpoint_bytes,
        checkpoint_status,
        bytes: 0,
        plain_until: stopped.plain_until,
        on_applied,
        journal: config.journal,
        fatal: fatal.clone(),
    };
    applier.renew_if_due();
    let writer = Writer {
        log: stopped.log,
        jobs,
        inbox: inbox.clone(),
        outbound: config.outbound.clone(),
        fatal: fatal.clone(),
        unfinished: Unfinished::default(),
    };
    Ok(Parts {
        driver: Driver {
            node,
            view: view.clone(),
            inbox,
            shared,
            outbound: config.outbound,
            writer: writer_jobs,
            applier: applier_entries,
            fatal,
            incarnation: config.elections.map_or_else(rand::random, |seed| seed.0),
            tick: config.tick,
        },
        applier,
        checkpointer: checkpointer_part,
        writer,
        view,
        tasks: checkpointer,
        lock: stopped.lock,
    })
}

/// The log position of the initial state when there is no checkpoint.
fn beginning(base: &Base) -> Mark {
    let (index, term, conf_state) = (base.index, base.term, base.conf_state.clone());
    Mark { index, term, conf_state, revision: 0 }
}
