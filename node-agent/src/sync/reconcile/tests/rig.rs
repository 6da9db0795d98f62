//! Test fixture that runs the agent's reconcile loop with a simulated container runtime and in-memory fake servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Millis, Reason, Revision, Status};
use skiff_client::ClientError;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::config::Thresholds;
use crate::images::{ImageManager, ImageManagerDeps, Loader, Pulls};
use crate::network::{Enforcement, Isolation, NetworkState};
use crate::pod::downward_api::NodeContext;
use crate::pod::node_policy::NodePolicy;
use crate::pod::observed::is_running;
use crate::pod::resolv_conf::ClusterDns;
use crate::pod::transient::{Failures, PendingRestarts};
use crate::runtime::simulated::{Images, SimRuntime};
use crate::runtime::{NodeNetwork, PodRef, Runtime};
use crate::servers::desired::{self, Desired};
use crate::servers::statuses::Statuses;
use crate::servers::{ApiFuture, Presence, Servers};
use crate::sync::probe::{ExitRecorder, Probes};
use crate::sync::reconcile::{DockerState, Reconciler, View};
use crate::sync::storage::{self, Evicted};
use crate::sync::work::{ConfigCache, PodServices, Tokens};
use crate::volumes::Volumes;

/// Timeout for all waits, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A pod in namespace `shop`.
pub(super) fn pod(name: &str, containers: Value) -> Value {
    json!({
        "metadata": {"namespace": "shop", "name": name, "uid": format!("uid-{name}")},
        "spec": {"terminationGracePeriodSeconds": 5, "containers": containers,
            "automountServiceAccountToken": false},
    })
}

/// A fake API server. It holds pods by name, other objects by key, and Events in order of arrival.
#[derive(Default)]
pub(super) struct FakeServers {
    pods: Mutex<BTreeMap<String, Value>>,
    objects: Mutex<BTreeMap<String, Value>>,
    events: Mutex<Vec<(String, String)>>,
    /// The codes of the Events, each with its `fieldPath`.
    pub(super) faults: Mutex<Vec<(skiff_api::fault::Fault, String)>>,
    pub(super) desired: watch::Sender<Desired>,
    away: AtomicBool,
    /// The images that workloads still need for a rollback.
    pub(super) needed_images: Mutex<BTreeSet<String>>,
}

impl FakeServers {
    pub(super) fn put(&self, key: &str, object: Value) {
        self.objects.lock().unwrap().insert(key.to_owned(), object);
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.pods.lock().unwrap().contains_key(name)
    }

    pub(super) fn forget(&self, name: &str) {
        self.pods.lock().unwrap().remove(name);
    }

    pub(super) fn go_away(&self) {
        self.away.store(true, Ordering::Relaxed);
    }

    pub(super) fn come_back(&self) {
        self.away.store(false, Ordering::Relaxed);
    }

    fn check(&self) -> Result<(), ClientError> {
        if self.away.load(Ordering::Relaxed) {
            let status = Status::failure(Reason::ServiceUnavailable, "away");
            return Err(ClientError::Status(Box::new(status)));
        }
        Ok(())
    }

    /// Sends the current pods to the agent, as the pod watch would.
    fn publish(&self) {
        let pods = self.pods.lock().unwrap();
        let pods = pods.values().cloned().filter_map(desired::read).collect();
        self.desired.send_replace(Desired { synced: true, pods, ..Desired::default() });
    }

    pub(super) fn change(&self, name: &str, change: impl FnOnce(&mut Value)) -> Presence {
        let mut pods = self.pods.lock().unwrap();
        let Some(pod) = pods.get_mut(name) else {
            return Presence::Gone;
        };
        change(pod);
        drop(pods);
        self.publish();
        Presence::Known
    }
}

/// Merges one status field as the API server does: conditions are merged by type, and any other value is replaced.
fn merge(old: &mut Value, patch: &Value) {
    let Value::Array(items) = patch else {
        *old = patch.clone();
        return;
    };
    let is_condition = |item: &Value| item.get("lastTransitionTime").is_some();
    let kept = old.as_array().into_iter().flatten().filter(|condition| {
        is_condition(condition) && !items.iter().any(|item| item["type"] == condition["type"])
    });
    let brought = items.iter().filter(|item| item.get("$patch").is_none());
    *old = kept.chain(brought).cloned().collect();
}

impl Servers for FakeServers {
    fn token<'a>(
        &'a self,
        _: &'a crate::pod::DesiredPod,
        _: &'a crate::pod::service_account::TokenSpec,
    ) -> ApiFuture<'a, String> {
        Box::pin(async move { self.check().map(|()| format!("{:?}", Instant::now())) })
    }

    fn read<'a>(&'a self, key: &'a Key) -> ApiFuture<'a, Option<Value>> {
        Box::pin(async move {
            self.check()?;
            Ok(self.objects.lock().unwrap().get(&key.to_string()).cloned())
        })
    }

    fn report<'a>(&'a self, pod: &'a PodRef, patch: Value) -> ApiFuture<'a, Presence> {
        Box::pin(async move {
            self.check()?;
            assert_eq!(patch["metadata"]["uid"], *pod.uid);
            Ok(self.change(&pod.name, |pod| {
                let Value::Object(fields) = &patch["status"] else { panic!("a map") };
                for (field, value) in fields {
                    merge(&mut pod["status"][field], value);
                }
            }))
        })
    }

    fn confirm<'a>(&'a self, pod: &'a PodRef) -> ApiFuture<'a, ()> {
        Box::pin(async move {
            self.check()?;
            self.forget(&pod.name);
            self.publish();
            Ok(())
        })
    }

    fn drain<'a>(
        &'a self,
        _: &'a PodRef,
        _: Revision,
        _: Duration,
    ) -> ApiFuture<'a, crate::servers::Drain> {
        Box::pin(async move { self.check().map(|()| crate::servers::Drain::Done) })
    }

    fn needed_images<'a>(&'a self, names: &'a [String]) -> ApiFuture<'a, BTreeSet<String>> {
        Box::pin(async move {
            self.check()?;
            let needed = self.needed_images.lock().unwrap();
            Ok(names.iter().filter(|name| needed.contains(*name)).cloned().collect())
        })
    }

    fn create_event<'a>(&'a self, _namespace: &'a str, event: Value) -> ApiFuture<'a, ()> {
        Box::pin(async move {
            self.check()?;
            let path = skiff_api::json::text(&event, "/involvedObject/fieldPath");
            let fault = skiff_api::fault::Fault::of(&event).map(|fault| (fault, path.to_owned()));
            self.faults.lock().unwrap().extend(fault);
            let text = |field: &str| event[field].as_str().unwrap().to_owned();
            self.events.lock().unwrap().push((text("reason"), text("message")));
            Ok(())
        })
    }

    fn patch_event<'a>(&'a self, _key: &'a Key, _patch: Value) -> ApiFuture<'a, Presence> {
        Box::pin(async { Ok(Presence::Known) })
    }
}

/// A ready pod network that matches the simulated runtime's initial network.
pub(super) fn network() -> NetworkState {
    let subnet = "10.244.0.0/16".parse().unwrap();
    NetworkState {
        range: Some(subnet),
        network: Some(NodeNetwork {
            name: "skiff-n1".into(),
            bridge: "sk-n1".into(),
            subnet,
            mtu: 1500,
        }),
        ..NetworkState::default()
    }
}

/// The node's DNS server on the test pod network.
pub(super) fn resolver() -> ClusterDns {
    ClusterDns { address: [10, 42, 0, 1].into(), domain: "cluster.local".into() }
}

/// An agent under test, with its simulated runtime and fake servers.
pub(super) struct Rig {
    pub(super) pressure: watch::Sender<crate::sync::pressure::Pressure>,
    pub(super) sim: Arc<SimRuntime>,
    pub(super) servers: Arc<FakeServers>,
    pub(super) dir: tempfile::TempDir,
    clock: crate::servers::Clock,
    pub(super) network: watch::Sender<NetworkState>,
    pub(super) resolver: watch::Sender<Option<ClusterDns>>,
    isolation: Isolation,
    /// The channels through which a test acts as the nftables rule syncer.
    pub(super) enforcement: Enforcement,
    docker_state: watch::Receiver<DockerState>,
    agent: JoinSet<()>,
    /// Loads image archives into the agent.
    pub(super) loader: Option<Loader>,
    /// Lets a test inject the container exit notifications that come from Docker and the kernel.
    endings: Option<(ExitRecorder, Arc<Notify>)>,
}

impl Rig {
    pub(super) fn new(images: Images) -> Self {
        let began = Instant::now();
        let clock = move || Millis(1_700_000_000_000).after(began.elapsed());
        let info = Arc::new(SimRuntime::machine(2, 1 << 30));
        let sim = Arc::new(SimRuntime::new("n1", info, images, clock));
        let (isolation, enforcement) = Isolation::new();
        enforcement.policies.send_replace(Arc::default());
        let mut rig = Self {
            pressure: Default::default(),
            sim,
            servers: Arc::default(),
            dir: tempfile::tempdir().unwrap(),
            clock: Arc::new(clock),
            network: watch::Sender::new(network()),
            resolver: watch::Sender::new(Some(resolver())),
            isolation,
            enforcement,
            docker_state: watch::channel(None).1,
            agent: JoinSet::new(),
            loader: None,
            endings: None,
        };
        rig.servers.publish();
        rig.start_agent();
        rig
    }

    #[expect(clippy::too_many_lines, reason = "one value of many parts")]
    fn start_agent(&mut self) {
        let runtime: Arc<dyn Runtime> = self.sim.clone();
        let servers: Arc<dyn Servers> = self.servers.clone();
        let (events, outbox) = crate::servers::events::channel();
        let wake = Arc::new(Notify::new());
        let statuses = Statuses::default();
        let (docker_state, shown) = watch::channel(None);
        self.docker_state = shown;
        let place = NodeContext { host_ip: Some([10, 0, 0, 1].into()), ..NodeContext::default() };
        let mut synced = skiff_network::Catalog::default();
        synced.synced = true;
        let catalog = tokio::sync::watch::channel(Arc::default()).1;
        let probes = Probes::new(Arc::clone(&runtime), events.clone(), catalog, Arc::clone(&wake));
        self.endings = Some((probes.exit_recorder(), Arc::clone(&wake)));
        let means = ImageManagerDeps {
            runtime: Arc::clone(&runtime),
            servers: Arc::clone(&servers),
            desired: self.servers.desired.subscribe(),
            standby: tokio::sync::watch::channel(Vec::new()).1,
            limits: Thresholds::default(),

            clock: Arc::clone(&self.clock),
        };
        let (image_manager, room) = ImageManager::new(means);
        self.agent.spawn(image_manager.run());
        let failures = Arc::new(Mutex::new(Failures::default()));
        self.loader = Some(Loader {
            copies: None,
            runtime: Arc::clone(&runtime),
            failures: Arc::clone(&failures),
            wake: Arc::clone(&wake),
        });
        let tools = PodServices {
            fence: Arc::default(),
            runtime: Arc::clone(&runtime),
            servers: Arc::clone(&servers),
            config_cache: ConfigCache::default(),
            tokens: Tokens::default(),
            kept_logs: Default::default(),
            volumes: Volumes::new(self.dir.path()),
            events,
            starts: Semaphore::new(4),
            pulls: Pulls::default(),
            reclaimer: room,
            copies: None,
            node: place,
            policy: NodePolicy::default(),
            failures: Arc::clone(&failures),
            evicted: Evicted::default(),
            runs: crate::sync::runs::Runs::load(Volumes::new(self.dir.path())),
            pressure: self.pressure.subscribe(),
            network_recheck: Arc::default(),
            hooks: probes.hooks(),
            pending_restarts: PendingRestarts::default(),
            catalog: watch::channel(Arc::new(synced)).1,
            names: crate::sync::work::NameResolution {
                cluster: self.resolver.subscribe(),
                host_file: self.dir.path().join("resolv.conf"),
                hosts: self.dir.path().join("hosts"),
                clients: skiff_network::dns::clients::Clients::new(self.dir.path()),
            },
            clock: Arc::clone(&self.clock),
            network: self.network.subscribe(),
            isolation: self.isolation.clone(),
        };
        let (tools, view) = (Arc::new(tools), watch::Sender::new(View::default()));
        let storage = storage::StorageMonitor {
            tools: Arc::clone(&tools),
            view: view.subscribe(),
            wake: Arc::clone(&wake),
        };
        let reconciler = Reconciler {
            tools,
            desired: self.servers.desired.subscribe(),
            wake: Arc::clone(&wake),
            probes,
            statuses: statuses.clone(),
            scheme: "simulated".into(),
            view,
            docker: docker_state,
        };
        let sender = Arc::clone(&servers);
        self.agent.spawn(async move { statuses.send(sender).await });
        self.agent.spawn(async move { crate::servers::events::send(outbox, servers, "n1").await });
        self.agent.spawn(storage.run());
        self.agent.spawn(reconciler.run());
    }

    pub(super) fn stop_agent(&mut self) {
        self.agent = JoinSet::new();
    }

    pub(super) fn restart_agent(&mut self) {
        self.stop_agent();
        self.start_agent();
    }

    pub(super) fn start_agent_unsynced(&mut self) {
        self.servers.desired.send_replace(Desired::default());
        self.start_agent();
    }

    pub(super) fn sync(&self) {
        self.servers.publish();
    }

    pub(super) fn apply(&self, pod: Value) {
        let name = pod["metadata"]["name"].as_str().unwrap().to_owned();
        self.servers.pods.lock().unwrap().insert(name, pod);
        self.servers.publish();
    }

    pub(super) fn delete(&self, name: &str) {
        self.servers.change(name, |pod| {
            pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            pod["metadata"]["deletionGracePeriodSeconds"] = json!(5);
        });
    }

    pub(super) fn status(&self, name: &str) -> Value {
        self.servers.pods.lock().unwrap()[name]["status"].clone()
    }

    pub(super) fn docker_is_up(&self) -> Option<bool> {
        self.docker_state.borrow().as_ref().map(Result::is_ok)
    }

    /// Makes the named running container exit with `code`.
    pub(super) async fn kill(&self, name: &str, code: i64) {
        let all = self.sim.list().await.unwrap().containers;
        let found = all.into_iter().find(|c| *c.container.name == *name && is_running(c));
        self.sim.exit(&found.unwrap().id, code, false);
    }

    /// Reports the exit of a container of the pod `web` as the kernel would. The runtime's container list stays
    /// unchanged.
    pub(super) fn tell_end(&self, list: &str) {
        let id = self.status("web")[list][0]["containerID"].take();
        let id = id.as_str().unwrap().split_once("://").unwrap().1;
        self.tell(|endings| endings.record_exit(crate::runtime::ContainerId(id.into())));
    }

    pub(super) fn tell(&self, what: impl FnOnce(&ExitRecorder)) {
        let (endings, wake) = self.endings.as_ref().unwrap();
        what(endings);
        wake.notify_one();
    }

    pub(super) async fn kill_sandbox(&self) {
        let all = self.sim.list().await.unwrap().sandboxes;
        self.sim.kill_sandbox(&all.first().unwrap().id);
    }

    /// Polls until `holds` returns true. Panics after `TIMEOUT` of simulated time.
    pub(super) async fn until(&self, fact: &str, mut holds: impl FnMut() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds() {
            let events = self.servers.events.lock().unwrap().clone();
            let pods = self.servers.pods.lock().unwrap().clone();
            assert!(Instant::now() < deadline, "never: {fact}; {events:#?} {pods:#?}");
            self.after(Duration::from_millis(20)).await;
        }
    }

    /// Sleeps for `time` on the simulated clock.
    pub(super) async fn after(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    pub(super) async fn until_status(
        &self,
        name: &str,
        phase: &str,
        holds: impl Fn(&Value) -> bool,
    ) {
        self.until(&format!("{name} is {phase}"), || {
            let status = self.status(name);
            status["phase"] == phase && holds(&status)
        })
        .await;
    }

    pub(super) async fn until_event(&self, reason: &str, words: &str) {
        self.until(&format!("event {reason} with {words:?}"), || {
            let events = self.servers.events.lock().unwrap();
            events.iter().any(|(found, message)| found == reason && message.contains(words))
        })
        .await;
    }

    /// The names of the termination message files of a pod's containers.
    pub(super) fn message_files(&self, name: &str) -> Vec<String> {
        let dir = Volumes::new(self.dir.path()).message_file(&format!("uid-{name}"), "a", 0);
        let files = std::fs::read_dir(dir.parent().unwrap()).unwrap();
        let mut names: Vec<String> =
            files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Reads a file from the agent's directory for a pod. Returns an empty string if the file is missing.
    pub(super) fn file(&self, name: &str, path: &str) -> String {
        let pod = self.dir.path().join("pods").join(format!("uid-{name}"));
        std::fs::read_to_string(pod.join(path)).unwrap_or_default()
    }

    pub(super) fn has_event(&self, reason: &str) -> bool {
        self.events(reason) > 0
    }

    /// The number of Events with the given reason.
    pub(super) fn events(&self, reason: &str) -> usize {
        let events = self.servers.events.lock().unwrap();
        events.iter().filter(|(found, _)| found == reason).count()
    }

    /// Whether any Event message contains `words`.
    pub(super) fn has_words(&self, words: &str) -> bool {
        let events = self.servers.events.lock().unwrap();
        events.iter().any(|(_, message)| message.contains(words))
    }

    pub(super) async fn until_nothing_exists(&self) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let all = self.sim.list().await.unwrap();
            if all.containers.is_empty() && all.sandboxes.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "something is left: {all:#?}");
            self.after(Duration::from_millis(20)).await;
        }
    }
}
