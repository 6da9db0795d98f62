//! An in-memory runtime that runs no processes, for tests, the simulator and the scale benchmark.
//!
//! It enforces Docker's rules: names are unique, a container needs a running sandbox, and it is started only once. Its
//! state changes only through [`Runtime`] calls, its control methods and the caller's clock. It never waits for real
//! time.

mod images;
mod log;
mod program;
mod world;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use skiff_api::Millis;
use skiff_streams::Stdio;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::{
    Archive, Container, ContainerId, ContainerSpec, Credentials, Disk, ExecOutcome, ExecSpec,
    ImageInfo, ImageInventory, ImageSummary, LogChunk, LogOptions, LogStream, MountNamespace,
    NetworkSpec, NodeNetwork, Observed, Process, Progress, Resources, Runtime, RuntimeError,
    RuntimeFuture, RuntimeInfo, RuntimeOperation, RuntimeStream, SandboxId, SandboxSpec, Wake,
};
pub use images::Images;
pub use program::{Fault, Program};
use world::World;

/// The containers of one simulated node.
///
/// To simulate an agent restart, tests keep a clone of its `Arc`, so that it outlives the agent as Docker does.
pub struct SimRuntime {
    // A std mutex: held only for one in-memory operation, never across an await.
    world: Mutex<World>,
    clock: Box<dyn Fn() -> Millis + Send + Sync>,
    info: Arc<RuntimeInfo>,
    /// The runtime operations that [`SimRuntime::hold`] currently blocks.
    held: watch::Sender<BTreeSet<RuntimeOperation>>,
}

impl SimRuntime {
    /// Creates an empty node. `node` prefixes the container IDs, and `clock` supplies the time of every change.
    pub fn new(
        node: &str,
        info: Arc<RuntimeInfo>,
        images: Images,
        clock: impl Fn() -> Millis + Send + Sync + 'static,
    ) -> Self {
        Self {
            world: Mutex::new(World::new(node, images)),
            clock: Box::new(clock),
            info,
            held: watch::Sender::default(),
        }
    }

    /// The runtime information of a simulated machine with this capacity.
    #[must_use]
    pub fn machine(cpus: u32, memory_bytes: u64) -> RuntimeInfo {
        RuntimeInfo {
            has_live_restore: true,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            runtime_name: "simulated".to_owned(),
            handlers: ["runc".to_owned()].into(),
            os: "linux".to_owned(),
            os_image: "simulated".to_owned(),
            arch: "amd64".to_owned(),
            kernel: "simulated".to_owned(),
            cpus,
            memory_bytes,
            cgroup_version: 2,
            security: Vec::new(),
        }
    }

    /// Sets how the containers of an image behave. By default they run until they are stopped.
    pub fn program(&self, image: &str, program: Program) {
        self.lock().programs.insert(image.to_owned(), program);
    }

    /// Sets the disk's capacity, as a number of images. All images have the same size.
    pub fn set_disk(&self, images: u32) {
        self.lock().images_max = images;
    }

    /// Sets the result of commands run in containers with this name. By default they exit with 0.
    pub fn set_exec_outcome(&self, container: &str, outcome: ExecOutcome) {
        self.lock().execs.insert(container.to_owned(), outcome);
    }

    /// Makes a running container exit.
    pub fn exit(&self, id: &ContainerId, code: i64, oom_killed: bool) {
        let now = (self.clock)();
        self.lock().exit(id, code, oom_killed, now);
    }

    /// Stops a sandbox, as if its pause process had been killed.
    pub fn kill_sandbox(&self, id: &SandboxId) {
        self.lock().kill_sandbox(id);
    }

    /// Appends lines to a container's log.
    pub fn write(&self, id: &ContainerId, stream: LogStream, lines: &str) {
        let now = (self.clock)();
        self.lock().write(id, stream, lines, now);
    }

    /// Terminates the containers whose scripted run time has elapsed. Every runtime call does so too. Call this after
    /// advancing the clock, to wake event subscribers.
    pub fn tick(&self) {
        let now = (self.clock)();
        self.lock().tick(now);
    }

    /// Makes the next call of `step` fail.
    pub fn fail_next(&self, step: RuntimeOperation, fault: Fault) {
        self.lock().faults.entry(step).or_default().push_back(fault);
    }

    /// Blocks calls of `step` until [`SimRuntime::release`].
    pub fn hold(&self, step: RuntimeOperation) {
        self.held.send_modify(|held| _ = held.insert(step));
    }

    /// Unblocks the waiting and future calls of `step`.
    pub fn release(&self, step: RuntimeOperation) {
        self.held.send_modify(|held| _ = held.remove(&step));
    }

    /// Simulates a stopped Docker daemon: calls fail and streams end until [`SimRuntime::start_daemon`]. Containers
    /// keep running.
    pub fn stop_daemon(&self) {
        self.lock().stop();
    }

    /// Ends the outage that [`SimRuntime::stop_daemon`] started.
    pub fn start_daemon(&self) {
        self.lock().down = false;
    }

    /// The number of calls of `step` so far, including failed ones.
    #[must_use]
    pub fn calls(&self, step: RuntimeOperation) -> u64 {
        self.lock().calls.get(&step).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs one runtime call: waits while [`SimRuntime::hold`] blocks `step`, applies any injected fault, then runs
    /// `act`.
    fn call<'a, T: Send + 'a>(
        &'a self,
        step: RuntimeOperation,
        act: impl FnOnce(&mut World, Millis) -> Result<T, RuntimeError> + Send + 'a,
    ) -> RuntimeFuture<'a, T> {
        Box::pin(async move {
            self.lock().count(step);
            let mut held = self.held.subscribe();
            // `self` owns the sender, so this wait cannot fail.
            drop(held.wait_for(|held| !held.contains(&step)).await);
            let now = (self.clock)();
            let mut world = self.lock();
            world.admit(step)?;
            world.tick(now);
            act(&mut world, now)
        })
    }
}

fn no_process(step: RuntimeOperation) -> RuntimeError {
    let message = "a simulated container has no process to connect to".to_owned();
    RuntimeError::Refused { step, message }
}

impl Runtime for SimRuntime {
    fn info(&self) -> RuntimeFuture<'_, RuntimeInfo> {
        self.call(RuntimeOperation::Info, |_, _| Ok(RuntimeInfo::clone(&self.info)))
    }

    fn ping(&self) -> RuntimeFuture<'_, ()> {
        self.call(RuntimeOperation::Ping, |_, _| Ok(()))
    }

    fn remove_volume<'a>(&'a self, _: &'a str) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::RemoveVolume, |_, _| Ok(()))
    }

    fn mount_space(&self) -> RuntimeFuture<'_, MountNamespace> {
        Box::pin(std::future::ready(Ok(MountNamespace::own())))
    }

    fn prepare<'a>(&'a self, network: &'a NetworkSpec) -> RuntimeFuture<'a, NodeNetwork> {
        self.call(RuntimeOperation::CreateNetwork, |world, _| Ok(world.prepare(network)))
    }

    fn list(&self) -> RuntimeFuture<'_, Observed> {
        self.call(RuntimeOperation::List, |world, _| Ok(world.list()))
    }

    fn run_sandbox<'a>(&'a self, spec: &'a SandboxSpec) -> RuntimeFuture<'a, SandboxId> {
        self.call(RuntimeOperation::CreateSandbox, |world, now| world.run_sandbox(spec, now))
    }

    fn sandbox_ip<'a>(&'a self, id: &'a SandboxId) -> RuntimeFuture<'a, Option<IpAddr>> {
        self.call(RuntimeOperation::List, |world, _| Ok(world.sandbox_ip(id)))
    }

    fn create_container<'a>(&'a self, spec: &'a ContainerSpec) -> RuntimeFuture<'a, ContainerId> {
        self.call(RuntimeOperation::CreateContainer, |world, now| world.create(spec, now))
    }

    fn start_container<'a>(&'a self, id: &'a ContainerId) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::StartContainer, |world, now| world.start(id, now))
    }

    fn resize_container<'a>(
        &'a self,
        id: &'a ContainerId,
        resources: &'a Resources,
    ) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::ResizeContainer, |world, _| world.resize(id, resources))
    }

    /// Does not wait for the grace period. A container that ignores SIGTERM is killed immediately, with its exit time
    /// set to the end of the grace period.
    fn stop_container<'a>(&'a self, id: &'a ContainerId, grace: Duration) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::StopContainer, move |world, now| {
            world.signal(id, "SIGTERM", now)?;
            world.signal(id, "SIGKILL", now.after(grace))
        })
    }

    fn signal_container<'a>(
        &'a self,
        id: &'a ContainerId,
        signal: &'a str,
    ) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::StopContainer, |world, now| world.signal(id, signal, now))
    }

    fn remove_container<'a>(&'a self, id: &'a ContainerId) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::RemoveContainer, |world, _| {
            world.remove_container(id);
            Ok(())
        })
    }

    fn remove_sandbox<'a>(&'a self, id: &'a SandboxId) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::RemoveSandbox, |world, _| {
            world.remove_sandbox(id);
            Ok(())
        })
    }

    fn image<'a>(&'a self, image: &'a str) -> RuntimeFuture<'a, Option<ImageInfo>> {
        self.call(RuntimeOperation::InspectImage, |world, _| Ok(world.images.find(image)))
    }

    fn images(&self) -> RuntimeFuture<'_, ImageInventory> {
        self.call(RuntimeOperation::InspectImage, |world, _| Ok(world.image_inventory()))
    }

    fn remove_image<'a>(&'a self, image: &'a ImageSummary) -> RuntimeFuture<'a, ()> {
        self.call(RuntimeOperation::RemoveImage, |world, _| world.remove_image(image))
    }

    fn disk(&self) -> RuntimeFuture<'_, Disk> {
        self.call(RuntimeOperation::Disk, |world, _| Ok(world.disk()))
    }

    fn pull<'a>(
        &'a self,
        image: &'a str,
        credentials: Option<&'a Credentials>,
        _progress: &'a Progress,
    ) -> RuntimeFuture<'a, ImageInfo> {
        self.call(RuntimeOperation::PullImage, move |world, _| {
            world.images.pull(image, credentials)
        })
    }

    /// A simulated archive is text with one image name per line.
    fn load_images(&self, mut archive: Archive) -> RuntimeFuture<'_, Vec<String>> {
        Box::pin(async move {
            let mut text = Vec::new();
            while let Some(piece) = archive.next().await {
                let piece = piece.map_err(|error| RuntimeError::Refused {
                    step: RuntimeOperation::LoadImages,
                    message: error.to_string(),
                })?;
                text.extend_from_slice(&piece);
            }
            let text = String::from_utf8_lossy(&text).into_owned();
            let load = self.call(RuntimeOperation::LoadImages, move |world, _| {
                Ok(world.images.load(text.lines()))
            });
            load.await
        })
    }

    /// A simulated image has one file, `name`, which contains the image's name.
    fn image_files<'a>(
        &'a self,
        container: &'a Container,
        image: &'a str,
    ) -> RuntimeFuture<'a, (ContainerId, Archive)> {
        self.call(RuntimeOperation::CreateContainer, move |world, _| {
            let image = image.to_owned();
            if world.images.find(&image).is_none() {
                return Err(RuntimeError::ImageMissing { image });
            }
            let id = ContainerId(Arc::clone(&container.name));
            let archive: Archive = Box::pin(stream::iter([images::archive(&image)]));
            Ok((id, archive))
        })
    }

    fn disk_use<'a>(&'a self, id: &'a ContainerId) -> RuntimeFuture<'a, super::DiskUsage> {
        self.call(RuntimeOperation::List, |world, _| {
            Ok(super::DiskUsage { bytes: world.disk_use(id), inodes: 0 })
        })
    }

    fn counters(&self, _: &ContainerId) -> Option<crate::host::counters::Counters> {
        None
    }

    fn logs(&self, id: &ContainerId, options: LogOptions) -> RuntimeStream<LogChunk> {
        let mut world = self.lock();
        match world.admit(RuntimeOperation::Logs).and_then(|()| world.log(id)) {
            Ok(log) => log::read(log, &options),
            Err(err) => Box::pin(stream::iter([Err(err)])),
        }
    }

    fn log_file<'a>(&'a self, _: &'a ContainerId) -> RuntimeFuture<'a, Option<std::path::PathBuf>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    fn exec<'a>(
        &'a self,
        id: &'a ContainerId,
        _exec: &'a ExecSpec,
    ) -> RuntimeFuture<'a, ExecOutcome> {
        self.call(RuntimeOperation::Exec, |world, _| world.exec(id))
    }

    fn open<'a>(
        &'a self,
        _: &'a ContainerId,
        _: Option<(&'a [String], &'a skiff_streams::Overrides)>,
        _: Stdio,
    ) -> RuntimeFuture<'a, Process> {
        Box::pin(async { Err(no_process(RuntimeOperation::Exec)) })
    }

    fn dial_loopback<'a>(&'a self, _: &'a SandboxId, _: u16) -> RuntimeFuture<'a, TcpStream> {
        Box::pin(async { Err(no_process(RuntimeOperation::Dial)) })
    }

    fn events(&self) -> RuntimeStream<Wake> {
        let mut world = self.lock();
        match world.admit(RuntimeOperation::Events) {
            Ok(()) => world.events(),
            Err(err) => Box::pin(stream::iter([Err(err)])),
        }
    }

    fn exits(&self) -> stream::BoxStream<'static, ContainerId> {
        Box::pin(stream::empty())
    }
}

#[cfg(test)]
mod tests;
