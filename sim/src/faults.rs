//! The fault schedule: which faults hit which component, when and for how long. It is drawn from the seed before the
//! run starts, and ends with a fault-free period.

use std::time::Duration;

use crate::message::Peer;
use crate::options::{Fault, Options};
use crate::rng::Rng;
use crate::time::{Time, millis};

/// Fault-free time at the start, in which the cluster comes up.
const WARM_UP: Duration = Duration::from_secs(4);
/// Range of milliseconds between the starts of two faults.
const PAUSE: (u64, u64) = (200, 5000);
/// Range of milliseconds that a fault lasts.
const LASTS: (u64, u64) = (300, 12_000);
/// Maximum clock offset in milliseconds.
const JUMP: u64 = 90_000;
/// Runs per thousand in which one node stays down permanently.
const DEAD_FOR_EVER_PER_MILLE: u64 = 250;

/// The start or end of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultAction {
    /// A server crashes together with its machine.
    KillServer(usize),
    /// A crashed server restarts.
    StartServer(usize),
    /// A server process is paused.
    Pause(usize),
    /// A paused server resumes.
    Resume(usize),
    /// These network links are cut.
    Cut(Vec<(Peer, Peer)>),
    /// These network links are restored.
    Mend(Vec<(Peer, Peer)>),
    /// Sets the message loss rate, per thousand.
    Lose(u64),
    /// Turns message reordering on or off.
    Reorder(bool),
    /// Sets the range of milliseconds that a server's fdatasync takes; `None` restores normal speed.
    SlowDisk(usize, Option<(u64, u64)>),
    /// Sets the free bytes on a server's disk; `None` removes the limit.
    LimitDisk(usize, Option<u64>),
    /// Sets a server's clock offset in milliseconds.
    SetClock(usize, i64),
    /// The current leader transfers leadership.
    Transfer,
    /// A server's machine is lost permanently and is replaced.
    Replace(usize),
    /// A snapshot of a server's disk is taken.
    Snapshot(usize),
    /// A server boots from that snapshot.
    RollBack(usize),
    /// An agent process crashes.
    KillAgent(usize),
    /// An agent shuts down gracefully.
    EndAgent(usize),
    /// A node loses power, killing all its containers.
    PowerOff(usize),
    /// An agent restarts, booting its machine if necessary.
    StartAgent(usize),
    /// All faults end, except that the given node stays down.
    Calm(Option<usize>),
}

/// A fault action and its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledFault {
    /// When the action happens.
    pub at: Time,
    /// The action.
    pub act: FaultAction,
}

/// Draws the fault schedule of a simulation.
#[must_use]
pub fn schedule(options: &Options, rng: &mut Rng) -> Vec<ScheduledFault> {
    let end = Time::default() + options.length;
    let mut faults = Vec::new();
    let mut at = Time::default() + WARM_UP;
    let mut kinds = options.faults.clone();
    kinds.retain(|kind| *kind != Fault::Takeover);
    while !kinds.is_empty() {
        at = at + millis(rng.between(PAUSE.0, PAUSE.1));
        if at >= end {
            break;
        }
        let until = at + millis(rng.between(LASTS.0, LASTS.1));
        let Some(kind) = rng.pick(&kinds).copied() else {
            break;
        };
        if let Some((begins, ends)) = draw(kind, options, rng) {
            faults.push(ScheduledFault { at, act: begins });
            faults.extend(ends.map(|act| ScheduledFault { at: until, act }));
        }
    }
    // Drop the actions that fall after the fault period, because the final `Calm` action ends all faults anyway.
    faults.retain(|fault| fault.at < end);
    let stays = options.has(Fault::Crash) && options.nodes > 2;
    let stays = stays && rng.per_mille(DEAD_FOR_EVER_PER_MILLE);
    let dead = stays.then(|| rng.index(options.nodes));
    faults.push(ScheduledFault { at: end, act: FaultAction::Calm(dead) });
    faults
}

/// Draws the actions that start and end a fault of this kind.
fn draw(
    kind: Fault,
    options: &Options,
    rng: &mut Rng,
) -> Option<(FaultAction, Option<FaultAction>)> {
    let server = rng.index(options.servers);
    let until = |start, end| (start, Some(end));
    let server_crash = until(FaultAction::KillServer(server), FaultAction::StartServer(server));
    let on_node = |stop: fn(usize) -> FaultAction, rng: &mut Rng| {
        let node = rng.index(options.nodes);
        until(stop(node), FaultAction::StartAgent(node))
    };
    Some(match kind {
        Fault::Crash => match rng.below(4) {
            0 if options.nodes > 0 => on_node(FaultAction::PowerOff, rng),
            1 if options.nodes > 0 => on_node(FaultAction::KillAgent, rng),
            _ => server_crash,
        },
        Fault::TornWrite => server_crash,
        Fault::Partition => {
            let links = partition(options, rng);
            until(FaultAction::Cut(links.clone()), FaultAction::Mend(links))
        }
        Fault::Loss => until(FaultAction::Lose(rng.between(10, 300)), FaultAction::Lose(0)),
        Fault::Reorder => until(FaultAction::Reorder(true), FaultAction::Reorder(false)),
        Fault::SlowDisk => {
            let low = rng.between(50, 400);
            let slow = Some((low, low + rng.between(0, 800)));
            let fast = Some(FaultAction::SlowDisk(server, None));
            (FaultAction::SlowDisk(server, slow), fast)
        }
        Fault::DiskFull => {
            let spare = Some(rng.below(4 << 20));
            let free = Some(FaultAction::LimitDisk(server, None));
            (FaultAction::LimitDisk(server, spare), free)
        }
        Fault::Clock => {
            let jump = i64::try_from(rng.below(2 * JUMP)).unwrap_or(0);
            let wrong = jump - i64::try_from(JUMP).unwrap_or(0);
            (FaultAction::SetClock(server, wrong), None)
        }
        Fault::Transfer => (FaultAction::Transfer, None),
        Fault::Replace => (FaultAction::Replace(server), None),
        Fault::Restart if options.nodes > 0 => on_node(FaultAction::EndAgent, rng),
        // A takeover depends on the state of the cluster, so it cannot be drawn in advance.
        Fault::Restart | Fault::Takeover => return None,
        Fault::Rollback => until(FaultAction::Snapshot(server), FaultAction::RollBack(server)),
        Fault::Pause => until(FaultAction::Pause(server), FaultAction::Resume(server)),
    })
}

/// Draws the start and end of a node's outage: it loses power, or its links to the servers, or all its links.
pub(crate) fn outage(
    node: usize,
    options: &Options,
    rng: &mut Rng,
) -> Option<(FaultAction, FaultAction)> {
    if rng.per_mille(500) {
        let actions = (FaultAction::PowerOff(node), FaultAction::StartAgent(node));
        return options.has(Fault::Crash).then_some(actions);
    }
    let agents = (0..options.nodes * rng.index(2)).map(Peer::Agent);
    let others = (0..options.servers).map(Peer::Server).chain(agents);
    let links: Vec<_> =
        others.flat_map(|other| [(Peer::Agent(node), other), (other, Peer::Agent(node))]).collect();
    options
        .has(Fault::Partition)
        .then(|| (FaultAction::Cut(links.clone()), FaultAction::Mend(links)))
}

/// Draws the links to cut: around one server or node, or between two peers, in one or both directions.
fn partition(options: &Options, rng: &mut Rng) -> Vec<(Peer, Peer)> {
    let mut all: Vec<Peer> = (0..options.servers).map(Peer::Server).collect();
    let server = Peer::Server(rng.index(options.servers));
    let others: Vec<Peer> = match rng.below(4) {
        // Cut the links to all servers, but not those to clients.
        0 | 1 => all.clone(),
        // Cut the link to one server.
        2 => vec![Peer::Server(rng.index(options.servers))],
        // Cut the links to all servers, agents and clients.
        _ => {
            all.extend((0..options.nodes).map(Peer::Agent));
            all.extend((0..crate::world::CLIENTS).map(Peer::Client));
            all
        }
    };
    let middle = match rng.below(4) {
        0 if options.nodes > 0 => Peer::Agent(rng.index(options.nodes)),
        _ => server,
    };
    let ways = rng.below(3);
    let pairs = others.into_iter().filter(|other| *other != middle);
    pairs
        .flat_map(|other| {
            let out = (ways != 1).then_some((middle, other));
            let back = (ways != 2).then_some((other, middle));
            [out, back]
        })
        .flatten()
        .collect()
}
