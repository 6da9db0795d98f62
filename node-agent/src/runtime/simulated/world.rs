//! The state of one simulated node and its transitions. Synchronous: each call is one in-memory update.

mod queries;

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use skiff_api::Millis;
use skiff_network::catalog::Cidr;
use tokio::sync::{broadcast, watch};

use super::images::{self, Images};
use super::log::{Line, Log};
use super::program::{Fault, Program};
use crate::runtime::{
    ContainerId, ContainerSpec, ContainerState, Disk, ExecOutcome, ImageInventory, ImageSummary,
    LogStream, NetworkSpec, NodeNetwork, Observed, ObservedContainer, ObservedSandbox, Resources,
    RuntimeError, RuntimeOperation, RuntimeStream, SandboxId, SandboxSpec, Wake,
};

/// How many wake-ups a subscriber may lag behind before its stream ends, as with Docker.
const WAKES: usize = 64;
/// The pod CIDR used until `prepare` sets one.
const SUBNET: Cidr = Cidr { address: IpAddr::V4(Ipv4Addr::new(10, 244, 0, 0)), prefix: 16 };
/// The exit code of a container whose command is not found.
const EXIT_NOT_FOUND: i64 = 127;
/// The exit code after SIGTERM.
const EXIT_SIGTERM: i64 = 128 + 15;
/// The exit code after SIGKILL.
const EXIT_SIGKILL: i64 = 128 + 9;

/// The state of one simulated node.
#[derive(Debug)]
pub(super) struct World {
    node: Arc<str>,
    sandboxes: BTreeMap<SandboxId, ObservedSandbox>,
    containers: BTreeMap<ContainerId, Entry>,
    /// The node's pod CIDR.
    subnet: Cidr,
    /// The number of IDs assigned so far.
    ids_assigned: u32,
    /// Whether the simulated daemon is stopped.
    pub(super) down: bool,
    /// The behavior of each image's containers. The default is [`Program::Serve`].
    pub(super) programs: BTreeMap<String, Program>,
    /// Scripted exec results, by container name.
    pub(super) execs: BTreeMap<String, ExecOutcome>,
    /// Injected faults for the next calls of each step.
    pub(super) faults: BTreeMap<RuntimeOperation, VecDeque<Fault>>,
    /// The number of calls of each step.
    pub(super) calls: BTreeMap<RuntimeOperation, u64>,
    /// The local and registry images.
    pub(super) images: Images,
    /// How many images fit on the disk.
    pub(super) images_max: u32,
    /// Broadcasts container events. Created for the first subscriber, and dropped when the simulated daemon stops.
    wakes: Option<broadcast::Sender<Wake>>,
}

#[derive(Debug)]
struct Entry {
    seen: ObservedContainer,
    /// When the container will exit by itself, and with which code.
    due: Option<(Millis, i64)>,
    /// Created when the log is first written or read.
    log: Option<watch::Sender<Log>>,
}

impl World {
    pub(super) fn new(node: &str, images: Images) -> Self {
        Self {
            node: node.into(),
            sandboxes: BTreeMap::new(),
            containers: BTreeMap::new(),
            subnet: SUBNET,
            ids_assigned: 0,
            down: false,
            programs: BTreeMap::new(),
            execs: BTreeMap::new(),
            faults: BTreeMap::new(),
            calls: BTreeMap::new(),
            images,
            images_max: u32::MAX,
            wakes: None,
        }
    }

    /// The local images, and which of them containers use.
    pub(super) fn image_inventory(&self) -> ImageInventory {
        let containers = self.containers.values();
        ImageInventory {
            images: self.images.list(),
            used: containers.map(|entry| entry.seen.image_id.clone()).collect(),
        }
    }

    pub(super) fn remove_image(&mut self, image: &ImageSummary) -> Result<(), RuntimeError> {
        if self.image_inventory().used.contains(&image.id) {
            let message = "conflict: unable to remove repository reference".to_owned();
            let step = RuntimeOperation::RemoveImage;
            return Err(RuntimeError::Refused { step, message });
        }
        self.images.remove(image);
        Ok(())
    }

    /// The disk usage, counting only images.
    pub(super) fn disk(&self) -> Disk {
        let images = self.images.list();
        let taken: u64 = images.iter().map(|image| image.size_bytes).sum();
        let total_bytes = u64::from(self.images_max) * images::SIZE;
        Disk { total_bytes, free_bytes: total_bytes.saturating_sub(taken) }
    }

    pub(super) fn count(&mut self, step: RuntimeOperation) {
        *self.calls.entry(step).or_default() += 1;
    }

    /// Fails if the daemon is stopped or a fault is queued for `step`.
    pub(super) fn admit(&mut self, step: RuntimeOperation) -> Result<(), RuntimeError> {
        let unreachable = || RuntimeError::Unreachable {
            step,
            source: "the simulated Docker daemon is stopped".into(),
        };
        if self.down {
            return Err(unreachable());
        }
        match self.faults.get_mut(&step).and_then(VecDeque::pop_front) {
            None => Ok(()),
            Some(Fault::Unreachable) => Err(unreachable()),
            Some(Fault::TimedOut) => Err(RuntimeError::TimedOut { step, after: Duration::ZERO }),
            Some(Fault::Refused(message)) => Err(RuntimeError::Refused { step, message }),
        }
    }

    pub(super) fn stop(&mut self) {
        self.down = true;
        self.wakes = None;
    }

    /// Sets up the node's network. If the subnet changes, existing sandboxes lose their addresses.
    pub(super) fn prepare(&mut self, wanted: &NetworkSpec) -> NodeNetwork {
        if self.subnet != wanted.subnet {
            self.subnet = wanted.subnet;
            for sandbox in self.sandboxes.values_mut() {
                sandbox.ip = None;
            }
        }
        NodeNetwork {
            name: format!("skiff-{}", self.node),
            bridge: format!("sk-{}", self.node),
            subnet: wanted.subnet,
            mtu: wanted.mtu,
        }
    }

    pub(super) fn list(&self) -> Observed {
        let mut sandboxes: Vec<_> = self.sandboxes.values().cloned().collect();
        let mut containers: Vec<_> =
            self.containers.values().map(|entry| entry.seen.clone()).collect();
        sandboxes.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
        containers.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
        Observed { sandboxes, containers }
    }

    pub(super) fn run_sandbox(
        &mut self,
        spec: &SandboxSpec,
        now: Millis,
    ) -> Result<SandboxId, RuntimeError> {
        let same = |other: &ObservedSandbox| other.pod == spec.pod && other.attempt == spec.attempt;
        if self.sandboxes.values().any(same) {
            let name = format!("{}_POD_{}", spec.pod, spec.attempt);
            return Err(RuntimeError::NameTaken { step: RuntimeOperation::CreateSandbox, name });
        }
        let ip = if spec.host_network {
            None
        } else {
            Some(self.free_address().ok_or_else(|| RuntimeError::Refused {
                step: RuntimeOperation::StartSandbox,
                message: format!("no available IPv4 addresses on {}", self.subnet),
            })?)
        };
        let id = SandboxId(self.id());
        let sandbox = ObservedSandbox {
            id: id.clone(),
            pod: spec.pod.clone(),
            attempt: spec.attempt,
            ip,
            running: true,
            host_network: spec.host_network,
            created_at: now,
        };
        self.sandboxes.insert(id.clone(), sandbox);
        self.wake(&spec.pod.uid);
        if let Err(err) = self.admit(RuntimeOperation::StartSandbox) {
            self.kill_sandbox(&id);
            return Err(err);
        }
        Ok(id)
    }

    pub(super) fn create(
        &mut self,
        spec: &ContainerSpec,
        now: Millis,
    ) -> Result<ContainerId, RuntimeError> {
        if self.images.find(&spec.image).is_none() {
            return Err(RuntimeError::ImageMissing { image: spec.image.clone() });
        }
        let step = RuntimeOperation::CreateContainer;
        let same = |other: &Entry| other.seen.container == spec.container;
        if self.containers.values().any(same) {
            let container = &spec.container;
            let name = format!("{}_{}_{}", container.pod, container.name, container.attempt);
            return Err(RuntimeError::NameTaken { step, name });
        }
        if !self.sandboxes.contains_key(&spec.sandbox) {
            let message = format!("No such container: {}", spec.sandbox);
            return Err(RuntimeError::Refused { step, message });
        }
        let id = ContainerId(self.id());
        let seen = ObservedContainer {
            id: id.clone(),
            container: spec.container.clone(),
            sandbox: spec.sandbox.clone(),
            image: spec.image.as_str().into(),
            image_id: images::id(&spec.image).into(),
            state: ContainerState::Created,
            spec_hash: spec.spec_hash.as_str().into(),
            devices: spec.devices.clone(),
            resources: Some(spec.resources.changeable()),
            created_at: now,
        };
        self.wake(&seen.container.pod.uid);
        let (due, log) = (None, None);
        self.containers.insert(id.clone(), Entry { seen, due, log });
        Ok(id)
    }

    pub(super) fn start(&mut self, id: &ContainerId, now: Millis) -> Result<(), RuntimeError> {
        let step = RuntimeOperation::StartContainer;
        let entry = self.containers.get_mut(id).ok_or_else(|| gone(step, id))?;
        match entry.seen.state {
            ContainerState::Created => {}
            ContainerState::Running { .. } => return Ok(()),
            ContainerState::Exited { .. } => {
                let message = "a container can be started only once".to_owned();
                return Err(RuntimeError::Refused { step, message });
            }
        }
        let sandbox = self.sandboxes.get(&entry.seen.sandbox);
        if !sandbox.is_some_and(|sandbox| sandbox.running) {
            let message = "cannot join network of a non running container".to_owned();
            return Err(RuntimeError::Refused { step, message });
        }
        let program = self.programs.get(&*entry.seen.image);
        let output = match program.unwrap_or(&Program::Serve) {
            Program::Unstartable(reason) => {
                let message = reason.clone();
                entry.seen.state = ContainerState::Exited {
                    code: EXIT_NOT_FOUND,
                    oom_killed: false,
                    started_at: now,
                    finished_at: now,
                    error: reason.as_str().into(),
                };
                return Err(RuntimeError::Refused { step, message });
            }
            Program::Serve | Program::IgnoreSigterm => String::new(),
            Program::Exit { after, code, log } => {
                entry.due = Some((now.after(*after), *code));
                log.clone()
            }
        };
        entry.seen.state = ContainerState::Running { started_at: now };
        let uid = Arc::clone(&entry.seen.container.pod.uid);
        self.wake(&uid);
        self.write(id, LogStream::Stderr, &output, now);
        self.tick(now);
        Ok(())
    }

    pub(super) fn resize(
        &mut self,
        id: &ContainerId,
        resources: &Resources,
    ) -> Result<(), RuntimeError> {
        let entry = self.containers.get_mut(id);
        let entry = entry.ok_or_else(|| gone(RuntimeOperation::ResizeContainer, id))?;
        entry.seen.resources = Some(*resources);
        let uid = Arc::clone(&entry.seen.container.pod.uid);
        self.wake(&uid);
        Ok(())
    }

    pub(super) fn signal(
        &mut self,
        id: &ContainerId,
        signal: &str,
        now: Millis,
    ) -> Result<(), RuntimeError> {
        let Some(entry) = self.containers.get(id) else {
            return Ok(());
        };
        if entry.seen.state == ContainerState::Created {
            return Ok(());
        }
        let ignores_sigterm =
            self.programs.get(&*entry.seen.image) == Some(&Program::IgnoreSigterm);
        match signal {
            "SIGKILL" => self.exit(id, EXIT_SIGKILL, false, now),
            "SIGTERM" if !ignores_sigterm => self.exit(id, EXIT_SIGTERM, false, now),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn remove_container(&mut self, id: &ContainerId) {
        if let Some(entry) = self.containers.remove(id) {
            self.wake(&entry.seen.container.pod.uid);
        }
    }

    pub(super) fn remove_sandbox(&mut self, id: &SandboxId) {
        if let Some(sandbox) = self.sandboxes.remove(id) {
            self.wake(&sandbox.pod.uid);
        }
    }

    pub(super) fn kill_sandbox(&mut self, id: &SandboxId) {
        if let Some(sandbox) = self.sandboxes.get_mut(id) {
            sandbox.running = false;
            sandbox.ip = None;
            let uid = Arc::clone(&sandbox.pod.uid);
            self.wake(&uid);
        }
    }

    /// Makes a container exit, if it is running.
    pub(super) fn exit(&mut self, id: &ContainerId, code: i64, oom_killed: bool, now: Millis) {
        let Some(entry) = self.containers.get_mut(id) else {
            return;
        };
        let ContainerState::Running { started_at } = entry.seen.state else {
            return;
        };
        entry.seen.state = ContainerState::Exited {
            code,
            oom_killed,
            started_at,
            finished_at: now,
            error: "".into(),
        };
        entry.due = None;
        if let Some(log) = &entry.log {
            log.send_modify(|log| log.ended = true);
        }
        let uid = Arc::clone(&entry.seen.container.pod.uid);
        self.wake(&uid);
    }

    /// Terminates the containers whose scripted run time has elapsed.
    pub(super) fn tick(&mut self, now: Millis) {
        let due: Vec<_> = self
            .containers
            .iter()
            .filter_map(|(id, entry)| entry.due.map(|(at, code)| (id.clone(), at, code)))
            .filter(|(_, at, _)| *at <= now)
            .collect();
        for (id, at, code) in due {
            self.exit(&id, code, false, at);
        }
    }

    pub(super) fn write(&mut self, id: &ContainerId, stream: LogStream, text: &str, now: Millis) {
        let Some(entry) = self.containers.get_mut(id) else {
            return;
        };
        let lines = text.lines().map(|line| Line {
            at: now,
            stream,
            text: Bytes::from(format!("{line}\n")),
        });
        if !text.is_empty() {
            entry.log().send_modify(|log| log.lines.extend(lines));
        }
    }

    pub(super) fn log(&mut self, id: &ContainerId) -> Result<watch::Receiver<Log>, RuntimeError> {
        let entry = self.containers.get_mut(id);
        Ok(entry.ok_or_else(|| gone(RuntimeOperation::Logs, id))?.log().subscribe())
    }

    pub(super) fn exec(&self, id: &ContainerId) -> Result<ExecOutcome, RuntimeError> {
        let entry = self.containers.get(id);
        let entry = entry.ok_or_else(|| gone(RuntimeOperation::Exec, id))?;
        if !matches!(entry.seen.state, ContainerState::Running { .. }) {
            let message = "the container is not running".to_owned();
            return Err(RuntimeError::Gone {
                step: RuntimeOperation::Exec,
                id: id.to_string(),
                message,
            });
        }
        let scripted = self.execs.get(&*entry.seen.container.name).cloned();
        Ok(scripted.unwrap_or(ExecOutcome::Exited { code: 0, output: Bytes::new() }))
    }

    pub(super) fn events(&mut self) -> RuntimeStream<Wake> {
        let wakes = self.wakes.get_or_insert_with(|| broadcast::Sender::new(WAKES)).subscribe();
        // The stream ends when the daemon stops or the subscriber lags. The subscriber must then list again.
        Box::pin(stream::unfold(wakes, |mut wakes| async {
            let wake = wakes.recv().await.ok()?;
            Some((Ok(wake), wakes))
        }))
    }

    fn wake(&self, uid: &Arc<str>) {
        if let Some(wakes) = &self.wakes {
            // Sending fails only if there are no subscribers.
            drop(wakes.send(Wake { pod_uid: Arc::clone(uid), ended: None }));
        }
    }

    /// The next ID. IDs are zero-padded, so they sort in creation order.
    fn id(&mut self) -> Arc<str> {
        self.ids_assigned = self.ids_assigned.saturating_add(1);
        format!("{}-{:08}", self.node, self.ids_assigned).into()
    }
}

impl Entry {
    fn log(&mut self) -> &watch::Sender<Log> {
        let ended = matches!(self.seen.state, ContainerState::Exited { .. });
        self.log.get_or_insert_with(|| watch::Sender::new(Log { lines: Vec::new(), ended }))
    }
}

fn gone(step: RuntimeOperation, id: &ContainerId) -> RuntimeError {
    RuntimeError::Gone { step, id: id.to_string(), message: format!("No such container: {id}") }
}
