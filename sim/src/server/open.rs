//! Starts and kills simulated server processes.

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use raft::eraftpb;
use skiff_api::Revision;
use skiff_control_plane::backup::recovery::{self, RecoveryError};
use skiff_control_plane::nodes::PauseDetector;
use skiff_engine::{Change, State};
use skiff_store::{
    MemberChange, StateUpdate, StoreConfig,
    checkpoint::MemoryCheckpoints,
    disk::MemoryDisk,
    member::Member,
    raft::{ElectionSeed, Outbound},
    seal::StorageKey,
    watch::WatchHub,
};

use super::peers::Installs;
use super::requests::PendingRequests;
use super::watching::OpenWatches;
use super::{Server, ServerProcess, disk};
use crate::context::Context;
use crate::event::{Event, ServerThread};
use crate::message::{Message, Peer};
use crate::mutation::Mutation;
use crate::operator::Changing;
use crate::options::Fault;
use crate::rng::Rng;
use crate::time::{Time, millis};

/// Size of the watch history in bytes. It is small, so that readers sometimes get a 410.
const HISTORY_BYTES: usize = 512 << 10;
/// Log bytes between checkpoints. It is small, so that members sometimes need a snapshot.
const CHECKPOINT_BYTES: u64 = 256 << 10;
/// Changes per thousand that are hidden from watchers under [`Mutation::DropWatchEvent`].
const DROPPED_PER_MILLE: u64 = 5;
/// Crashes per thousand that happen in the middle of a write. Such a crash occurs within the next `TORN_AFTER` writes
/// and syncs.
const TORN_PER_MILLE: u64 = 600;
const TORN_AFTER: u64 = 6;
/// How far a recovery advances the revision: beyond any that a run reaches.
const REVISION_MARGIN: u64 = 1_000_000;
/// Delay in milliseconds before a server that failed to start is started again.
const OPEN_AGAIN_MILLIS: u64 = 500;

/// Converts virtual time to an `Instant`. Only differences between such instants are ever used.
pub(super) fn instant(now: Time) -> Instant {
    static BEGIN: OnceLock<Instant> = OnceLock::new();
    #[expect(
        clippy::disallowed_methods,
        reason = "any fixed instant works as the origin of virtual time"
    )]
    let begin = *BEGIN.get_or_init(Instant::now);
    begin + now.since(Time::default())
}

/// Collects the member's outgoing Raft messages.
#[derive(Clone, Debug, Default)]
pub(super) struct Outbox(Arc<Mutex<Vec<eraftpb::Message>>>);

impl Outbox {
    pub(super) fn take(&self) -> Vec<eraftpb::Message> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Outbound for Outbox {
    fn send(&self, messages: Vec<eraftpb::Message>) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.extend(messages);
    }
}

/// Queue of the changes that the Raft member has applied and the invariant checker has not seen yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Feed(Arc<Mutex<Vec<Applied>>>);

#[derive(Debug)]
struct Applied {
    state: State,
    /// `None` if the state was replaced by a snapshot.
    changes: Option<Vec<Change>>,
}

impl Feed {
    fn add(&self, applied: Applied) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.push(applied);
    }

    /// Passes the queued changes to the trace and the invariant checker.
    pub(super) fn drain(&self, context: &mut Context, server: usize) {
        let applied = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        for Applied { state, changes } in applied {
            match changes {
                Some(changes) => {
                    for change in &changes {
                        let text = describe(change);
                        context.log(format_args!("s{} {text}", server + 1));
                    }
                    let now = context.now;
                    context.checker.applied(now, server, &state, &changes);
                }
                None => {
                    let revision = state.revision();
                    context.log(format_args!(
                        "s{} installed a snapshot at revision {revision}",
                        server + 1
                    ));
                    context.checker.recovered(server, &state);
                }
            }
        }
    }
}

impl Server {
    /// Starts the server process. If the disk is full, the start is retried later.
    pub(crate) fn start(&mut self, context: &mut Context) {
        if self.disk_failing {
            self.crash(context);
        }
        if self.running.is_some() {
            return;
        }
        self.incarnation += 1;
        let (hub, feed, outbox) =
            (WatchHub::new(Revision(0), HISTORY_BYTES), Feed::default(), Outbox::default());
        let config = StoreConfig {
            checkpoint_bytes: CHECKPOINT_BYTES,
            outbound: Arc::new(outbox.clone()),
            on_fatal: Arc::new(|_| ()),
            elections: Some(ElectionSeed(context.rng.draw())),
            ..self.store(context)
        };
        let on_applied = listener(context, hub.clone(), feed.clone());
        let member = match Member::open(config, on_applied, instant(context.now)) {
            Ok(member) => member,
            Err(error) => return self.on_start_failed(context, &error),
        };
        let state = member.state();
        hub.begin_at(state.revision());
        context.log(format_args!(
            "s{} starts, at index {} and revision {}",
            self.index + 1,
            member.status().applied,
            state.revision()
        ));
        context.checker.recovered(self.index, &state);
        self.running = Some(Box::new(ServerProcess {
            member,
            outbox,
            feed,
            hub,
            scheduled: std::collections::BTreeSet::new(),
            started: context.now,
            last_heartbeats: std::collections::BTreeMap::new(),
            attention: PauseDetector::default(),
            requests: PendingRequests::default(),
            watching: OpenWatches::default(),
            installs: Installs::default(),
            loops: None,
            loops_timer: None,
        }));
        self.begin(context);
    }

    fn store(&self, context: &Context) -> StoreConfig {
        StoreConfig {
            founders: (1..=context.options.servers as u64).collect(),
            disk: disk::of(&self.disk, context.options.mutation),
            checkpoints: Box::new(self.checkpoints.clone()),
            ..StoreConfig::new(Path::new("/store"), self.id, StorageKey::simulated(1))
        }
    }

    /// Stops the server, and runs the real `skiff cluster recover` on its disk. Returns the recovered state.
    pub(crate) fn recover(&mut self, context: &mut Context) -> Result<State, RecoveryError> {
        self.crash(context);
        self.disk.crash();
        self.limit_disk(None);
        let found = recovery::examine(&mut self.store(context), "")?;
        recovery::rebuild(&mut self.store(context), found, REVISION_MARGIN)?;
        let recovered = skiff_store::open::read(&mut self.store(context));
        Ok(recovered.map_err(RecoveryError::Store)?.at.state)
    }

    fn begin(&mut self, context: &mut Context) {
        let Some(mut process) = self.process(context) else {
            return;
        };
        for part in [
            ServerThread::Tick,
            ServerThread::Preparer,
            ServerThread::Applier,
            ServerThread::Attention,
            ServerThread::Bookmarks,
        ] {
            process.schedule(context, part);
        }
    }

    /// Handles a failed start. A full disk is temporary, so retry; any other failure is a violation.
    fn on_start_failed(&self, context: &mut Context, error: &dyn std::error::Error) {
        let text = skiff_util::Chain(error).to_string();
        let full = std::iter::successors(error.source(), |err| err.source())
            .filter_map(|err| err.downcast_ref::<std::io::Error>())
            .any(|err| err.kind() == std::io::ErrorKind::StorageFull);
        context.log(format_args!("s{} cannot start: {text}", self.index + 1));
        if full {
            context.after(millis(OPEN_AGAIN_MILLIS), Event::StartServer(self.index));
        } else {
            context.checker.died(self.index, &text);
        }
    }

    /// Crashes the machine, either immediately or in the middle of one of its next writes.
    pub(crate) fn kill(&mut self, context: &mut Context) {
        let torn = context.options.has(Fault::TornWrite) && context.rng.per_mille(TORN_PER_MILLE);
        if torn && self.running.is_some() {
            self.disk_failing = true;
            self.disk.fail_after(context.rng.below(TORN_AFTER));
        } else {
            self.crash(context);
        }
    }

    /// Crashes the process and its machine. Unsynced data may be lost.
    pub(crate) fn crash(&mut self, context: &mut Context) {
        // Release any events that were held back while the process was paused. They are delivered after the crash.
        self.resume(context);
        let torn = std::mem::take(&mut self.disk_failing);
        let Some(running) = self.running.take() else {
            return;
        };
        self.disk.crash();
        self.break_connections(context, &running);
        // Drop the process only after the disk has crashed, so that its destructors cannot write anything.
        drop(running);
        if context.has_mutation(Mutation::ForgetDisk) {
            self.disk = MemoryDisk::new(context.rng.draw());
            self.checkpoints = MemoryCheckpoints::default();
        }
        self.incarnation += 1;
        let how = if torn { " in the middle of a write" } else { "" };
        context.log(format_args!("s{} died{how}", self.index + 1));
    }

    /// Replaces the machine with one that has an empty disk and a new member id. Returns the old and the new id.
    pub(crate) fn replace_machine(&mut self, context: &mut Context) -> (u64, u64) {
        self.crash(context);
        let lost = self.id;
        self.id += context.options.servers as u64;
        self.disk = MemoryDisk::new(context.rng.draw());
        self.checkpoints = MemoryCheckpoints::default();
        (lost, self.id)
    }

    /// Requests a membership change. Returns the current incarnation and the pending result.
    pub(crate) fn change_members(
        &mut self,
        context: &mut Context,
        change: MemberChange,
    ) -> Option<(u64, Changing)> {
        let ticket = self.running.as_ref()?.member.change_members(change);
        self.wake_driver(context);
        Some((self.incarnation, ticket))
    }

    /// Requests a leadership transfer without waiting for the result.
    pub(crate) fn hand_over(&mut self, context: &mut Context) {
        if let Some(running) = &self.running {
            drop(running.member.transfer(None));
            self.wake_driver(context);
        }
    }

    fn wake_driver(&self, context: &mut Context) {
        let event = Event::Server {
            server: self.index,
            incarnation: self.incarnation,
            part: ServerThread::Driver,
        };
        context.after(Duration::ZERO, event);
    }

    fn break_connections(&self, context: &mut Context, running: &ServerProcess) {
        let me = Peer::Server(self.index);
        let readers: Vec<_> = running.watching.readers().collect();
        for (id, reader) in readers {
            let noticed = context.now + context.some_millis(5, 2000);
            context.break_watch(noticed, (me, reader), id);
        }
        for (peer, id) in running.requests.waiting() {
            let delay = context.some_millis(5, 2000);
            context.after(delay, Event::Broken { peer, id });
        }
        for sender in running.installs.senders() {
            let member = self.id;
            let failed = Message::SnapshotDone { member, arrived: false };
            context.send(me, sender, failed);
        }
    }
}

/// Formats a change for the trace.
fn describe(change: &Change) -> String {
    let verb = match (&change.was, &change.now) {
        (None, _) => "new",
        (Some(_), Some(_)) => "changed",
        (Some(_), None) => "gone",
    };
    let (revision, key) = (change.revision, change.key());
    let Some(view) = change.now.as_ref().and_then(|object| object.pod()) else {
        return format!("{revision} {key} {verb}");
    };
    let leaving = change.now.as_ref().is_some_and(|pod| pod.meta().deletion.is_some());
    format!(
        "{revision} {key} {verb}: on {}, {}{}{}",
        view.node.as_deref().unwrap_or("no node"),
        view.phase.word(),
        if view.ready { ", ready" } else { "" },
        if leaving { ", being deleted" } else { "" }
    )
}

/// The callback that the store calls after applying changes.
fn listener(context: &mut Context, hub: WatchHub, feed: Feed) -> skiff_store::OnApplied {
    let drops = context.has_mutation(Mutation::DropWatchEvent);
    let mut rng = Rng::new(if drops { context.rng.draw() } else { 0 });
    Box::new(move |state, news| {
        let changes = match news {
            StateUpdate::Changes(changes) if drops => {
                let kept: Vec<Change> =
                    changes.iter().filter(|_| !rng.per_mille(DROPPED_PER_MILLE)).cloned().collect();
                hub.take(state, StateUpdate::Changes(&kept));
                Some(changes.to_vec())
            }
            StateUpdate::Changes(changes) => {
                hub.take(state, news);
                Some(changes.to_vec())
            }
            StateUpdate::Restored => {
                hub.take(state, news);
                None
            }
        };
        feed.add(Applied { state: state.clone(), changes });
    })
}
