//! A simulated server: the real Raft member and log on an in-memory disk, the real watch hub and controller passes, and
//! a simplified request handler. The work of each real thread runs in steps at random times.

mod decide;
mod desk;
mod disk;
mod fencing;
mod loops;
mod open;
mod peers;
mod watching;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_control_plane::nodes::{ATTENTION_PACE, Attention};
use skiff_engine::plan::Heartbeats;
use skiff_store::checkpoint::MemoryCheckpoints;
use skiff_store::disk::MemoryDisk;
use skiff_store::raft::member::{Member, Wrote};
use skiff_store::watch::WatchHub;

use crate::context::Context;
use crate::event::{Event, Part};
use crate::message::{Call, Message, Peer, Refusal, Request};
use crate::time::{Time, micros, millis};
use desk::Desk;
use loops::Loops;
use open::{Feed, Outbox};
use peers::Installs;
use watching::Watching;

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
    /// Incremented on each start and crash, so that events scheduled by an earlier process are ignored.
    life: u64,
    running: Option<Box<Running>>,
    /// Offset of the wall clock in milliseconds.
    pub(crate) clock_wrong: i64,
    /// Set when the disk is going to fail in the middle of a write, which crashes the machine.
    doomed: bool,
    /// Whether the process is paused, as by SIGSTOP.
    paused: bool,
    /// Events that arrived while the process was paused.
    held: Vec<Event>,
    /// Range of milliseconds that an fdatasync takes, while the disk is slow.
    pub(crate) slow_disk: Option<(u64, u64)>,
}

/// The in-memory state of a running server process.
pub(crate) struct Running {
    member: Member,
    outbox: Outbox,
    feed: Feed,
    hub: WatchHub,
    /// The threads that already have a step scheduled.
    planned: BTreeSet<Part>,
    started: Time,
    /// For each node, when its last heartbeat arrived and when it was sent by the node's clock.
    heard: BTreeMap<String, (Time, Duration)>,
    attention: Attention,
    desk: Desk,
    watching: Watching,
    installs: Installs,
    loops: Option<Loops>,
    /// When the loops' next timer-driven step is scheduled.
    loops_timer: Option<Time>,
}

impl std::fmt::Debug for Running {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Running")
            .field("status", &self.member.status())
            .finish_non_exhaustive()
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
            life: 0,
            running: None,
            clock_wrong: 0,
            doomed: false,
            paused: false,
            held: Vec::new(),
            slow_disk: None,
        }
    }

    /// Whether the process exists, even if it is paused.
    pub(crate) const fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the process is paused.
    pub(crate) const fn is_paused(&self) -> bool {
        self.paused
    }

    /// Whether `life` is the current incarnation of the process.
    pub(crate) const fn is_life(&self, life: u64) -> bool {
        self.life == life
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

    /// Runs one step of a thread.
    pub(crate) fn step(&mut self, context: &mut Context, part: Part) {
        let wall = context.now.wall(self.clock_wrong);
        let (index, id, life, slow) = (self.index, self.id, self.life, self.slow_disk);
        let Some(running) = &mut self.running else {
            return;
        };
        let mut turn = Turn {
            index,
            id,
            life,
            wall,
            slow,
            running,
        };
        turn.running.planned.remove(&part);
        if let Err(why) = turn.step(context, part) {
            if self.doomed {
                self.crash(context);
            } else {
                context.witness.died(index, &why);
            }
        }
    }

    /// Handles a message from the network.
    pub(crate) fn receive(&mut self, context: &mut Context, from: Peer, message: Message) {
        let wall = context.now.wall(self.clock_wrong);
        let (index, id, life, slow) = (self.index, self.id, self.life, self.slow_disk);
        let Some(running) = &mut self.running else {
            return;
        };
        let mut turn = Turn {
            index,
            id,
            life,
            wall,
            slow,
            running,
        };
        turn.receive(context, from, message);
    }

    /// Handles the failure of the connection for a watch or forwarded request.
    pub(crate) fn broken(&mut self, context: &mut Context, id: u64) {
        let index = self.index;
        if let Some(running) = &mut self.running {
            running.watching.end(id);
            let unknown = Err(Refusal::Unknown);
            running.desk.hand_on(context, index, id, unknown);
        }
    }
}

/// The index of the server that has this member id.
fn place_of(id: u64, servers: usize) -> usize {
    let index = id.saturating_sub(1) % (servers as u64).max(1);
    usize::try_from(index).unwrap_or(0)
}

/// The server process and its machine's properties, borrowed for one simulation step.
struct Turn<'a> {
    index: usize,
    id: u64,
    life: u64,
    wall: skiff_api::Millis,
    slow: Option<(u64, u64)>,
    running: &'a mut Running,
}

impl Turn<'_> {
    fn step(&mut self, context: &mut Context, part: Part) -> Result<(), String> {
        match part {
            Part::Tick => {
                self.drive(context);
                self.plan_in(context, part, TICK);
            }
            Part::Driver => self.drive(context),
            Part::Writer => self.write(context)?,
            Part::Applier => self.apply(context)?,
            Part::Keeper => {
                if self.running.member.step_keeper() {
                    self.plan(context, Part::Driver);
                    self.plan(context, Part::Writer);
                }
                self.poll(context);
            }
            Part::Preparer => {
                if self.running.member.step_preparer() {
                    self.plan(context, Part::Preparer);
                }
                self.plan(context, Part::Driver);
            }
            Part::Loops => self.step_loops(context),
            Part::Health => {
                self.look_at_health(context);
                self.plan_in(context, part, skiff_control_plane::loops::HEALTH_PACE);
            }
            Part::Attention => {
                let since = context.now.since(self.running.started);
                self.running.attention.look(since);
                self.plan_in(context, part, ATTENTION_PACE);
            }
            Part::Bookmarks => {
                self.running.watching.bookmark(context, self.index);
                self.plan(context, Part::Preparer);
                self.plan_in(context, part, BOOKMARKS);
            }
        }
        self.flush(context);
        Ok(())
    }

    fn drive(&mut self, context: &mut Context) {
        self.running.member.step_driver(open::instant(context.now));
        let status = self.running.member.status();
        if status.leader == Some(status.member) {
            context.witness.leads(self.index, status.term);
        }
        self.plan(context, Part::Writer);
        self.plan(context, Part::Applier);
        self.mind_leadership(context);
        self.poll(context);
    }

    fn write(&mut self, context: &mut Context) -> Result<(), String> {
        match self.running.member.step_writer()? {
            Wrote::Something => {
                self.plan(context, Part::Driver);
                self.plan(context, Part::Writer);
            }
            Wrote::NoSpace => {
                self.plan(context, Part::Preparer);
                self.plan_in(context, Part::Writer, SPACE_WAIT);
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
        context.witness.reached(self.index, at.mark.index, revision);
        self.mind_leadership(context);
        self.running.watching.pump(context, self.index);
        self.poll(context);
        self.plan(context, Part::Driver);
        self.plan(context, Part::Keeper);
        if self.running.loops.is_some() {
            self.plan(context, Part::Loops);
        }
        Ok(())
    }

    /// Starts the loops when this server becomes the leader, and stops them when it loses leadership.
    fn mind_leadership(&mut self, context: &mut Context) {
        let leads = self.running.member.is_leader();
        if leads && self.running.loops.is_none() {
            let term = self.running.member.status().term;
            context.say(format_args!(
                "s{} is the leader in term {term}",
                self.index + 1
            ));
            let since = self.heartbeats(context).listening;
            self.running.loops = Some(Loops::start(context, since));
            self.plan(context, Part::Loops);
            self.plan(context, Part::Health);
        } else if !leads && self.running.loops.take().is_some() {
            context.say(format_args!("s{} lost leadership", self.index + 1));
        }
    }

    fn step_loops(&mut self, context: &mut Context) {
        let place = loops::Place {
            index: self.index,
            member: &self.running.member,
            hub: &self.running.hub,
            wall: self.wall,
        };
        let Some(loops) = &mut self.running.loops else {
            return;
        };
        let proposed = loops.step(context, &place);
        let due = loops.next_due();
        if proposed {
            self.plan(context, Part::Driver);
        }
        let due = due.max(context.now + millis(1));
        let timer = &mut self.running.loops_timer;
        if timer.is_none_or(|at| at <= context.now || due < at) {
            *timer = Some(due);
            let event = self.event(Part::Loops);
            context.events.plan(due, event);
        }
    }

    fn look_at_health(&mut self, context: &mut Context) {
        let heartbeats = self.heartbeats(context);
        let place = loops::Place {
            index: self.index,
            member: &self.running.member,
            hub: &self.running.hub,
            wall: self.wall,
        };
        let Some(loops) = &mut self.running.loops else {
            return;
        };
        let sent = self
            .running
            .heard
            .iter()
            .map(|(node, (_, sent))| (node.clone(), *sent));
        if loops.fencing.begin(&place, sent) | loops.look_at_health(context, &place, heartbeats) {
            self.plan(context, Part::Driver);
        }
    }

    /// The nodes' heartbeats, evaluated by the real server's logic.
    fn heartbeats(&mut self, context: &Context) -> Heartbeats {
        let Running {
            attention,
            heard,
            started,
            ..
        } = &mut *self.running;
        let heard = heard.iter();
        let heard = heard.map(|(node, (at, _))| (node.clone(), at.since(*started)));
        attention.heartbeats(context.now.since(*started), heard)
    }

    /// Completes the pending requests and snapshot installs that are ready.
    fn poll(&mut self, context: &mut Context) {
        let place = desk::Place {
            index: self.index,
            member: &self.running.member,
            wall: self.wall,
        };
        if self.running.desk.poll(context, &place) {
            self.plan(context, Part::Driver);
        }
        self.running.installs.poll(context, (self.index, self.id));
        if self.running.loops.is_some() {
            self.plan(context, Part::Loops);
        }
    }

    fn request(&mut self, context: &mut Context, from: Peer, request: Request) {
        if let Call::Watch(interest, since) = request.call {
            let place = (self.index, &self.running.hub);
            let reader = (from, request.id);
            let wanted = (interest, since);
            self.running.watching.begin(context, place, reader, wanted);
            return;
        }
        let place = desk::Place {
            index: self.index,
            member: &self.running.member,
            wall: self.wall,
        };
        self.running.desk.take(context, &place, from, request);
        self.plan(context, Part::Driver);
    }

    fn event(&self, part: Part) -> Event {
        Event::Server {
            server: self.index,
            life: self.life,
            part,
        }
    }

    /// Schedules a step of a thread after a random, realistic delay.
    fn plan(&mut self, context: &mut Context, part: Part) {
        let rng = &mut context.rng;
        let delay = match part {
            Part::Writer => match self.slow {
                Some((low, high)) => millis(rng.between(low, high)),
                None if rng.per_mille(10) => millis(rng.between(2, 30)),
                None => micros(rng.between(80, 600)),
            },
            Part::Applier if rng.per_mille(10) => millis(rng.between(1, 50)),
            Part::Driver | Part::Applier => micros(rng.between(5, 100)),
            Part::Keeper | Part::Preparer => millis(rng.between(1, 60)),
            Part::Loops => micros(rng.between(20, 400)),
            Part::Tick | Part::Health | Part::Attention | Part::Bookmarks => {
                millis(rng.between(1, 50))
            }
        };
        self.plan_in(context, part, delay);
    }

    fn plan_in(&mut self, context: &mut Context, part: Part, delay: Duration) {
        if self.running.planned.insert(part) {
            let event = self.event(part);
            context.after(delay, event);
        }
    }
}
