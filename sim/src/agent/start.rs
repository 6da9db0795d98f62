//! Starts, stops and kills simulated agents and their machines.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use serde_json::json;
use skiff_api::volume::{replicated::PORT_ANNOTATION, replication::PORT};
use skiff_api::{BACK_WITHIN, Key, Kind, Millis};
use skiff_node_agent::node::NodeFacts;
use skiff_node_agent::pod::Pods;
use skiff_node_agent::pod::observed::is_running;
use skiff_node_agent::pod::transient::Failures;
use skiff_node_agent::runtime::simulated::{Images, Program, SimRuntime};
use skiff_store::watch::Interest;

use super::{
    Agent, AgentProcess, AgentStep, Leases, NodeSyncer, PendingCall, Statuses, Watchdog, name,
    stagger,
};
use crate::context::Context;
use crate::event::Task;
use crate::message::{Call, Peer};
use crate::time::Time;
use crate::watcher::Watcher;
use crate::workload::stack::{BATCH, BATCH_RUNS};

/// The CPU count of a simulated node. The capacities here are large enough for a few nodes to hold all pods of a
/// simulation.
const CPUS: u32 = 4;
const MEMORY_BYTES: u64 = 8 << 30;
const DISK_BYTES: u64 = 100 << 30;
const PODS: u32 = 110;
/// The time within which a gracefully stopping agent announces that it will be back. Some simulated restarts take
/// longer.
const GRACE: Duration = Duration::from_secs(8);
/// How long a stopping agent waits for the response to its shutdown notice.
const SHUTDOWN_NOTICE_TIMEOUT: Duration = Duration::from_secs(3);
/// Exit code of a container that was killed, for example by a power failure.
pub(super) const KILLED: i64 = 137;

impl Agent {
    /// Creates a powered-on machine with a container runtime and no running agent.
    pub(crate) fn new(index: usize) -> Self {
        let name = name(index);
        let clock = Arc::new(AtomicI64::new(Time::default().wall(0).0));
        let reading = Arc::clone(&clock);
        let engine = SimRuntime::machine(CPUS, MEMORY_BYTES);
        let runtime = SimRuntime::new(&name, Arc::new(engine.clone()), Images::All, move || {
            Millis(reading.load(Ordering::Relaxed))
        });
        let log = String::new();
        runtime.program(BATCH, Program::Exit { after: BATCH_RUNS, code: 0, log });
        let last = u8::try_from(index + 1).unwrap_or(u8::MAX);
        Self {
            index,
            runtime: Arc::new(runtime),
            clock,
            facts: NodeFacts {
                external_ip: None,
                name: name.clone(),
                ip: Some(IpAddr::from(Ipv4Addr::new(10, 0, 0, last))),
                hostname: name.clone(),
                build: "",
                labels: BTreeMap::new(),
                network: BTreeMap::new(),
                docker: engine,
                cpu_millicores: i64::from(CPUS) * 1000,
                memory_bytes: i64::try_from(MEMORY_BYTES).unwrap_or(i64::MAX),
                reserved_bytes: 0,
                pods: PODS,
                devices: BTreeMap::new(),
                disk_bytes: DISK_BYTES,
                machine_id: String::new(),
                replication_port: None,
                boot_id: String::new(),
            },
            watchdog: Watchdog::default(),
            name,
            incarnation: 0,
            is_on: true,
            process: None,
        }
    }

    /// Makes the agent announce that its node can hold replicated volumes.
    pub(crate) fn offer_replication(&mut self) {
        self.facts.network.insert(PORT_ANNOTATION.into(), Some(PORT.to_string()));
    }

    /// Starts the agent, and boots the machine if it is off.
    pub(crate) fn start(&mut self, context: &mut Context) {
        if self.is_stopping() {
            self.crash(context);
        } else if self.process.is_some() {
            return;
        }
        if !std::mem::replace(&mut self.is_on, true) {
            self.watchdog = Watchdog::boot(context.now);
        }
        self.watchdog.take_over(context, self.index);
        self.incarnation += 1;
        let server = context.rng.index(context.options.servers);
        let me = Peer::Agent(self.index);
        let pods_here = Interest::Node(self.name.as_str().into());
        self.process = Some(Box::new(AgentProcess {
            pods: Pods::new(),
            synced: false,
            failures: Failures::default(),
            statuses: Statuses::default(),
            flights: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            pass_at: None,
            last_pass: context.now,
            server,
            pending: BTreeMap::new(),
            leases: Leases::default(),
            is_stopping: false,
            node_syncer: NodeSyncer::new(self.index, &self.name, server),
            follow: Watcher::new(me, pods_here, server),
        }));
        context.log(format_args!("{} starts", self.name));
        let Some(mut running) = self.running() else {
            return;
        };
        running.pass_in(context, Duration::from_millis(5));
        for task in [Task::Follow, Task::Heartbeat] {
            let delay = stagger(context);
            let event = running.event(task);
            context.after(delay, event);
        }
    }

    /// Shuts the agent down gracefully. It first sends a shutdown notice, which says how soon it will be back.
    pub(crate) fn end(&mut self, context: &mut Context) {
        if let Some(mut running) = self.running() {
            let patch = json!({"metadata": {"annotations": {BACK_WITHIN: format!("{GRACE:?}")}}});
            let call =
                Call::Patch { key: Key::cluster(Kind::Node, running.name), patch, status: false };
            running.process.is_stopping = true;
            running.send_request(context, call, PendingCall::ShutdownNotice);
            context.after(SHUTDOWN_NOTICE_TIMEOUT, running.event(Task::End));
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_stopping)
    }

    /// Kills the agent. Its containers keep running.
    pub(crate) fn crash(&mut self, context: &mut Context) {
        if self.process.take().is_some() {
            self.incarnation += 1;
            context.log(format_args!("the agent of {} died", self.name));
        }
    }

    /// Cuts the machine's power, which kills the agent and all containers.
    pub(crate) fn power_off(&mut self, context: &mut Context) {
        self.crash(context);
        self.is_on = false;
        self.set_clock(context);
        for observed_pod in self.observed_pods().values() {
            for container in observed_pod.all().filter(|container| is_running(container)) {
                self.runtime.exit(&container.id, KILLED, false);
            }
            for sandbox in &observed_pod.sandboxes {
                self.runtime.kill_sandbox(&sandbox.id);
            }
        }
        context.log(format_args!("{} lost power", self.name));
    }
}

impl AgentStep<'_> {
    /// Handles the response to the shutdown notice, then exits.
    pub(super) fn leave(&mut self, context: &mut Context, is_accepted: bool) {
        if is_accepted {
            self.change_leases(context, |leases, now| leases.extend(GRACE, now));
        }
        context.after(Duration::ZERO, self.event(Task::End));
    }
}
