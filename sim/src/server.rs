//! A simulated server: the real Raft member and log on an in-memory disk, the real watch hub and controller passes, and
//! a simplified request handler. The work of each real thread runs in steps at random times.

pub(crate) mod decide;
mod disk;
mod fencing;
mod loops;
mod membership;
mod open;
mod peers;
mod replication;
mod requests;
mod rollback;
mod watching;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_control_plane::nodes::{ATTENTION_PACE, PauseDetector};
use skiff_engine::controllers::Heartbeats;
use skiff_store::checkpoint::MemoryCheckpoints;
use skiff_store::disk::MemoryDisk;
use skiff_store::member::{Member, Wrote};
use skiff_store::watch::WatchHub;

use crate::context::Context;
use crate::event::{Event, ServerThread};
use crate::message::{Call, CallError, Message, Peer, Request};
use crate::operator::Changing;
use crate::time::{Time, micros, millis};
use loops::Loops;
use open::{Feed, Outbox};
use peers::Installs;
use requests::PendingRequests;
use watching::OpenWatches;

/// Interval of Raft ticks, as in the real driver.
const TICK: Duration = Duration::from_millis(50);
/// Interval between watch bookmarks.
const BOOKMARKS: Duration = Duration::from_secs(5);
/// How long the log writer waits before it retries on a full disk.
const SPACE_WAIT: Duration = Duration::from_millis(100);

/// A simulated machine, whose server process may or may not be running.
#[derive(Debug)]
pub struct Server {
    index: usize,
    /// The member id in the Raft group. A replacement machine gets a new one.
    id: u64,
    disk: MemoryDisk,
    checkpoints: MemoryCheckpoints,
    snapshot: Option<rollback::Snapshot>,
    /// Incremented on each start and crash, so that events scheduled by an earlier process are ignored.
    incarnation: u64,
    running: Option<Box<ServerProcess>>,
    /// Offset of the wall clock in milliseconds.
    pub(crate) clock_offset: i64,
    /// Set when the disk is going to fail in the middle of a write, which crashes the machine.
    disk_failing: bool,
    /// Whether the process is paused, as by SIGSTOP.
    paused: bool,
    /// Events that arrived while the process was paused.
    held: Vec<Event>,
    /// Range of milliseconds that an fdatasync takes, while the disk is slow.
    pub(crate) slow_disk: Option<(u64, u64)>,
}

/// The in-memory state of a running server process.
pub(crate) struct ServerProcess {
    member: Member,
    outbox: Outbox,
    feed: Feed,
    hub: WatchHub,
    /// The threads that already have a step scheduled.
    scheduled: BTreeSet<ServerThread>,
    started: Time,
    /// For each node, when its last heartbeat arrived, and the send time according to the node's own clock.
    last_heartbeats: BTreeMap<String, (Time, Duration)>,
    attention: PauseDetector,
    requests: PendingRequests,
    watching: OpenWatches,
    installs: Installs,
    loops: Option<Loops>,
    /// When the leader's controllers and scheduler are next woken by a timer.
    loops_timer: Option<Time>,
}

impl std::fmt::Debug for ServerProcess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Running").field("status", &self.member.status()).finish_non_exhaustive()
    }
}

impl Server {
    /// Creates a machine with an empty disk.
    pub(crate) fn new(context: &mut Context, index: usize) -> Self {
        Self {
            index,
            id: index as u64 + 1,
            disk: MemoryDisk::new(context.rng.draw()),
            checkpoints: MemoryCheckpoints::default(),
            snapshot: None,
            incarnation: 0,
            running: None,
            clock_offset: 0,
            disk_failing: false,
            paused: false,
            held: Vec::new(),
            slow_disk: None,
        }
    }

    /// The member id.
    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    /// Whether the process exists, even if it is paused.
    pub(crate) const fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the process is paused.
    pub(crate) const fn is_paused(&self) -> bool {
        self.paused
    }

    /// Whether `incarnation` identifies the current run of the server process.
    pub(crate) const fn is_incarnation(&self, incarnation: u64) -> bool {
        self.incarnation == incarnation
    }

    /// The Raft member, if the process exists.
    pub(crate) fn member(&self) -> Option<&Member> {
        self.running.as_ref().map(|running| &running.member)
    }

    /// Limits the disk to its current usage plus `spare_bytes`; `None` removes the limit.
    pub(crate) fn limit_disk(&self, spare_bytes: Option<u64>) {
        self.disk.set_capacity_bytes(u64::MAX);
        if let Some(spare) = spare_bytes {
            use skiff_store::disk::Disk as _;
            let free = self.disk.free_bytes(std::path::Path::new("/"));
            let used = u64::MAX - free.unwrap_or(u64::MAX);
            self.disk.set_capacity_bytes(used.saturating_add(spare));
        }
    }

    /// Pauses the process, like SIGSTOP.
    pub(crate) fn pause(&mut self) {
        self.paused = true;
    }

    /// Resumes the process and delivers the events that arrived meanwhile.
    pub(crate) fn resume(&mut self, context: &mut Context) {
        self.paused = false;
        for event in std::mem::take(&mut self.held) {
            context.after(Duration::ZERO, event);
        }
    }

    /// Holds back an event while the process is paused; otherwise returns it.
    pub(crate) fn hold(&mut self, event: Event) -> Option<Event> {
        if self.paused && self.running.is_some() {
            self.held.push(event);
            return None;
        }
        Some(event)
    }

    /// Borrows the running process for one simulation step.
    fn process(&mut self, context: &Context) -> Option<ServerStep<'_>> {
        Some(ServerStep {
            index: self.index,
            id: self.id,
            incarnation: self.incarnation,
            wall: context.now.wall(self.clock_offset),
            slow: self.slow_disk,
            running: self.running.as_mut()?,
        })
    }

    /// Runs one step of a thread.
    pub(crate) fn step(&mut self, context: &mut Context, part: ServerThread) {
        let Some(mut process) = self.process(context) else {
            return;
        };
        process.running.scheduled.remove(&part);
        if let Err(why) = process.step(context, part) {
            if self.disk_failing {
                self.crash(context);
            } else {
                context.checker.died(self.index, &why);
            }
        }
    }

    /// Handles a message from the network.
    pub(crate) fn receive(&mut self, context: &mut Context, from: Peer, message: Message) {
        if let Some(mut process) = self.process(context) {
            process.receive(context, from, message);
        }
    }

    /// Handles the failure of the connection for a watch or forwarded request.
    pub(crate) fn broken(&mut self, context: &mut Context, id: u64) {
        let index = self.index;
        if let Some(running) = &mut self.running {
            running.watching.end(id);
            let unknown = Err(CallError::Unknown);
            running.requests.relay_response(context, index, id, unknown);
        }
    }
}

/// The index of the server that has this member id.
fn index_of(id: u64, servers: usize) -> usize {
    let index = id.saturating_sub(1) % (servers as u64).max(1);
    usize::try_from(index).unwrap_or(0)
}

/// The server process and its machine's properties, borrowed for one simulation step.
struct ServerStep<'a> {
    index: usize,
    id: u64,
    incarnation: u64,
    wall: skiff_api::Millis,
    slow: Option<(u64, u64)>,
    running: &'a mut ServerProcess,
}

impl ServerStep<'_> {
    fn step(&mut self, context: &mut Context, part: ServerThread) -> Result<(), String> {
        match part {
            ServerThread::Tick => {
                self.drive(context);
                self.schedule_in(context, part, TICK);
            }
            ServerThread::Driver => self.drive(context),
            ServerThread::Writer => self.write(context)?,
            ServerThread::Applier => self.apply(context)?,
            ServerThread::Checkpointer => {
                if self.running.member.step_checkpointer() {
                    self.schedule(context, ServerThread::Driver);
                    self.schedule(context, ServerThread::Writer);
                }
                self.poll(context);
            }
            ServerThread::Preparer => {
                if self.running.member.step_preparer() {
                    self.schedule(context, ServerThread::Preparer);
                }
                self.schedule(context, ServerThread::Driver);
            }
            ServerThread::Loops => self.step_loops(context),
            ServerThread::Health => {
                self.check_health(context);
                self.schedule_in(context, part, skiff_control_plane::leader::HEALTH_INTERVAL);
            }
            ServerThread::Attention => {
                let since = context.now.since(self.running.started);
                self.running.attention.tick(since);
                self.schedule_in(context, part, ATTENTION_PACE);
            }
            ServerThread::Bookmarks => {
                self.running.watching.bookmark(context, self.index);
                self.schedule(context, ServerThread::Preparer);
                self.schedule_in(context, part, BOOKMARKS);
            }
        }
        self.flush(context);
        Ok(())
    }

    fn drive(&mut self, context: &mut Context) {
        self.running.member.step_driver(open::instant(context.now));
        let status = self.running.member.status();
        if status.leader == Some(status.member) {
            context.checker.leads(self.index, status.term);
        }
        self.schedule(context, ServerThread::Writer);
        self.schedule(context, ServerThread::Applier);
        self.sync_leadership(context);
        self.poll(context);
    }

    fn write(&mut self, context: &mut Context) -> Result<(), String> {
        match self.running.member.step_writer()? {
            Wrote::Something => {
                self.schedule(context, ServerThread::Driver);
                self.schedule(context, ServerThread::Writer);
            }
            Wrote::NoSpace => {
                self.schedule(context, ServerThread::Preparer);
                self.schedule_in(context, ServerThread::Writer, SPACE_WAIT);
            }
            Wrote::Nothing => {}
        }
        Ok(())
    }

    fn apply(&mut self, context: &mut Context) -> Result<(), String> {
        if !self.running.member.step_applier()? {
            return Ok(());
        }
        self.running.feed.drain(context, self.index);
        let at = self.running.member.state_at();
        let revision = skiff_api::Revision(at.mark.revision);
        context.checker.reached(self.index, at.mark.index, revision);
        self.sync_leadership(context);
        self.running.watching.pump(context, self.index);
        self.poll(context);
        self.schedule(context, ServerThread::Driver);
        self.schedule(context, ServerThread::Checkpointer);
        if self.running.loops.is_some() {
            self.schedule(context, ServerThread::Loops);
        }
        Ok(())
    }

    /// Starts the controllers and the scheduler when this server becomes the leader, and stops them when it loses
    /// leadership.
    fn sync_leadership(&mut self, context: &mut Context) {
        let leads = self.running.member.is_leader();
        if leads && self.running.loops.is_none() {
            let term = self.running.member.status().term;
            context.log(format_args!("s{} is the leader in term {term}", self.index + 1));
            let since = self.heartbeats(context).listening;
            self.running.loops = Some(Loops::start(context, since));
            self.schedule(context, ServerThread::Loops);
            self.schedule(context, ServerThread::Health);
        } else if !leads && self.running.loops.take().is_some() {
            context.log(format_args!("s{} lost leadership", self.index + 1));
        }
    }

    fn step_loops(&mut self, context: &mut Context) {
        let env = loops::LoopEnv {
            index: self.index,
            member: &self.running.member,
            hub: &self.running.hub,
            wall: self.wall,
        };
        let Some(loops) = &mut self.running.loops else {
            return;
        };
        let proposed = loops.step(context, &env);
        let due = loops.next_due();
        if proposed {
            self.schedule(context, ServerThread::Driver);
        }
        let due = due.max(context.now + millis(1));
        let timer = &mut self.running.loops_timer;
        if timer.is_none_or(|at| at <= context.now || due < at) {
            *timer = Some(due);
            let event = self.event(ServerThread::Loops);
            context.events.schedule(due, event);
        }
    }

    fn check_health(&mut self, context: &mut Context) {
        let heartbeats = self.heartbeats(context);
        let env = loops::LoopEnv {
            index: self.index,
            member: &self.running.member,
            hub: &self.running.hub,
            wall: self.wall,
        };
        let Some(loops) = &mut self.running.loops else {
            return;
        };
        let sent =
            self.running.last_heartbeats.iter().map(|(node, (_, sent))| (node.clone(), *sent));
        let has_proposed =
            loops.fencing.begin(&env, sent) | loops.check_health(context, &env, heartbeats);
        if loops.membership.step(context, &env) || has_proposed {
            self.schedule(context, ServerThread::Driver);
        }
    }

    /// The nodes' heartbeats, evaluated by the real server's logic.
    fn heartbeats(&mut self, context: &Context) -> Heartbeats {
        let started = self.running.started;
        let heard = self
            .running
            .last_heartbeats
            .iter()
            .map(|(node, (at, _))| (node.clone(), at.since(started)));
        let uptime = context.now.since(started);
        self.running.attention.heartbeats(uptime, heard)
    }

    /// Completes the pending requests and snapshot installs that are ready.
    fn poll(&mut self, context: &mut Context) {
        let env = requests::RequestEnv {
            index: self.index,
            member: &self.running.member,
            wall: self.wall,
        };
        if self.running.requests.poll(context, &env) {
            self.schedule(context, ServerThread::Driver);
        }
        self.running.installs.poll(context, (self.index, self.id));
        if self.running.loops.is_some() {
            self.schedule(context, ServerThread::Loops);
        }
    }

    fn request(&mut self, context: &mut Context, from: Peer, request: Request) {
        if let Call::Watch(interest, since) = request.call {
            let env = (self.index, &self.running.hub);
            let reader = (from, request.id);
            let wanted = (interest, since);
            self.running.watching.begin(context, env, reader, wanted);
            return;
        }
        let env = requests::RequestEnv {
            index: self.index,
            member: &self.running.member,
            wall: self.wall,
        };
        self.running.requests.handle(context, &env, from, request);
        self.schedule(context, ServerThread::Driver);
    }

    fn event(&self, part: ServerThread) -> Event {
        Event::Server { server: self.index, incarnation: self.incarnation, part }
    }

    /// Schedules a step of a thread after a random, realistic delay.
    fn schedule(&mut self, context: &mut Context, part: ServerThread) {
        let rng = &mut context.rng;
        let delay = match part {
            ServerThread::Writer => match self.slow {
                Some((low, high)) => millis(rng.between(low, high)),
                None if rng.per_mille(10) => millis(rng.between(2, 30)),
                None => micros(rng.between(80, 600)),
            },
            ServerThread::Applier if rng.per_mille(10) => millis(rng.between(1, 50)),
            ServerThread::Driver | ServerThread::Applier => micros(rng.between(5, 100)),
            ServerThread::Checkpointer | ServerThread::Preparer => millis(rng.between(1, 60)),
            ServerThread::Loops => micros(rng.between(20, 400)),
            ServerThread::Tick
            | ServerThread::Health
            | ServerThread::Attention
            | ServerThread::Bookmarks => millis(rng.between(1, 50)),
        };
        self.schedule_in(context, part, delay);
    }

    fn schedule_in(&mut self, context: &mut Context, part: ServerThread, delay: Duration) {
        if self.running.scheduled.insert(part) {
            context.after(delay, self.event(part));
        }
    }
}
