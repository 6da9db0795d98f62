//! The simulation's event loop: dispatches each event to its server, agent or client until the run ends.

mod takeover;
#[cfg(test)]
mod tests;
mod volume;

use std::time::Duration;

use skiff_api::Revision;

use crate::agent::Agent;
use crate::client::Client;
use crate::context::Context;
use crate::event::{ClientTask, Event, Task};
use crate::faults::{self, FaultAction, ScheduledFault};
use crate::invariants::healed::{self, ObservedNode, ObservedServer};
use crate::message::{Message, Peer};
use crate::operator::Operator;
use crate::options::{Options, Workload};
use crate::server::Server;
use crate::time::Time;
use crate::watcher::Watcher;
use takeover::Takeover;
use volume::ClusterVolume;

/// Number of simulated clients.
pub const CLIENTS: usize = 4;
/// Interval for checking whether the cluster has healed.
const HEAL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long the cluster must stay healed. This gives watchers time to receive the last changes, including up to seven
/// seconds to notice a broken connection.
const STABLE_FOR: Duration = Duration::from_secs(10);
/// Maximum delay in milliseconds before dead processes restart after the faults end.
const RESTART_MILLIS_MAX: u64 = 3000;

/// A simulated cluster and its clients.
#[derive(Debug)]
pub struct World {
    pub(crate) context: Context,
    servers: Vec<Server>,
    agents: Vec<Agent>,
    clients: Vec<Client>,
    operator: Operator,
    takeover: Takeover,
    pub(crate) volume: Option<ClusterVolume>,
    fault_schedule: Vec<ScheduledFault>,
    /// When the faults ended.
    calm_since: Option<Time>,
    /// Whether a node has been unsteady since then.
    has_been_unsteady: bool,
    /// Since when the cluster has been healed, and the latest revision at that time.
    healed: Option<(Time, Revision)>,
    pub(crate) ended: bool,
    pub(crate) events: u64,
}

impl World {
    /// Creates the cluster and schedules its startup and faults.
    #[must_use]
    pub fn new(options: &Options) -> Self {
        let mut context = Context::new(options.clone());
        let fault_schedule = faults::schedule(options, &mut context.rng.fork());
        let servers: Vec<Server> =
            (0..options.servers).map(|index| Server::new(&mut context, index)).collect();
        let clients: Vec<Client> =
            (0..CLIENTS).map(|index| Client::new(&mut context, index)).collect();
        for index in 0..options.servers {
            let delay = context.some_millis(0, 300);
            context.after(delay, Event::StartServer(index));
        }
        for index in 0..options.nodes {
            let delay = context.some_millis(0, 2000);
            context.after(delay, Event::StartAgent(index));
        }
        for client in 0..CLIENTS {
            for task in [ClientTask::Next, ClientTask::Follow] {
                let delay = context.some_millis(500, 2500);
                context.after(delay, Event::Client { client, task });
            }
        }
        for (index, fault) in fault_schedule.iter().enumerate() {
            context.events.schedule(fault.at, Event::Fault(index));
        }
        let mut agents: Vec<Agent> = (0..options.nodes).map(Agent::new).collect();
        let volume = (options.workload == Workload::Volume).then(|| {
            agents.iter_mut().for_each(Agent::offer_replication);
            ClusterVolume::new(&mut context)
        });
        Self {
            takeover: Takeover::new(&mut context),
            context,
            servers,
            agents,
            volume,
            clients,
            operator: Operator::default(),
            fault_schedule,
            calm_since: None,
            has_been_unsteady: false,
            healed: None,
            ended: false,
            events: 0,
        }
    }

    /// Runs until the cluster has healed or an invariant is violated.
    pub fn run(&mut self) {
        while !self.ended && self.context.checker.violation().is_none() {
            let Some((at, event)) = self.context.events.next() else {
                break;
            };
            self.context.now = at;
            self.events += 1;
            self.handle(event);
        }
        if self.context.checker.violation().is_none() {
            self.context.checker.check_history();
        }
    }

    /// How long the cluster took to heal, if it did.
    #[must_use]
    pub fn healed_after(&self) -> Option<Duration> {
        let (healed, calm) = (self.healed?.0, self.calm_since?);
        Some(healed.since(calm))
    }

    fn handle(&mut self, event: Event) {
        let concerned = if let Event::Deliver { to: Peer::Server(index), .. }
        | Event::Server { server: index, .. }
        | Event::Broken { peer: Peer::Server(index), .. } = &event
        {
            Some(*index)
        } else {
            None
        };
        let server = concerned.and_then(|index| self.servers.get_mut(index));
        let event = match server {
            Some(server) => match server.hold(event) {
                Some(event) => event,
                None => return,
            },
            None => event,
        };
        match event {
            Event::Deliver { from, to, message } => self.deliver(from, to, message),
            Event::Server { server, incarnation, part } => {
                self.on_server(server, |server, context| {
                    if server.is_incarnation(incarnation) {
                        server.step(context, part);
                    }
                })
            }
            Event::StartServer(index) | Event::StartAgent(index)
                if self.takeover.keeps_off(index) => {}
            Event::StartServer(index) => {
                self.ask(index);
                self.on_server(index, Server::start)
            }
            Event::Agent { agent, incarnation, task } => self.run_agent(agent, incarnation, task),
            Event::StartAgent(index) => self.on_agent(index, Agent::start),
            Event::Watchdog(index) => self.on_agent(index, Agent::watch),
            Event::Client { client, task } => {
                self.on_client(client, |client, context| client.run(context, task))
            }
            Event::Broken { peer, id } => self.broken(peer, id),
            Event::Fault(index) => self.fault(index),
            Event::Operator => self.operator.step(&mut self.context, &mut self.servers),
            Event::Takeover => self.step_takeover(),
            Event::Volume => self.step_volume(),
            Event::CheckHealed => self.check_healed(),
        }
    }

    fn step_volume(&mut self) {
        let (context, Some(volume)) = (&mut self.context, &mut self.volume) else {
            return;
        };
        volume.step(context, &self.agents);
        if let Some((begins, ends)) = volume.disturb(context) {
            let until = context.now + context.some_millis(2000, 15_000);
            for (at, act) in [(context.now, begins), (until, ends)] {
                if at < Time::default() + context.options.length {
                    context.events.schedule(at, Event::Fault(self.fault_schedule.len()));
                    self.fault_schedule.push(ScheduledFault { at, act });
                }
            }
        }
    }

    fn run_agent(&mut self, index: usize, incarnation: u64, task: Task) {
        let may_start = matches!(task, Task::Step(_));
        self.on_agent(index, |agent, context| {
            if agent.is_incarnation(incarnation) {
                agent.run(context, task);
            }
        });
        if may_start && self.context.options.workload == Workload::Stack {
            self.context.checker.nodes_run(&self.nodes());
        }
    }

    fn nodes(&self) -> Vec<ObservedNode> {
        let nodes = self.agents.iter().map(|agent| ObservedNode {
            name: agent.name.clone(),
            is_on: agent.is_on,
            pods: agent.observed_pods(),
        });
        nodes.collect()
    }

    fn deliver(&mut self, from: Peer, to: Peer, message: Message) {
        let context = &mut self.context;
        let refused = match to {
            Peer::Server(index) => self.servers.get(index).is_none_or(|server| !server.is_up()),
            Peer::Agent(index) => self.agents.get(index).is_none_or(|agent| !agent.is_up()),
            Peer::Client(_) => false,
        };
        if context.is_broken(&message) {
            return;
        }
        if refused && matches!(message, Message::SnapshotDone { .. }) {
            // The server that sent the snapshot is down. Drop the outcome, so that the server does not receive it
            // after a restart.
            return;
        }
        if refused || context.network.is_cut(from, to) {
            let noticed = context.now + context.some_millis(5, 3000);
            context.lost(noticed, (from, to), &message);
            return;
        }
        match to {
            Peer::Server(index) => {
                self.on_server(index, |server, context| server.receive(context, from, message))
            }
            Peer::Agent(index) => match (message, &mut self.volume) {
                (Message::Replication(message), Some(volume)) => {
                    volume.receive(context, from, index, message)
                }
                (message, _) => {
                    self.on_agent(index, |agent, context| agent.receive(context, message))
                }
            },
            Peer::Client(index) => {
                self.on_client(index, |client, context| client.receive(context, message))
            }
        }
    }

    fn broken(&mut self, peer: Peer, id: u64) {
        match peer {
            Peer::Server(index) => {
                self.on_server(index, |server, context| server.broken(context, id))
            }
            Peer::Agent(index) => self.on_agent(index, |agent, context| agent.broken(context, id)),
            Peer::Client(index) => {
                self.on_client(index, |client, context| client.broken(context, id))
            }
        }
    }

    fn fault(&mut self, index: usize) {
        let Some(ScheduledFault { act, .. }) = self.fault_schedule.get(index).cloned() else {
            return;
        };
        self.context.log(format_args!("fault: {act:?}"));
        let context = &mut self.context;
        match act {
            FaultAction::KillServer(server) => self.on_server(server, Server::kill),
            FaultAction::StartServer(server) => {
                context.after(Duration::ZERO, Event::StartServer(server))
            }
            FaultAction::Pause(server) => self.on_server(server, |server, _| server.pause()),
            FaultAction::Resume(server) => self.on_server(server, Server::resume),
            FaultAction::Cut(links) => {
                let cut = |(from, to)| context.network.cut(from, to);
                links.into_iter().for_each(cut);
            }
            FaultAction::Mend(links) => {
                let mend = |(from, to)| context.network.restore(from, to);
                links.into_iter().for_each(mend);
            }
            FaultAction::Lose(per_mille) => context.network.lost_per_mille = per_mille,
            FaultAction::Reorder(reorders) => context.network.reorders = reorders,
            FaultAction::SlowDisk(server, slow) => {
                self.on_server(server, |server, _| server.slow_disk = slow);
            }
            FaultAction::LimitDisk(server, spare) => {
                self.on_server(server, |server, _| server.limit_disk(spare));
            }
            FaultAction::SetClock(server, wrong) => {
                self.on_server(server, |server, _| server.clock_offset = wrong);
            }
            FaultAction::Transfer => self.transfer(),
            FaultAction::Snapshot(server) => {
                self.on_server(server, |server, _| server.take_snapshot())
            }
            FaultAction::RollBack(server) => self.roll_back(server),
            FaultAction::Replace(index) => {
                if let Some(server) = self.servers.get_mut(index) {
                    self.operator.replace(context, index, server);
                }
            }
            FaultAction::KillAgent(agent) => self.on_agent(agent, Agent::crash),
            FaultAction::EndAgent(agent) => self.on_agent(agent, Agent::end),
            FaultAction::PowerOff(agent) => self.on_agent(agent, Agent::power_off),
            FaultAction::StartAgent(agent) => {
                context.after(Duration::ZERO, Event::StartAgent(agent))
            }
            FaultAction::Calm(dead) => self.calm(dead),
        }
    }

    fn transfer(&mut self) {
        let leads = |server: &&mut Server| server.member().is_some_and(|m| m.is_leader());
        if let Some(server) = self.servers.iter_mut().find(leads) {
            server.hand_over(&mut self.context);
        }
    }

    fn roll_back(&mut self, index: usize) {
        let mut members = self.servers.iter().filter_map(Server::member);
        if let Some(leader) =
            members.find(|member| member.is_leader()).map(|member| member.status())
        {
            self.on_server(index, |server, context| server.roll_back(context, &leader));
        }
    }

    fn on_server(&mut self, index: usize, act: impl FnOnce(&mut Server, &mut Context)) {
        if let Some(server) = self.servers.get_mut(index) {
            act(server, &mut self.context);
        }
    }

    fn on_agent(&mut self, index: usize, act: impl FnOnce(&mut Agent, &mut Context)) {
        if let Some(agent) = self.agents.get_mut(index) {
            act(agent, &mut self.context);
        }
    }

    fn on_client(&mut self, index: usize, act: impl FnOnce(&mut Client, &mut Context)) {
        if let Some(client) = self.clients.get_mut(index) {
            act(client, &mut self.context);
        }
    }

    /// Ends all faults and restarts all processes, except on the node `dead`.
    fn calm(&mut self, dead: Option<usize>) {
        let context = &mut self.context;
        context.calm = true;
        if let Some(cluster) = &mut self.volume {
            cluster.volume.end_faults();
        }
        context.network.restore_all();
        (context.network.lost_per_mille, context.network.reorders) = (0, false);
        for (index, server) in self.servers.iter_mut().enumerate() {
            server.slow_disk = None;
            server.limit_disk(None);
            server.resume(context);
            let delay = context.some_millis(0, RESTART_MILLIS_MAX);
            context.after(delay, Event::StartServer(index));
        }
        for (index, agent) in self.agents.iter_mut().enumerate() {
            if dead == Some(index) {
                agent.power_off(context);
            } else {
                let delay = context.some_millis(0, RESTART_MILLIS_MAX);
                context.after(delay, Event::StartAgent(index));
            }
        }
        self.calm_since = Some(context.now);
        context.after(HEAL_CHECK_INTERVAL, Event::CheckHealed);
    }

    /// Checks whether the cluster has healed, and schedules the next check.
    fn check_healed(&mut self) {
        let Some(calm_since) = self.calm_since else {
            return;
        };
        let now = self.context.now;
        match self.why_not_healed() {
            None => {
                let revision = self.context.checker.log.latest();
                let (since, revision) = *self.healed.get_or_insert((now, revision));
                if now.since(since) >= STABLE_FOR {
                    self.check_watches(revision);
                    self.ended = true;
                    return;
                }
            }
            Some(why) => {
                if self.healed.take().is_some() {
                    self.context.log(format_args!("no longer healed: {why}"));
                }
                if now.since(calm_since) >= self.healing_time() {
                    self.context.checker.not_healed(why);
                    return;
                }
            }
        }
        self.context.after(HEAL_CHECK_INTERVAL, Event::CheckHealed);
    }

    /// The time that the cluster gets to heal.
    fn healing_time(&mut self) -> Duration {
        let mut members = self.servers.iter().filter_map(Server::member);
        self.has_been_unsteady |= members.any(|member| healed::has_unsteady_node(&member.state()));
        if self.has_been_unsteady { healed::WITHIN + healed::UNSTEADY_MAX } else { healed::WITHIN }
    }

    fn why_not_healed(&self) -> Option<String> {
        if let Some(client) = self.clients.iter().position(|client| !client.is_done()) {
            return Some(format!("client c{} still has requests pending", client + 1));
        }
        let lost = |follow: &Watcher| self.context.is_lost(follow.id());
        let clients = self.clients.iter().map(|client| &client.follow);
        let agents = self.agents.iter().flat_map(Agent::follows);
        if clients.chain(agents).any(lost) {
            return Some("a watcher has not noticed that its connection is broken".into());
        }
        if !self.operator.is_done() || self.takeover.keeps_off(0) {
            return Some("a server is being replaced".into());
        }
        let mut groups =
            self.servers.iter().filter_map(Server::member).map(|member| member.status());
        if groups.any(|status| status.voters.len() == 2) {
            return Some("two servers vote".into());
        }
        if let Some(cluster) = &self.volume {
            if cluster.awaits_administrator() {
                return None;
            }
            if let Some(why) = cluster.why_not_healed(&self.context) {
                return Some(why);
            }
        }
        let servers = self.servers.iter().map(|server| {
            let member = server.member()?;
            let status = member.status();
            Some(ObservedServer {
                leads: member.is_leader(),
                applied: status.applied,
                last_index: status.last_index,
                state: member.state(),
            })
        });
        healed::check(&servers.collect::<Vec<_>>(), &self.nodes()).err()
    }

    fn check_watches(&mut self, revision: Revision) {
        for client in &self.clients {
            client.follow.must_have_seen(&mut self.context, revision);
        }
        for agent in &self.agents {
            agent.must_have_seen(&mut self.context, revision);
        }
    }
}
