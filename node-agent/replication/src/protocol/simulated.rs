//! One volume on simulated nodes, in virtual time: the real [`Replica`]s, with their disks, connections and writing
//! pods. The caller is the control plane. The same seed and the same calls always give the same run.
#![expect(
    clippy::indexing_slicing,
    reason = "nodes, sockets and sectors are never removed, and a panic fails the simulation"
)]

mod checks;
mod damage;
mod disk;
mod faults;
mod network;
mod pod;
mod rollback;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use skiff_api::volume::replication::{ImageId, Placement, Report, RunId};
use skiff_api::volume::scrub::ScrubRequest;

use super::{Action, Area, LinkId, Replica, Sizes, Stored, TICK};
use checks::Checks;
pub use checks::{Coverage, DURABLE, IDENTICAL, KEPT, ONE_WRITER, PRESERVED, VERIFIED};
use disk::Image;
pub use disk::SECTOR_BYTES;
pub use faults::Bug;
use faults::Fault;
use network::Socket;
use pod::Mount;
use rollback::{Rollback, Snapshot};

/// Small enough that logs fill up, and that a resync of a few dozen sectors has several ranges.
const SIZES: Sizes = Sizes {
    block_bytes: 2 * SECTOR_BYTES,
    extent_blocks: 2,
    log_bytes: 16 * SECTOR_BYTES,
    extents_per_tick: 2,
    sweep_ticks: 2,
};

/// The SplitMix64 generator, whose sequence does not depend on a library's version.
#[derive(Debug)]
pub(super) struct Rng(pub(super) u64);

impl Rng {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % bound.max(1) as u64).unwrap_or(0)
    }

    pub(super) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    /// A delay up to one of the limits, so that both short and long ones are common.
    pub(super) fn millis(&mut self, limits: &[usize]) -> Duration {
        let limit = self.pick(limits);
        Duration::from_micros(self.below(limit * 1000) as u64)
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Start(usize),
    Process(usize, RunId, Task),
    /// A socket receives its next message.
    Receive(usize),
}

#[derive(Clone, Copy, Debug)]
enum Task {
    Tick,
    Pod,
    /// A sync ends, which began when this many writes of data and of checksums were unsynced.
    Synced(usize, usize),
    /// The same for the marks.
    Marked(usize),
    /// The history is stored.
    Stored,
}

#[derive(Debug, Default)]
struct Node {
    name: String,
    is_off: bool,
    wants_open: bool,
    stored: Option<(Image, Placement)>,
    process: Option<Process>,
    /// When each fault ends.
    faults: BTreeMap<Fault, Duration>,
}

#[derive(Debug)]
struct Process {
    run: RunId,
    replica: Replica<Image>,
    sockets: BTreeMap<LinkId, usize>,
    mount: Option<Mount>,
}

/// A simulated volume. Nodes are identified by their index.
#[derive(Debug)]
pub struct Volume {
    now: Duration,
    rng: Rng,
    bug: Option<Bug>,
    events: BTreeMap<(Duration, u64), Event>,
    last_id: u64,
    nodes: Vec<Node>,
    sockets: Vec<Socket>,
    /// The usual limit for the delay of a message in this run.
    latency_millis: usize,
    /// Whether pods write as fast as they can, without flushing.
    pub(super) is_bulk_load: bool,
    /// Whether every image gets an extent map. Otherwise some are like those of an older release.
    pub(super) has_all_maps: bool,
    /// The images that a fault has destroyed.
    wiped: BTreeSet<u64>,
    snapshot: Option<Snapshot>,
    rollback: Option<Rollback>,
    checks: Checks,
}

impl Volume {
    /// Creates nodes that hold no copy yet.
    pub fn new(seed: u64, names: impl Iterator<Item = String>, bug: Option<Bug>) -> Self {
        let mut rng = Rng(seed);
        Self {
            now: Duration::ZERO,
            latency_millis: rng.pick(&[1, 10, 30]),
            is_bulk_load: false,
            has_all_maps: true,
            rng,
            bug,
            events: BTreeMap::new(),
            last_id: 0,
            nodes: names.map(|name| Node { name, ..Node::default() }).collect(),
            sockets: Vec::new(),
            wiped: BTreeSet::new(),
            snapshot: None,
            rollback: None,
            checks: Checks::default(),
        }
    }

    /// Lets time pass, up to the first violation.
    pub fn run_until(&mut self, end: Duration) {
        while self.violation().is_none()
            && let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end)
        {
            self.now = next.key().0;
            match next.remove() {
                Event::Start(node) => self.start(node),
                Event::Process(node, run, task) => self.run(node, run, task),
                Event::Receive(socket) => self.receive(socket),
            }
        }
        self.now = end;
    }

    /// Delivers an assignment, which creates the node's image if it has none.
    pub fn assign(&mut self, node: usize, placement: &Placement, reserve_bytes: u64) {
        if self.is_silent(node) {
            return;
        }
        let has_room = !self.has(node, Fault::FullDisk);
        if has_room && self.nodes[node].stored.is_none() {
            let has_map = self.has_all_maps || self.rng.below(2) == 0;
            let image = Image::new(ImageId(self.new_id()), has_map);
            self.nodes[node].stored = Some((image, placement.clone()));
            self.after(Duration::ZERO, Event::Start(node));
        }
        let Some((image, stored)) = &mut self.nodes[node].stored else {
            return;
        };
        if has_room {
            image.reserve(reserve_bytes);
        }
        if placement.version > stored.version {
            stored.clone_from(placement);
        }
        self.call(node, |replica| replica.assign(placement.clone()));
    }

    /// Delivers the scrub that belongs to an assignment.
    pub fn scrub(&mut self, node: usize, request: Option<&ScrubRequest>) {
        if !self.is_silent(node) {
            self.call(node, |replica| replica.scrub(request));
        }
    }

    /// What the node's agent reports; `None` if it holds no image.
    #[must_use]
    pub fn report(&self, node: usize) -> Option<Report> {
        self.nodes[node].stored.as_ref()?;
        let process = self.nodes[node].process.as_ref().filter(|_| !self.is_silent(node));
        let mut report = process.map(|process| process.replica.report()).unwrap_or_default();
        report.history.take_if(|_| self.hides_history(node));
        Some(report)
    }

    /// Whether a node behaves like a release without histories.
    fn hides_history(&self, node: usize) -> bool {
        let stored = self.nodes[node].stored.as_ref();
        self.bug == Some(Bug::IgnoreHistory) || stored.is_some_and(|(image, _)| !image.has_map)
    }

    /// Sets whether the node has a pod that writes whenever it can. No lease stops that pod.
    pub fn want_open(&mut self, node: usize, wants_open: bool) {
        self.nodes[node].wants_open = wants_open;
    }

    /// Deletes the node's image.
    pub fn remove(&mut self, node: usize) {
        self.kill(node);
        self.nodes[node].stored = None;
        self.check();
    }

    const fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn after(&mut self, delay: Duration, event: Event) {
        let id = self.new_id();
        self.events.insert((self.now + delay, id), event);
    }

    fn after_sync(&mut self, event: Event) {
        let delay = self.rng.millis(&[1, 10, 10, 200]);
        self.after(delay, event);
    }

    fn start(&mut self, node: usize) {
        if self.is_silent(node) {
            return self.after(TICK, Event::Start(node));
        }
        let run = RunId(self.new_id());
        if let (Some((image, _)), None) = (&self.nodes[node].stored, &self.nodes[node].process) {
            self.open_image(image);
        }
        if let Node { name, stored: Some((image, placement)), process: process @ None, .. } =
            &mut self.nodes[node]
        {
            let stored = Stored {
                image: image.id,
                placement: placement.clone(),
                history: image.history_at_start(&mut self.rng),
            };
            let replica = Replica::new(name, run, stored, image.clone(), SIZES);
            *process = Some(Process { run, replica, sockets: BTreeMap::new(), mount: None });
            self.run(node, run, Task::Tick);
            self.run(node, run, Task::Pod);
        }
    }

    fn process(&mut self, node: usize, run: RunId) -> Option<&mut Process> {
        self.nodes[node].process.as_mut().filter(|process| process.run == run)
    }

    fn run(&mut self, node: usize, run: RunId, task: Task) {
        let again = Event::Process(node, run, task);
        if self.process(node, run).is_none() {
            return;
        }
        match task {
            _ if self.is_silent(node) => self.after(TICK, again),
            Task::Tick => {
                self.after(TICK, again);
                self.call(node, Replica::tick);
                self.restart_if_repaired(node);
            }
            Task::Pod => {
                let pause = self.run_pod(node);
                self.after(pause, again);
            }
            Task::Synced(..) | Task::Marked(_) | Task::Stored
                if self.has(node, Fault::StalledDisk) =>
            {
                self.after(TICK, again)
            }
            Task::Synced(..) | Task::Marked(_) | Task::Stored
                if self.has(node, Fault::FailingDisk) =>
            {
                self.call(node, |replica| replica.fail(&io::Error::other("sync failed")));
                self.lose_cache(node);
            }
            Task::Stored => self.call(node, |replica| {
                replica.disk().files().store_history();
                replica.stored();
            }),
            Task::Marked(count) => {
                let count = if self.bug == Some(Bug::SkipIntentSync) { 0 } else { count };
                self.call(node, |replica| {
                    replica.disk().files().intents.sync(count);
                    replica.marked();
                });
            }
            Task::Synced(data, checksums) => {
                let is_skipped = self.bug == Some(Bug::SkipSync);
                self.call(node, |replica| {
                    if !is_skipped || replica.is_open() {
                        let mut files = replica.disk().files();
                        files.data.sync(data);
                        files.checksums.sync(checksums);
                        files.has_changed |= data > 0;
                    }
                    replica.synced();
                });
            }
        }
    }

    /// Calls the node's replica, performs its actions, and checks the invariants.
    fn call(&mut self, node: usize, call: impl FnOnce(&mut Replica<Image>)) {
        let is_failing = self.has(node, Fault::FailingDisk);
        let Some(mut process) = self.nodes[node].process.take() else {
            return;
        };
        let image = process.replica.disk().clone();
        image.files().is_failing = is_failing;
        call(&mut process.replica);
        let mut has_changed = std::mem::take(&mut image.files().has_changed);
        self.checks.inspect_writes(&self.nodes[node].name, &mut image.files());
        while let Some(action) = process.replica.next_action() {
            match action {
                Action::Connect(link, to) => {
                    process.sockets.insert(link, self.connect(node, (process.run, link), &to));
                }
                Action::Send(link, message) => self.send(process.sockets[&link], Some(message)),
                Action::Disconnect(link) => {
                    if let Some(socket) = process.sockets.remove(&link) {
                        self.send(socket, None);
                    }
                }
                Action::Sync(areas) => {
                    let unsynced = |area| {
                        if areas.contains(&area) {
                            image.files().of(area).unsynced.len()
                        } else {
                            0
                        }
                    };
                    let task = Task::Synced(unsynced(Area::Data), unsynced(Area::Checksums));
                    self.after_sync(Event::Process(node, process.run, task));
                }
                Action::SyncIntents => {
                    let task = Task::Marked(image.files().intents.unsynced.len());
                    self.after_sync(Event::Process(node, process.run, task));
                }
                Action::Store(history) => {
                    image.files().storing = Some(history);
                    self.after_sync(Event::Process(node, process.run, Task::Stored));
                }
                Action::Complete(request) => {
                    if let Some(mount) = &mut process.mount {
                        mount.complete(request, &mut self.checks);
                        has_changed = true;
                    }
                }
                Action::Fail(_) => {
                    assert!(!process.replica.is_open(), "a request failed on an open volume")
                }
            }
        }
        self.checks.has_diverged |= self.is_rolled_back(node) && process.replica.is_open();
        process.update_mount(&mut self.checks);
        self.nodes[node].process = Some(process);
        if has_changed {
            self.check();
        }
    }
}
