//! Starts the agent's tasks and creates the channels between them.

use std::collections::BTreeSet;
use std::sync::Arc;

use skiff_api::Revision;
use skiff_client::{Client, Server};
use skiff_network::{Catalog, routes::Overlay, routes::wireguard::PrivateKey};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::images::ImageHandles;
use super::removed::ReconcilerHandle;

use crate::config::AgentConfig;
use crate::identity::refusal::Refused;
use crate::identity::{Identity, IdentityStore, wall_clock};
use crate::images::Pulls;
use crate::network::{Isolation, Network, NetworkState, dns_server, key_annotation};
use crate::node::{NodeFacts, NodeSyncer};
use crate::pod::{downward_api::NodeContext, node_policy::NodePolicy, transient::PendingRestarts};
use crate::runtime::Runtime;
use crate::servers::{
    Servers,
    desired::{self, Desired},
    discovery::{KnownServers, ServerDiscovery},
    events,
    statuses::Statuses,
};
use crate::sync::pressure::{HostMonitor, Pressure};
use crate::sync::{
    fence::Fence,
    probe::Probes,
    reconcile::{DockerState, Reconciler, View, listen},
    replicated,
    work::{ConfigCache, NameResolution, PodServices, Tokens},
};
use crate::tunnel::Tunnel;
use crate::volumes::Volumes;

/// The state of an agent that has loaded its identity.
pub(super) struct Agent {
    /// The random id of this process.
    pub(super) process: String,
    pub(super) config: AgentConfig,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) client: Client,
    pub(super) home: IdentityStore,
    pub(super) facts: NodeFacts,
    pub(super) volumes: Volumes,
    pub(super) overlay: Overlay,
    pub(super) fence: Arc<Fence>,
    pub(super) addresses: Arc<skiff_network::floating::Floating>,
    pub(super) identity: watch::Receiver<Arc<Identity>>,
    /// The tunnels report here when a server rejects this agent.
    pub(super) refused: watch::Sender<Option<Refused>>,
    /// Whether a server has accepted this process as the node's agent.
    pub(super) accepted: watch::Sender<bool>,
    /// All known servers, both configured and discovered.
    pub(super) servers: watch::Sender<Arc<KnownServers>>,
    /// Server discovery reports here which CAs the servers trust.
    pub(super) authorities: watch::Sender<Vec<String>>,
    /// The current nodes, services and endpoints.
    pub(super) catalog: watch::Receiver<Arc<Catalog>>,
    /// For the result of the network checks.
    pub(super) catalog_sender: watch::Sender<Arc<Catalog>>,
    /// Saved state that the gateway and the DNS server use until a server responds.
    pub(super) last_state: crate::network::last_state::LastState,
    /// The endpoint revision that the gateway has applied; `None` without a gateway.
    pub(super) gateway: Option<watch::Receiver<Revision>>,
    /// The pods that are finishing the gateway's requests.
    pub(super) finishing: watch::Receiver<skiff_gateway::PodUids>,
    /// Handle to the reconciler; `None` until the tasks have started.
    pub(super) pods: Option<ReconcilerHandle>,
    /// By which pods tell the network task that the pod network is missing.
    pub(super) network_recheck: Arc<Notify>,
    /// The tasks that are restarted when the machine's IP address changes.
    pub(super) tasks: JoinSet<()>,
}

/// The reconciler's inputs from other tasks.
struct ReconcilerInputs {
    wake: Arc<Notify>,
    network: watch::Receiver<NetworkState>,
    isolation: Isolation,
    desired: watch::Receiver<Desired>,
    images: ImageHandles,
}

impl Agent {
    /// Starts the tasks that depend on `facts`, the machine's properties.
    pub(super) fn start(&mut self, key: Option<PrivateKey>, stop: &CancellationToken) {
        let wake = Arc::new(Notify::new());
        let (view, shown) = watch::channel(View::default());
        let (desired_sender, desired) = watch::channel(Desired::default());
        self.pods = Some(ReconcilerHandle { desired: desired_sender.clone(), view: shown.clone() });
        let (docker, docker_state) = watch::channel(DockerState::None);
        let (connected, links) = watch::channel(BTreeSet::new());
        let (network, applied, isolation) = self.start_network(&wake, links.clone(), key);
        let images = self.start_image_manager(desired.clone(), &wake);
        let loader = images.loader.clone();
        let listed = images.status.clone();
        let inputs = ReconcilerInputs {
            wake: Arc::clone(&wake),
            network: network.clone(),
            isolation,
            desired,
            images,
        };
        let pressure = self.start_reconciler(inputs, view, docker);
        let (client, node) = (self.client.clone(), self.facts.name.clone());
        self.spawn_once_accepted(
            async move { desired::follow(client, &node, &desired_sender).await },
        );
        self.start_log_tasks(&shown);
        let servers_changed = Arc::new(Notify::new());
        let tunnel = Arc::new(Tunnel {
            failed_export: watch::Sender::new(None),
            fence: Arc::clone(&self.fence),
            addresses: Some(Arc::clone(&self.addresses)),
            backup_memories: Default::default(),
            meter: Default::default(),
            agent_id: self.process.clone(),
            identity: self.identity.clone(),
            heartbeat: self.config.heartbeat,
            runtime: Arc::clone(&self.runtime),
            images: loader,
            kept_logs: self.kept_logs(),
            volumes: self.volumes.clone(),
            view: shown,
            applied,
            finishing: self.finishing.clone(),
            connected,
            servers_changed: Arc::clone(&servers_changed),
            refused: self.refused.clone(),
            accepted: self.accepted.clone(),
        });
        self.tasks.spawn(Arc::clone(&tunnel).sample_limits());
        self.tasks.spawn(tunnel.maintain_all(self.servers.subscribe()));
        self.tasks.spawn(self.directory(servers_changed).run(links.clone()));
        let syncer = self.node_syncer(docker_state, network, pressure, listed);
        // It ends before the other tasks, because its next write would remove the shutdown notice.
        let syncing = stop.clone().run_until_cancelled_owned(Box::pin(syncer.run(links)));
        self.spawn_once_accepted(async move { syncing.await.unwrap_or_default() });
    }

    fn node_syncer(
        &self,
        docker: watch::Receiver<DockerState>,
        network: watch::Receiver<NetworkState>,
        pressure: watch::Receiver<Pressure>,
        images: watch::Receiver<Option<serde_json::Value>>,
    ) -> NodeSyncer {
        NodeSyncer {
            client: self.client.clone(),
            facts: self.facts.clone(),
            docker,
            network,
            pressure,
            images,
            told: false,
            sysctls: self.config.grants.sysctls.clone(),
        }
    }

    fn directory(&self, servers_changed: Arc<Notify>) -> ServerDiscovery {
        ServerDiscovery {
            client: self.client.clone(),
            home: self.home.clone(),
            known: self.servers.clone(),
            authorities: self.authorities.clone(),
            servers_changed,
        }
    }

    /// Starts the network task. Returns its state, the catalog revision that the rules and the gateway have applied,
    /// and the network policy handle.
    fn start_network(
        &mut self,
        wake: &Arc<Notify>,
        connected: watch::Receiver<BTreeSet<Server>>,
        wireguard_key: Option<PrivateKey>,
    ) -> (watch::Receiver<NetworkState>, watch::Receiver<Revision>, Isolation) {
        let annotation = key_annotation(wireguard_key.as_ref());
        self.facts.network.extend([annotation]);
        let (isolation, enforcement) = Isolation::new();
        let (state, network) = watch::channel(NetworkState::default());
        let (applied, rules) = watch::channel(Revision(0));
        let task = Network {
            client: self.client.clone(),
            connected,
            runtime: Arc::clone(&self.runtime),
            node: self.facts.name.as_str().into(),
            address: self.facts.ip,
            external: self.facts.external_ip,
            floating: Arc::clone(&self.addresses),
            replication_port: self.config.replication_port,
            mode: self.config.network,
            allowed: self.config.allow_pod_access_from.clone(),
            overlay: self.overlay,
            wireguard_key,
            catalog: self.catalog.clone(),
            catalog_sender: self.catalog_sender.clone(),
            state,
            applied,
            enforcement,
            note: self.config.note.clone(),
            wake: Arc::clone(wake),
            recheck: Arc::clone(&self.network_recheck),
        };
        self.spawn_once_accepted(task.run());
        let applied = match self.gateway.clone() {
            Some(gateway) => self.min_applied_revision(rules, gateway),
            None => rules,
        };
        (network, applied, isolation)
    }

    /// The node properties that the downward API exposes to pods.
    fn node_context(&self) -> NodeContext {
        NodeContext {
            node: self.facts.name.clone(),
            host_ip: self.facts.ip,
            pod_ip: None,
            cpu_millicores: self.facts.cpu_millicores,
            memory_bytes: self.facts.memory_bytes,
            disk_bytes: i64::try_from(self.facts.disk_bytes).unwrap_or(i64::MAX),
        }
    }

    fn start_reconciler(
        &mut self,
        inputs: ReconcilerInputs,
        view: watch::Sender<View>,
        docker: watch::Sender<DockerState>,
    ) -> watch::Receiver<Pressure> {
        let (measured, pressure) = watch::channel(Pressure::default());
        let servers: Arc<dyn Servers> = Arc::new(self.client.clone());
        let (events, outbox) = events::channel();
        let statuses = Statuses::default();
        let cpus = usize::try_from(self.facts.docker.cpus).unwrap_or(1).max(1);
        let starts = self.config.starts_max.unwrap_or(cpus * 2).max(1);
        let probes = self.start_probes(&events, &inputs.wake);
        let tools = Arc::new(PodServices {
            fence: Arc::clone(&self.fence),
            runtime: Arc::clone(&self.runtime),
            servers: Arc::clone(&servers),
            config_cache: ConfigCache::default(),
            tokens: Tokens::default(),
            kept_logs: self.kept_logs(),
            volumes: self.volumes.clone(),
            events,
            starts: Semaphore::new(starts),
            pulls: Pulls::default(),
            reclaimer: inputs.images.reclaimer,
            copies: inputs.images.loader.copies,
            node: self.node_context(),
            policy: NodePolicy::of(&self.config, &self.facts.docker),
            failures: inputs.images.loader.failures,
            evicted: crate::sync::storage::Evicted::default(),
            runs: crate::sync::runs::Runs::load(self.volumes.clone()),
            pressure: pressure.clone(),
            network_recheck: Arc::clone(&self.network_recheck),
            hooks: probes.hooks(),
            pending_restarts: PendingRestarts::default(),
            names: self.start_dns_server(&inputs.isolation, &inputs.network),
            catalog: self.catalog.clone(),
            clock: Arc::new(wall_clock),
            network: inputs.network,
            isolation: inputs.isolation,
        });
        self.start_monitors(&tools, &view.subscribe(), &inputs.wake, measured);
        let reconciler = Reconciler {
            tools,
            desired: inputs.desired,
            wake: inputs.wake,
            probes,
            statuses: statuses.clone(),
            scheme: self.facts.docker.runtime_name.clone(),
            view,
            docker,
        };
        self.tasks.spawn(reconciler.run());
        let sender = Arc::clone(&servers);
        self.tasks.spawn(async move { statuses.send(sender).await });
        let node = self.facts.name.clone();
        self.tasks.spawn(async move { events::send(outbox, servers, &node).await });
        pressure
    }

    fn start_probes(&mut self, events: &events::Events, wake: &Arc<Notify>) -> Probes {
        let runtime = Arc::clone(&self.runtime);
        let catalog = self.catalog.clone();
        let probes = Probes::new(runtime, events.clone(), catalog, Arc::clone(wake));
        let exits = probes.exit_recorder();
        let listen = listen(Arc::clone(&self.runtime), exits, Arc::clone(wake));
        self.tasks.spawn(listen);
        probes
    }

    /// Starts the tasks that act on the reconciler's view.
    fn start_monitors(
        &mut self,
        tools: &Arc<PodServices>,
        view: &watch::Receiver<View>,
        wake: &Arc<Notify>,
        pressure: watch::Sender<Pressure>,
    ) {
        let storage = crate::sync::storage::StorageMonitor {
            tools: Arc::clone(tools),
            view: view.clone(),
            wake: Arc::clone(wake),
        };
        self.tasks.spawn(storage.run());
        let host = HostMonitor {
            tools: Arc::clone(tools),
            view: view.clone(),
            wake: Arc::clone(wake),
            pressure,
            data_dir: self.config.data_dir.clone(),
            free_min_percent: self.config.disk.free_min,
        };
        self.tasks.spawn(host.run());
        self.tasks.spawn(replicated::monitor(Arc::clone(tools), view.clone()));
        self.tasks.spawn(replicated::flush_for_gateways(self.volumes.clone()));
        self.tasks.spawn(Fence::run(Arc::clone(tools), view.clone()));
    }

    /// Spawns `task` once a server has accepted this process as the node's agent. Every task that modifies the machine
    /// or the cluster must wait for acceptance: a second agent with a copied data directory has the same key, and only
    /// one of the two may act.
    pub(super) fn spawn_once_accepted(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        let mut accepted = self.accepted.subscribe();
        self.tasks.spawn(async move {
            if accepted.wait_for(|accepted| *accepted).await.is_ok() {
                task.await;
            }
        });
    }

    /// Starts the task that manages the node's DNS server. Pods can use the server as soon as it has an address.
    fn start_dns_server(
        &mut self,
        isolation: &Isolation,
        network: &watch::Receiver<NetworkState>,
    ) -> NameResolution {
        let (shown, cluster) = watch::channel(None);
        // `run` has made the data directory absolute.
        let dir = self.config.data_dir.join(dns_server::DIRECTORY);
        let manager = dns_server::DnsServerManager {
            client: self.client.clone(),
            node: self.facts.name.clone(),
            program: self.config.program.clone(),
            dir: dir.clone(),
            resolv_conf: self.config.resolv_conf.clone(),
            catalog: self.catalog.clone(),
            shown,
            isolation: isolation.clone(),
            network: network.clone(),
            accepted: self.accepted.subscribe(),
            last_state: self.last_state.clone(),
        };
        self.tasks.spawn(manager.run());
        NameResolution {
            cluster,
            host_file: self.config.resolv_conf.clone(),
            hosts: crate::pod::hosts::MACHINE.into(),
            clients: skiff_network::dns::clients::Clients::new(&dir),
        }
    }
}
