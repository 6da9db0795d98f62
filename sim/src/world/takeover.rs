//! The loss of the first of two machines: its server and its node go off, a person recovers the second, and the first
//! returns. It does so only while the second answers; a voter that gets no answer leads again, which no invariant allows.

use std::time::Duration;

use skiff_control_plane::cluster::replaced::dismisses;
use skiff_engine::policy::replicated::record_of;
use skiff_store::members::List;

use super::World;
use crate::agent::{self, Agent};
use crate::context::Context;
use crate::event::Event;
use crate::invariants::replaced;
use crate::options::{Fault, Workload};
use crate::server::Server;
use crate::time::{Time, millis};
use crate::workload::volume::claim;

const FIRST: usize = 0;
const SECOND: usize = 1;
/// A takeover begins at least this long before the faults end, so that the cluster has time to heal.
const LENGTH_MAX: Duration = Duration::from_secs(25);

/// How far the takeover has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Takeover {
    NotBegun,
    Off,
    Recovered,
    Done,
}

impl Takeover {
    /// Schedules the takeover, if the run has one.
    pub(super) fn new(context: &mut Context) -> Self {
        let options = &context.options;
        if options.has(Fault::Takeover)
            && options.servers == 2
            && options.workload == Workload::Volume
        {
            let delay = context.some_millis(8000, 20_000);
            context.after(delay, Event::Takeover);
        }
        Self::NotBegun
    }

    /// Whether the machine with this index stays off.
    pub(super) fn keeps_off(self, index: usize) -> bool {
        index == FIRST && matches!(self, Self::Off | Self::Recovered)
    }
}

impl World {
    pub(super) fn step_takeover(&mut self) {
        let (stage, end) = (self.takeover, Time::default() + self.context.options.length);
        let (next, wait_millis) = match stage {
            Takeover::NotBegun if self.context.now + LENGTH_MAX > end => return,
            Takeover::NotBegun if self.can_take_over() => {
                self.context.log(format_args!("fault: the first machine is lost"));
                self.on_server(FIRST, Server::crash);
                self.on_agent(FIRST, Agent::power_off);
                (Takeover::Off, 5000)
            }
            Takeover::Off => {
                self.recover();
                (Takeover::Recovered, 30_000)
            }
            Takeover::Recovered if self.ask(FIRST).is_some() => return self.add_first_again(),
            Takeover::NotBegun | Takeover::Recovered => (stage, 500),
            Takeover::Done => return,
        };
        self.takeover = next;
        let delay = self.context.some_millis(100, wait_millis);
        self.context.after(delay, Event::Takeover);
    }

    /// Whether the second server is the standby, and knows of a copy that is in sync on another node than the first. No write to the volume may then be lost.
    fn can_take_over(&self) -> bool {
        let Some((standby, volume)) =
            self.servers.get(SECOND).and_then(Server::member).zip(self.volume.as_ref())
        else {
            return false;
        };
        let (status, state) = (standby.status(), standby.state());
        let record = record_of(&state, &claim());
        let is_known = |node: usize| {
            let known = record.as_ref().map(|record| &record.placement);
            known.is_some_and(|known| known.in_sync_image(&agent::name(node)).is_some())
        };
        status.learners == [status.member]
            && !status.changing
            && volume.volume.intact().any(|node| node != FIRST && is_known(node))
    }

    fn recover(&mut self) {
        if let Some(volume) = &mut self.volume {
            volume.catch_up(&mut self.context);
        }
        self.on_server(SECOND, |server, context| match server.recover(context) {
            Ok(state) => {
                context.log(format_args!("s2 is recovered, at revision {}", state.revision()));
                context.checker.go_on_from(&state, context.options.servers);
                server.start(context);
            }
            Err(error) => context.checker.died(SECOND, &skiff_util::Chain(&error).to_string()),
        });
    }

    /// Has a server that starts ask the other one, and checks the answer. `None` without one.
    pub(super) fn ask(&mut self, index: usize) -> Option<()> {
        let [first, second] = self.servers.as_slice() else {
            return None;
        };
        let (asker, other) = if index == FIRST { (first, second) } else { (second, first) };
        let other = other.member()?;
        let is_dismissed = dismisses(&List::read(&other.state()), &other.status(), asker.id());
        let was_replaced = index == FIRST && self.takeover == Takeover::Recovered;
        // A server that is being added again has asked nobody for its id.
        if self.operator.is_done() {
            let answer = replaced::check(asker.id(), was_replaced, is_dismissed);
            self.context.checker.record(replaced::SENTENCE, answer);
        }
        Some(())
    }

    fn add_first_again(&mut self) {
        self.takeover = Takeover::Done;
        self.context.after(millis(1), Event::StartAgent(FIRST));
        if let Some(server) = self.servers.get_mut(FIRST) {
            self.operator.begin(&mut self.context, FIRST, server);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::options::Options;
    use crate::world::volume::EPOCHS_MAX;

    /// Runs two servers that begin as two voters, and returns how many runs promoted a copy after a takeover.
    fn takeovers(seeds: Range<u64>) -> usize {
        let has_one = |seed: &u64| {
            let options =
                Options { servers: 2, workload: Workload::Volume, ..Options::short(*seed) };
            let mut world = World::new(&options);
            world.run();
            let trace: Vec<_> = world.context.trace.last().collect();
            assert_eq!(
                world.context.checker.violation(),
                None,
                "{}\nskiff sim {options}",
                trace.join("\n")
            );
            let placement = world.volume.as_ref().and_then(|volume| volume.volume.placement());
            placement.is_some_and(|placement| placement.epoch > EPOCHS_MAX)
        };
        seeds.filter(has_one).count()
    }

    #[test]
    fn two_machines_lose_no_synced_write_to_a_takeover() {
        assert!(takeovers(1..4) > 0);
    }

    mod full {
        #[test]
        fn two_machines_lose_no_synced_write_in_further_takeovers() {
            assert!(super::takeovers(4..40) > 5);
        }
    }
}
