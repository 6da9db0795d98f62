//! The leader's control loops. When woken, a loop takes a state snapshot, runs one of the engine's pure controllers on
//! it and proposes the resulting writes.
//!
//! A wake-up only queues an object's key. An object that changes while it is being reconciled is reconciled again, and
//! a periodic resync reconciles all objects. A stale leader is harmless, because each write applies only if the object
//! still has the revision that its controller saw. Between passes, a controller's loop remembers only which keys are
//! queued. A panic stops only its own object or loop, which is retried with back-off.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use skiff_engine::controllers::network::addresses::Problems;
use skiff_engine::controllers::{Controller, controllers};
use skiff_engine::{Outcome, Write};
use skiff_store::watch::WatchHub;
use skiff_store::{ProposeError, Store};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::api::webhooks::Webhooks;
use crate::identity::pki::Pki;
use crate::nodes::Nodes;
use crate::nodes::network::canary::Canaries;
use crate::nodes::network::gateways::Gateways;

pub(crate) mod acme;
mod adapters;
mod addresses;
mod autoscaling;
mod canary;
mod defects;
mod extensions;
mod fencing;
mod grace;
mod health;
mod image_adoption;
mod ingresses;
pub(crate) mod issuer;
mod panics;
mod queue;
mod replication;
mod reviews;
mod runner;
mod scheduling;
pub(crate) mod signing;
mod usage_history;
pub(crate) mod volume_inventory;
mod wake;

pub use health::{INTERVAL as HEALTH_INTERVAL, RECONNECT_GRACE, heartbeats_since};
pub use panics::Panics;
pub use scheduling::Scheduler;

use queue::Queue;
use skiff_engine::controllers::driver::{self, BATCH, Keys, RESYNC, RETRY};

/// Inputs of the loops that are not in the replicated state. Agents and gateways report them periodically, and they are
/// kept in memory.
#[derive(Clone, Debug, Default)]
pub struct LiveReports {
    /// The agents' heartbeats.
    pub nodes: Nodes,
    /// The gateways' status reports.
    pub gateways: Gateways,
    /// The gateways' canary statistics.
    pub canaries: Canaries,
    /// What keeps addresses from working, according to the agents' reports.
    pub address_problems: tokio::sync::watch::Sender<Problems>,
    /// The loops and objects that a panic has stopped.
    pub panics: Panics,
    /// Recent resource usage and traffic, for charts.
    pub usage: usage_history::UsageHistory,
}

/// Runs the loops whenever this server is the leader, until `stop` is cancelled.
pub async fn run(
    store: Store,
    hub: WatchHub,
    reports: LiveReports,
    pki: Arc<Pki>,
    stop: CancellationToken,
) {
    let stall_monitor = tokio::spawn({
        let nodes = reports.nodes.clone();
        async move { nodes.detect_pauses().await }
    });
    let _ended_with_this_call = tokio_util::task::AbortOnDropHandle::new(stall_monitor);
    let mut leadership = store.leadership();
    loop {
        let leads = async { leadership.wait_for(|leads| *leads).await.is_ok() };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            leads = leads => if !leads { return },
        }
        tracing::info!("became leader; starting the control loops");
        let term = stop.child_token();
        let mut loops = Loops {
            inputs: Inputs { store: store.clone(), hub: hub.clone(), reports: reports.clone() },
            stop: term.clone(),
            tasks: JoinSet::new(),
        };
        loops.start_controllers(controllers());
        loops.start_others(&pki);
        let deposed = async { leadership.wait_for(|leads| !*leads).await.is_ok() };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = deposed => tracing::info!("lost leadership; stopping the control loops"),
        }
        term.cancel();
        while loops.tasks.join_next().await.is_some() {}
    }
}

/// What a loop is started with.
#[derive(Clone)]
struct Inputs {
    store: Store,
    hub: WatchHub,
    reports: LiveReports,
}

/// The loops of one term as leader.
struct Loops {
    inputs: Inputs,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Loops {
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        name: &'static str,
        run: impl Fn(Inputs) -> F + Send + 'static,
    ) {
        let inputs = self.inputs.clone();
        // Boxed, so that the binary has the supervisor's code only once.
        let start: Box<dyn Fn() -> BoxFuture<'static, ()> + Send> =
            Box::new(move || Box::pin(run(inputs.clone())));
        let panics = &self.inputs.reports.panics;
        self.tasks.spawn(panics.supervise(name, &self.stop, start));
    }

    fn start_controllers(&mut self, controllers: Vec<Controller>) {
        let mut queues = Vec::new();
        let webhooks = Arc::new(Webhooks::new(self.inputs.reports.nodes.clone()));
        for controller in controllers {
            let queue = Arc::new(Queue::default());
            queues.push((controller, queue.clone()));
            let webhooks = Arc::clone(&webhooks);
            self.spawn(controller.name, move |on| {
                runner::run(on, controller, queue.clone(), webhooks.clone())
            });
        }
        self.spawn("wake", move |on| wake::run(on, queues.clone()));
    }

    fn start_others(&mut self, pki: &Arc<Pki>) {
        let extensions = extensions::Extensions {
            store: self.inputs.store.clone(),
            nodes: self.inputs.reports.nodes.clone(),
            pki: Arc::clone(pki),
        };
        let adapters = extensions.clone();
        let pki = Arc::clone(pki);
        self.spawn("issuer", move |on| issuer::run(on.store, on.hub, pki.clone()));
        self.spawn(scheduling::NAME, |on| scheduling::run(on, driver::schedule));
        self.spawn("usage_history", |on| usage_history::run(on.store, on.reports));
        self.spawn("defects", |on| defects::run(on.store));
        self.spawn("fencing", |on| fencing::run(on.store, on.reports));
        self.spawn("node_health", |on| health::run(on.store, on.reports.nodes));
        self.spawn("restart_grace", |on| grace::run(on.store, on.reports.nodes));
        self.spawn("addresses", |on| {
            addresses::run(on.store, on.hub, on.reports.nodes, on.reports.address_problems)
        });
        self.spawn("replication", |on| replication::run(on.store, on.hub, on.reports.nodes));
        self.spawn("canary", |on| canary::run(on.store, on.reports.canaries));
        self.spawn("ingress_status", |on| ingresses::run(on.store, on.reports.gateways));
        self.spawn("extensions", move |on| extensions.clone().run(on.hub));
        self.spawn("autoscaling", move |on| {
            autoscaling::run(on.store, on.reports, adapters.clone())
        });
        self.spawn("acme", |on| acme::run(on.store, on.reports.gateways));
        self.spawn("image_adoption", |on| image_adoption::run(on.store, on.reports.nodes));
        self.spawn("volume_inventory", |on| volume_inventory::run(on.store, on.reports.nodes));
    }
}

/// Proposes a loop's writes and logs any failure. The next pass is the retry.
pub(crate) async fn propose(
    store: &Store,
    writes: Vec<Write>,
) -> Result<Vec<Outcome>, ProposeError> {
    log_failure(store.propose(writes).await)
}

fn log_failure(outcomes: Result<Vec<Outcome>, ProposeError>) -> Result<Vec<Outcome>, ProposeError> {
    if let Err(err) = &outcomes {
        tracing::warn!(error = %err, "cannot commit a control loop's writes; will retry");
    }
    outcomes
}
