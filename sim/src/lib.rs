//! Deterministic simulation of a whole cluster, in one thread and in virtual time. Servers use the real Raft, log,
//! state, watches and controllers. Agents use the real reconcile logic over a simulated runtime. Clients and faults are
//! added, and the same seed gives the same run on every machine.
//!
//! | module | purpose |
//! |---|---|
//! | [`options`], [`faults`], [`mutation`] | run parameters, injected faults, deliberate bugs |
//! | [`world`], [`event`], [`context`], [`time`], [`rng`] | the event loop, virtual time and randomness |
//! | [`network`], [`message`] | the simulated network and its messages |
//! | [`server`], [`agent`], [`client`], [`watcher`], [`workload`], [`operator`] | the simulated components |
//! | [`invariants`], [`history`], [`linear`] | correctness checks |
//! | [`trace`] | the human-readable log of a run |
//!
//! Not simulated: TLS, HTTP, authentication, probes, file systems and real threads.

pub mod agent;
pub mod client;
pub mod context;
pub mod event;
pub mod faults;
pub mod history;
pub mod invariants;
pub mod linear;
pub mod message;
pub mod mutation;
pub mod network;
pub mod operator;
pub mod options;
pub mod rng;
pub mod server;
pub mod time;
pub mod trace;
pub mod watcher;
pub mod workload;
pub mod world;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

pub use invariants::Violation;
pub use mutation::Mutation;
pub use options::{Fault, Options, Workload};

use invariants::alive;
use skiff_replication::protocol::simulated::Coverage;
use world::World;

/// The result of a simulation.
#[derive(Clone, Debug)]
pub struct Report {
    /// The options of the run.
    pub options: Options,
    /// Hash of the trace, identical for every run with the same options.
    pub hash: u64,
    /// Number of events processed.
    pub events: u64,
    /// Number of changes to the state.
    pub changes: u64,
    /// Number of client operations that were checked.
    pub operations: usize,
    /// How long the cluster took to heal, if it did.
    pub healed_after: Option<Duration>,
    /// What happened to the replicated volume, if the workload has one.
    pub volume: Option<Coverage>,
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
    /// The last lines of the trace.
    pub last: Vec<String>,
    /// The whole trace, if it was requested.
    pub trace: Option<String>,
}

/// Runs one simulation. A panic is reported as a violation.
#[must_use]
pub fn simulate(options: &Options) -> Report {
    let mut world = World::new(options);
    let run = catch_unwind(AssertUnwindSafe(|| world.run()));
    let panicked = run.err().map(|panic| Violation {
        sentence: alive::SENTENCE,
        details: format!("something panicked: {}", panic_message(&*panic)),
    });
    let context = &world.context;
    Report {
        options: options.clone(),
        hash: context.trace.hash(),
        events: world.events,
        changes: context.checker.log.count(),
        operations: context.checker.history.len(),
        healed_after: world.healed_after(),
        volume: world.volume.as_ref().map(|volume| volume.volume.coverage()),
        violation: panicked.or_else(|| context.checker.violation().cloned()),
        last: context.trace.last().map(str::to_owned).collect(),
        trace: context.trace.whole().map(str::to_owned),
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("(no message)")
}

/// One summary line on success. On a violation: the end of the trace, the details and the replay command.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { options, hash, events, changes, operations, .. } = self;
        let Some(Violation { sentence, details }) = &self.violation else {
            let healed = self.healed_after.unwrap_or_default().as_secs_f64();
            let seed = options.seed;
            let volume = self.volume.map(|reached| format!("; volume: {reached}"));
            return write!(
                f,
                "seed {seed}: {events} events, {changes} changes, {operations} operations, healed \
                 after {healed:.1} s, trace {hash:016x}{}",
                volume.unwrap_or_default()
            );
        };
        for line in &self.last {
            writeln!(f, "{line}")?;
        }
        writeln!(f, "\nviolated: {sentence}")?;
        writeln!(f, "  {details}")?;
        write!(f, "replay: skiff sim {options}")?;
        if let Some(mutation) = options.mutation {
            write!(f, " (with --mistake {mutation})")?;
        }
        Ok(())
    }
}
