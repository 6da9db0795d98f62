//! The actions that start a sandbox or a container, including the `postStart` hook.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::k8s_openapi::api::core::v1::{Container, LifecycleHandler};
use skiff_node_contract::compose;
use skiff_objects::Rejection;
use skiff_util::Chain;

use super::name_resolution::IfExists;
use super::{ActionError, PodWorker, ephemeral, fault, on_disk};
use crate::pod::container_config::{self, ContainerInputs};
use crate::pod::transient::{FailureKind, WHOLE_POD};
use crate::pod::{DesiredPod, env};
use crate::runtime::{ContainerId, ObservedSandbox, RuntimeError};
use crate::servers::events::EventType;
use crate::sync::handler::{Handler, HandlerTarget};
use crate::sync::probe::HookGuard;
use crate::volumes::{ContainerStart, Mounts, Volumes};

/// Timeout of a `postStart` hook. Kubernetes has none, but a hung hook would block its pod forever.
const HOOK_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long to wait for the pod network before reporting an error. On a new node it takes a moment to come up.
const NETWORK_WAIT: Duration = Duration::from_secs(3);

impl PodWorker {
    fn wanted(&self) -> Result<Arc<DesiredPod>, ActionError> {
        self.desired.clone().ok_or_else(|| ActionError::Retry("the pod was deleted".into()))
    }

    fn check_support(&self, pod: &DesiredPod) -> Result<(), ActionError> {
        let spec = pod.spec();
        let is_foreign = spec.os.as_ref().is_some_and(|os| os.name != "linux");
        let of_field = if is_foreign { Rejection::OperatingSystem } else { Rejection::Field };
        let unmet = pod.unmet.iter().filter(|unmet| !unmet.path.starts_with(ephemeral::FIELD));
        let (rejections, messages): (Vec<Rejection>, Vec<String>) = unmet
            .map(ToString::to_string)
            .chain(compose::Options::read(&pod.wire).err())
            .map(|message| (of_field, message))
            .chain(self.tools.policy.refusal(&spec))
            .unzip();
        let Some(rejection) = rejections.into_iter().min() else {
            return Ok(());
        };
        let kind = FailureKind::Unsupported(rejection);
        Err(ActionError::failed(kind, messages.join("; ")))
    }

    pub(super) async fn start_sandbox(&mut self, attempt: u32) -> Result<(), ActionError> {
        let pod = self.wanted()?;
        self.check_support(&pod)?;
        self.tools.attach_claims(&pod).await?;
        self.image_volumes(&pod).await?;
        self.tools.write_volumes(&pod, Volumes::prepare).await?;
        let mut spec = container_config::sandbox(&pod, attempt);
        if !spec.host_network {
            self.network().await?;
            spec.hostname = self.tools.hostname(&pod)?;
        }
        if self.observed.is_empty() {
            spec.sole_container = container_config::sole_container(&pod, &spec);
        }
        // Write `resolv.conf` only after the wait for the pod network, because it contains the DNS server's address on
        // that network.
        self.tools.write_resolv_conf(&pod, IfExists::Overwrite).await?;
        let permit = self.tools.starts.acquire().await;
        let made = self.tools.runtime.run_sandbox(&spec).await;
        drop(permit);
        let id = made.map_err(|error| self.start_error(error, FailureKind::Sandbox))?;
        self.observed.sandboxes.push(ObservedSandbox {
            id,
            pod: self.pod.clone(),
            attempt,
            ip: None,
            running: true,
            host_network: spec.host_network,
            created_at: (self.tools.clock)(),
        });
        self.tools.failures().clear(&self.pod.uid, WHOLE_POD);
        self.register_address(&pod).await
    }

    /// Classifies a failed start. A pod network that cannot be created concerns the whole node.
    fn start_error(&self, error: RuntimeError, kind: FailureKind) -> ActionError {
        if error.step() == crate::runtime::RuntimeOperation::CreateNetwork {
            self.tools.network_recheck.notify_one();
        }
        classify_error(error, kind)
    }

    /// Waits for the pod network. After a timeout, fails with the reason why it is not ready.
    async fn network(&self) -> Result<(), ActionError> {
        let mut network = self.tools.network.clone();
        let ready = network.wait_for(|state| state.blocked().is_none());
        if let Ok(Ok(_)) = tokio::time::timeout(NETWORK_WAIT, ready).await {
            return Ok(());
        }
        let why = self.tools.network.borrow().blocked().unwrap_or_default();
        let message = format!("network is not ready: {why}");
        Err(ActionError::failed(FailureKind::Network, message))
    }

    pub(super) async fn start_container(
        &mut self,
        name: &Arc<str>,
        attempt: u32,
    ) -> Result<(), ActionError> {
        let pod = self.wanted()?;
        let missing = || ActionError::Retry(format!("the pod has no container {name:?}"));
        let wire = pod.container(name).ok_or_else(missing)?;
        let sandbox = self
            .observed
            .sandbox()
            .map(|sandbox| sandbox.id.clone())
            .ok_or_else(|| ActionError::Retry("the pod has no sandbox".into()))?;
        let image = self.ensure_image(&pod, wire).await?;
        let mut node = self.tools.node.clone();
        node.pod_ip = self.pod_ip(&pod).await?;
        let wanted = env::wanted(wire);
        let refs = self.tools.fetch(&pod.pod.namespace, wanted).await?;
        let services = self.tools.service_env(&pod).await?;
        let env = env::build(wire, &pod, &refs, &node, services).map_err(|error| {
            ActionError::Failed(
                FailureKind::Config,
                fault::of_env(&error),
                Chain(&error).to_string(),
            )
        })?;
        self.tools.write_resolv_conf(&pod, IfExists::Keep).await?;
        self.tools.write_hosts(&pod, node.pod_ip).await?;
        self.tools.confirm_replicated(&pod).await?;
        if attempt == 0 {
            let _unpaused = self.exclude_pauses().await?;
            self.populate_volumes(&pod, wire).await?;
        }
        let Mounts { list, stage } = self.mounts(&pod, wire, attempt, &env).await?;
        self.isolate(&pod).await?;
        let mut chosen = self.devices(wire).await?;
        let found = ContainerInputs {
            sandbox: &sandbox,
            env,
            mounts: list,
            image: &image,
            node: &node,
            policy: &self.tools.policy,
            seccomp: self.seccomp(&pod, wire).await?,
            devices: std::mem::take(&mut chosen.devices),
        };
        let started = self.create_and_start(&pod, wire, attempt, found).await;
        drop(chosen);
        if stage.is_some() {
            on_disk(move || {
                drop(stage);
                Ok(())
            })
            .await?;
        }
        let (id, hooked) = started?;
        self.tools.failures().clear(&self.pod.uid, name);
        self.post_start(&pod, wire, id).await?;
        drop(hooked);
        Ok(())
    }

    /// Waits while a backup has paused the writers of one of the pod's volumes. No such pause begins until the result
    /// is dropped.
    async fn exclude_pauses(&self) -> Result<Vec<impl Send + use<>>, ActionError> {
        let mut guards = Vec::new();
        if let Some(freezer) = self.tools.runtime.freezer() {
            let (volumes, uid) = (self.tools.volumes.clone(), Arc::clone(&self.pod.uid));
            for volume in on_disk(move || Ok(volumes.writable(&uid))).await?.keys() {
                guards.push(freezer.start_lock(volume).starting().await);
            }
        }
        Ok(guards)
    }

    /// Prepares a container's mounts. A failure counts as a configuration error of that container.
    async fn mounts(
        &self,
        pod: &Arc<DesiredPod>,
        wire: &Container,
        attempt: u32,
        env: &[(String, String)],
    ) -> Result<Mounts, ActionError> {
        let space = self.tools.runtime.mount_space().await?;
        let (volumes, pod) = (self.tools.volumes.clone(), Arc::clone(pod));
        let files = self.tools.name_files(&pod, wire);
        let (wire, env) = (wire.clone(), env.to_vec());
        let mounts = move || {
            volumes.mounts(&ContainerStart {
                pod: &pod,
                container: &wire,
                attempt,
                env: &env,
                files: &files,
                space: &space,
            })
        };
        let mounts = on_disk(mounts).await;
        mounts.map_err(|error| error.with_kind(FailureKind::Config))
    }

    async fn create_and_start(
        &self,
        pod: &Arc<DesiredPod>,
        wire: &Container,
        attempt: u32,
        found: ContainerInputs<'_>,
    ) -> Result<(ContainerId, Option<HookGuard>), ActionError> {
        let mut spec = container_config::container(pod, wire, attempt, found).map_err(|error| {
            ActionError::Failed(FailureKind::Config, fault::of_security(&error), error.to_string())
        })?;
        self.complete_ephemeral(pod, wire, &mut spec)?;
        let name = wire.name.as_str();
        let events = &self.tools.events;
        let _unpaused = self.exclude_pauses().await?;
        let permit = self.tools.starts.acquire().await;
        let created = self.tools.runtime.create_container(&spec).await;
        let id = created.map_err(|error| self.start_error(error, FailureKind::Create))?;
        let message = format!("Created container: {name}");
        events.container((pod, name), EventType::Normal, "Created", message);
        if crate::sync::fence::is_fenced(pod) {
            let admitted = self.tools.fence.admit(&pod.pod.uid, &id).await;
            admitted.map_err(|why| ActionError::failed(FailureKind::Lease, why))?;
        }
        // Mark the `postStart` hook as running before the container starts, so that the container never appears ready
        // before the hook has finished.
        let hooked = post_start_hook(wire).map(|_| self.tools.hooks.begin(&id));
        let is_redirected = self.tools.redirect_docker_dns(pod, &spec.sandbox).await;
        self.start_recorded(pod, &spec.container, &id).await?;
        drop(permit);
        if !is_redirected {
            self.tools.redirect_docker_dns(pod, &spec.sandbox).await;
        }
        let message = format!("Started container {name}");
        events.container((pod, name), EventType::Normal, "Started", message);
        Ok((id, hooked))
    }

    /// Starts a created container. One that may run only once is recorded first.
    async fn start_recorded(
        &self,
        pod: &DesiredPod,
        container: &crate::runtime::Container,
        id: &ContainerId,
    ) -> Result<(), ActionError> {
        let runs_once = pod.part(&container.name).is_some_and(|part| pod.runs_once(part));
        if runs_once && let Err(error) = self.tools.runs.begin(container).await {
            let message = format!("cannot record the start in the agent's data directory: {error}");
            return Err(ActionError::failed(FailureKind::Create, message));
        }
        self.tools.runs.note_start(container, id);
        let started = self.tools.runtime.start_container(id).await;
        if runs_once
            && matches!(started, Err(RuntimeError::Refused { .. } | RuntimeError::Gone { .. }))
        {
            self.tools.runs.cancel(container).await;
        }
        started.map_err(|error| self.start_error(error, FailureKind::Run))
    }

    /// Runs the `postStart` hook. If it fails, the container is stopped, as in Kubernetes.
    async fn post_start(
        &self,
        pod: &DesiredPod,
        wire: &Container,
        id: ContainerId,
    ) -> Result<(), ActionError> {
        let Some(hook) = post_start_hook(wire) else {
            return Ok(());
        };
        let ip = self.pod_ip(pod).await?;
        let target = HandlerTarget { runtime: Arc::clone(&self.tools.runtime), id: id.clone(), ip };
        let handler = Handler::of_hook(hook, wire);
        let Err(why) = handler.run(&target, HOOK_TIMEOUT).await else {
            return Ok(());
        };
        self.tools.runtime.stop_container(&id, pod.grace).await?;
        let message = format!("PostStartHook failed: {why}");
        Err(ActionError::failed(FailureKind::PostStart, message))
    }

    pub(super) async fn pod_ip(&self, pod: &DesiredPod) -> Result<Option<IpAddr>, ActionError> {
        if pod.host_network() {
            return Ok(self.tools.node.host_ip);
        }
        let Some(sandbox) = self.observed.sandbox() else {
            return Ok(None);
        };
        match sandbox.ip {
            Some(ip) => Ok(Some(ip)),
            None => Ok(self.tools.runtime.sandbox_ip(&sandbox.id).await?),
        }
    }
}

fn post_start_hook(wire: &Container) -> Option<&LifecycleHandler> {
    wire.lifecycle.as_ref()?.post_start.as_ref()
}

/// Classifies a runtime error as either a failure of the pod, or a transient error that the next pass resolves.
pub(super) fn classify_error(error: RuntimeError, kind: FailureKind) -> ActionError {
    match error {
        // A Docker outage is not the pod's fault.
        RuntimeError::Unreachable { .. }
        // The container already exists, from a race or an earlier try. The next pass adopts it.
        | RuntimeError::NameTaken { .. }
        // The pod network disappeared meanwhile. The next attempt waits for it.
        | RuntimeError::NoNetwork
        // The sandbox died meanwhile. The next pass notices that.
        | RuntimeError::Gone { .. } => ActionError::Runtime(error),
        RuntimeError::ImageName { .. } => {
            let message = format!("Failed to apply default image tag: {error}");
            ActionError::failed(FailureKind::ImageName, message)
        }
        RuntimeError::ImageMissing { .. } => {
            ActionError::failed(FailureKind::Image, error.to_string())
        }
        RuntimeError::TimedOut { .. }
        | RuntimeError::Pull { .. }
        | RuntimeError::HostPort { .. }
        | RuntimeError::Refused { .. }
        | RuntimeError::Unreadable { .. } => {
            ActionError::Failed(kind, error.fault(), Chain(&error).to_string())
        }
    }
}
