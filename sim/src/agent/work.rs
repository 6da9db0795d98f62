//! Carries out a pod's actions one by one, like the real agent, with virtual time passing between them.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::{Key, Kind};
use skiff_node_agent::pod::container_config::{self, ContainerInputs};
use skiff_node_agent::pod::downward_api::NodeContext;
use skiff_node_agent::pod::node_policy::NodePolicy;
use skiff_node_agent::pod::observed::ObservedPod;
use skiff_node_agent::pod::refs::Refs;
use skiff_node_agent::pod::transient::{FailureKind, StartFailure, WHOLE_POD};
use skiff_node_agent::pod::{DesiredPod, env};
use skiff_node_agent::runtime::{Runtime as _, RuntimeError, SandboxId};
use skiff_node_agent::sync::actions::Action;
use skiff_node_agent::sync::fence::is_fenced;

use super::{AgentStep, PASS_GAP, PendingCall, now};
use crate::context::Context;
use crate::event::Task;
use crate::message::Call;
use crate::workload::stack::{BATCH, BATCH_RUNS};

/// The remaining actions for one pod.
pub(super) struct PodWork {
    observed: ObservedPod,
    pod: Option<Arc<DesiredPod>>,
    /// The sandbox in which containers are created.
    sandbox: Option<SandboxId>,
    actions: VecDeque<Action>,
}

impl PodWork {
    pub(super) fn new(
        observed: ObservedPod,
        pod: Option<Arc<DesiredPod>>,
        actions: Vec<Action>,
    ) -> Self {
        let sandbox = observed.sandbox().map(|sandbox| sandbox.id.clone());
        Self { observed, pod, sandbox, actions: actions.into() }
    }

    /// Whether one of the remaining actions starts a container.
    pub(super) fn is_starting(&self) -> bool {
        self.actions.iter().any(|action| matches!(action, Action::StartContainer { .. }))
    }
}

/// Why an action failed.
enum ActionError {
    /// A failure that must be recorded for the next reconcile.
    Failed(FailureKind, String),
    /// A failure whose effect the next pass observes in the runtime.
    Runtime,
}

/// Makes a call to the simulated runtime.
fn call<T>(future: impl Future<Output = Result<T, RuntimeError>>) -> Result<T, ActionError> {
    now(future).and_then(Result::ok).ok_or(ActionError::Runtime)
}

impl AgentStep<'_> {
    /// Schedules the next action for a pod.
    pub(super) fn schedule_work(&mut self, context: &mut Context, uid: &Arc<str>, work: PodWork) {
        let delay = work.actions.front().map(|next| duration(context, next));
        self.process.flights.insert(Arc::clone(uid), work);
        let event = self.event(Task::Step(Arc::clone(uid)));
        context.after(delay.unwrap_or_default(), event);
    }

    /// Completes a pod's current action and schedules the next one.
    pub(super) fn step(&mut self, context: &mut Context, uid: &Arc<str>) {
        let Some(mut work) = self.process.flights.remove(uid) else {
            return;
        };
        let Some(action) = work.actions.pop_front() else {
            self.pass_in(context, PASS_GAP);
            return;
        };
        if action == Action::ConfirmDeletion {
            let pod = work.observed.pod.clone();
            let call = Call::Delete {
                key: Key::new(Kind::Pod, &pod.namespace, &pod.name),
                at_once: Some(pod.uid.to_string()),
            };
            self.process.flights.insert(Arc::clone(uid), work);
            self.send_request(context, call, PendingCall::Deletion(Arc::clone(uid)));
            return;
        }
        let done = self.execute(context, &mut work, &action);
        let (name, pod) = (self.name, &work.observed.pod);
        context.log(format_args!(
            "{name} {pod} {} {}",
            action_name(&action),
            if done.is_ok() { "done" } else { "failed" }
        ));
        match done {
            Ok(()) if work.actions.is_empty() => self.pass_in(context, PASS_GAP),
            Ok(()) => self.schedule_work(context, uid, work),
            Err(stopped) => {
                if let ActionError::Failed(kind, message) = stopped {
                    let name = if let Action::StartContainer { name, .. } = &action {
                        Arc::clone(name)
                    } else {
                        WHOLE_POD.into()
                    };
                    let failure = StartFailure {
                        kind,
                        message: message.into(),
                        at: Self::wall(context),
                        count: 1,
                    };
                    self.process.failures.record(uid, &name, failure);
                }
                self.pass_in(context, PASS_GAP);
            }
        }
    }

    fn execute(
        &mut self,
        context: &mut Context,
        work: &mut PodWork,
        action: &Action,
    ) -> Result<(), ActionError> {
        let runtime = self.runtime;
        match action {
            Action::AwaitPredecessor(why) => {
                Err(ActionError::Failed(FailureKind::Predecessor, why.clone()))
            }
            Action::StartSandbox { attempt } => {
                let pod = work.pod.as_ref().ok_or(ActionError::Runtime)?;
                let spec = container_config::sandbox(pod, *attempt);
                let id = call(runtime.run_sandbox(&spec))?;
                work.sandbox = Some(id);
                self.process.failures.clear(&pod.pod.uid, WHOLE_POD);
                Ok(())
            }
            Action::StartContainer { name, attempt } => self.start(context, work, name, *attempt),
            Action::Resize { id, resources } => call(runtime.resize_container(id, resources)),
            Action::Stop(stops) => {
                for stop in stops {
                    call(runtime.stop_container(&stop.id, stop.grace))?;
                }
                Ok(())
            }
            Action::RemoveContainer(id) => call(runtime.remove_container(id)),
            Action::RemoveSandbox(id) => call(runtime.remove_sandbox(id)),
            Action::KeepVolumes | Action::RemoveVolumes | Action::ConfirmDeletion => Ok(()),
        }
    }

    fn start(
        &mut self,
        context: &mut Context,
        work: &PodWork,
        name: &str,
        attempt: u32,
    ) -> Result<(), ActionError> {
        let pod = work.pod.as_ref().ok_or(ActionError::Runtime)?;
        let wire = pod.container(name).ok_or(ActionError::Runtime)?;
        let sandbox = work.sandbox.as_ref().ok_or(ActionError::Runtime)?;
        let image = wire.image.as_deref().unwrap_or("");
        let image = call(self.runtime.image(image))?;
        let image =
            image.ok_or_else(|| ActionError::Failed(FailureKind::Image, "no such image".into()))?;
        let place = self.place();
        let config = |error: &dyn std::fmt::Display| {
            ActionError::Failed(FailureKind::Config, error.to_string())
        };
        let env = env::build(wire, pod, &Refs::default(), &place, Vec::new())
            .map_err(|err| config(&err))?;
        let found = ContainerInputs {
            sandbox,
            env,
            mounts: Vec::new(),
            image: &image,
            node: &place,
            policy: &NodePolicy::default(),
            seccomp: None,
            devices: Vec::new(),
        };
        let spec =
            container_config::container(pod, wire, attempt, found).map_err(|err| config(&err))?;
        let id = call(self.runtime.create_container(&spec))?;
        if is_fenced(pod) && !self.admit(context, &pod.pod.uid) {
            return Err(ActionError::Runtime);
        }
        if wire.image.as_deref() == Some(BATCH) {
            context.after(BATCH_RUNS, self.event(Task::Wake));
        }
        call(self.runtime.start_container(&id))?;
        self.process.failures.clear(&pod.pod.uid, name);
        Ok(())
    }

    fn place(&self) -> NodeContext {
        NodeContext {
            node: self.name.to_owned(),
            host_ip: self.facts.ip,
            pod_ip: None::<IpAddr>,
            cpu_millicores: self.facts.cpu_millicores,
            memory_bytes: self.facts.memory_bytes,
            disk_bytes: 0,
        }
    }
}

/// The simulated duration of an action.
fn duration(context: &mut Context, action: &Action) -> Duration {
    match action {
        Action::StartSandbox { .. } | Action::StartContainer { .. } => context.some_millis(50, 400),
        Action::Stop(_) => context.some_millis(20, 1500),
        Action::Resize { .. } | Action::RemoveContainer(_) | Action::RemoveSandbox(_) => {
            context.some_millis(5, 100)
        }
        Action::AwaitPredecessor(_)
        | Action::KeepVolumes
        | Action::RemoveVolumes
        | Action::ConfirmDeletion => Duration::ZERO,
    }
}

const fn action_name(action: &Action) -> &'static str {
    match action {
        Action::AwaitPredecessor(_) => "await predecessor",
        Action::StartSandbox { .. } => "start sandbox",
        Action::StartContainer { .. } => "start container",
        Action::Resize { .. } => "resize",
        Action::Stop(_) => "stop",
        Action::RemoveContainer(_) => "remove container",
        Action::RemoveSandbox(_) => "remove sandbox",
        Action::KeepVolumes => "keep volumes",
        Action::RemoveVolumes => "remove volumes",
        Action::ConfirmDeletion => "confirm deletion",
    }
}
