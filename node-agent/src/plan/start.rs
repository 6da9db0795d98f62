//! Computes the actions that start a pod: the sandbox, the init containers in order, then the main containers.

use std::sync::Arc;

use skiff_api::Millis;

use super::{Action, PodPlan, Stop, Why, World, exit_code, init_is_done, is_finished, restart_due};
use crate::memory::WHOLE_POD;
use crate::pod::{DesiredPod, Part, Role};
use crate::resize;
use crate::runtime::{ContainerState, ObservedContainer, SandboxId};
use crate::sight::{Sight, is_running};

/// Whether the next container in the start order may start now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Line {
    Moves,
    Waits,
}

struct Starter<'a> {
    world: &'a World<'a>,
    pod: &'a DesiredPod,
    sight: &'a Sight,
    /// The running sandbox; `None` if one must be created.
    sandbox: Option<&'a SandboxId>,
    plan: PodPlan,
}

/// The actions that get a pod's containers running.
pub(super) fn containers(world: &World<'_>, pod: &DesiredPod, sight: &Sight) -> PodPlan {
    let sandbox = sight.sandbox().map(|sandbox| &sandbox.id);
    let mut starter = Starter {
        world,
        pod,
        sight,
        sandbox,
        plan: PodPlan::default(),
    };
    starter.clear_lost();
    if sandbox.is_some() {
        starter.start_containers();
        starter.remove_sandboxes(|id| Some(id) != sandbox);
        return starter.plan;
    }
    // Each failed start leaves a dead sandbox. Keep the newest until a new one runs, because it determines the next
    // attempt number.
    let newest = sight.sandboxes.last().map(|sandbox| &sandbox.id);
    starter.remove_sandboxes(|id| Some(id) != newest);
    if starter.start_sandbox() {
        starter.start_containers();
        starter.remove_sandboxes(|id| Some(id) == newest);
    }
    starter.plan
}

impl<'a> Starter<'a> {
    /// Stops containers that outlived their sandbox: they have no network and must not run beside their replacements.
    /// Also stops old attempts that were restarted outside the agent.
    fn clear_lost(&mut self) {
        let is_newest = |container: &ObservedContainer| {
            let newest = self.sight.latest(&container.container.name);
            newest.is_some_and(|newest| newest.id == container.id)
        };
        let why = |container: &ObservedContainer| match self.is_current(container) {
            false => Some(Why::SandboxLost),
            true => (!is_newest(container)).then_some(Why::Doubled),
        };
        let running = self.sight.all().filter(|container| is_running(container));
        let stops: Vec<Stop> = running
            .filter_map(|container| Some(self.stop(container, why(container)?)))
            .collect();
        if !stops.is_empty() {
            self.plan.actions.push(Action::Stop(stops));
        }
    }

    fn start_sandbox(&mut self) -> bool {
        if !self.may_try(WHOLE_POD) {
            return false;
        }
        if let Some(why) = super::predecessor::wait(self.world, self.pod) {
            self.plan.actions.push(Action::AwaitPredecessor(why));
            return false;
        }
        let attempt = self
            .sight
            .sandboxes
            .last()
            .map_or(0, |last| last.attempt.saturating_add(1));
        self.plan.actions.push(Action::StartSandbox { attempt });
        true
    }

    fn remove_sandboxes(&mut self, is_old: impl Fn(&SandboxId) -> bool) {
        let ids = self.sight.sandboxes.iter().map(|sandbox| &sandbox.id);
        let old = ids.filter(|id| is_old(id)).cloned();
        self.plan.actions.extend(old.map(Action::RemoveSandbox));
    }

    fn start_containers(&mut self) {
        if self.inits() == Line::Moves {
            self.mains();
        }
        // Ephemeral containers do not wait for init containers, so that a pod stuck in init can be debugged.
        for part in &self.pod.parts {
            if part.role == Role::Ephemeral
                && part.attempts_known == 0
                && matches!(self.sight.started(&part.name), [None, _])
            {
                self.start(part);
            }
        }
    }

    /// Starts the init containers and sidecars in order. Returns whether the main containers may start.
    fn inits(&mut self) -> Line {
        // Once a main container has started in this sandbox, sidecars no longer block later containers.
        let begun = self.pod.parts.iter().any(|part| {
            part.role == Role::Main
                && self
                    .current(part)
                    .is_some_and(|c| c.state != ContainerState::Created)
        });
        let pod = self.pod;
        for part in &pod.parts {
            let line = match part.role {
                Role::Init if init_is_done(pod, self.sight, self.sandbox, part) => Line::Moves,
                Role::Init => self.init(part),
                Role::Sidecar => self.sidecar(part),
                Role::Main | Role::Ephemeral => return Line::Moves,
            };
            if line == Line::Waits && !begun {
                return Line::Waits;
            }
        }
        Line::Moves
    }

    /// Starts or restarts an init container that has not completed.
    fn init(&mut self, part: &Part) -> Line {
        match self.current(part) {
            Some(container) if is_running(container) => {}
            Some(container) if exit_code(container).is_some() => self.restart(part),
            Some(_) | None => {
                self.start(part);
            }
        }
        Line::Waits
    }

    fn sidecar(&mut self, part: &Part) -> Line {
        match self.current(part) {
            Some(container) if is_running(container) => {
                if self.keep_running(part, container)
                    && self.world.health.of(part, &container.id).started
                {
                    return Line::Moves;
                }
            }
            Some(container) if exit_code(container).is_some() => self.restart(part),
            Some(_) | None => {
                if self.start(part) && !part.has_startup {
                    return Line::Moves;
                }
            }
        }
        Line::Waits
    }

    fn mains(&mut self) {
        let pod = self.pod;
        for part in pod.parts.iter().filter(|part| part.role == Role::Main) {
            match self.sight.latest(&part.name) {
                Some(container) if is_running(container) && self.is_current(container) => {
                    self.keep_running(part, container);
                }
                // It is running in a dead sandbox, and `clear_lost` has already scheduled its stop.
                Some(container) if is_running(container) => {
                    self.start(part);
                }
                Some(_) | None if is_finished(pod, self.sight, part) => {}
                Some(container) if exit_code(container).is_some() => self.restart(part),
                Some(_) | None => {
                    self.start(part);
                }
            }
        }
    }

    /// Stops a running container whose probe failed or whose definition changed; the next pass restarts it. Returns
    /// whether the container keeps running.
    fn keep_running(&mut self, part: &Part, container: &ObservedContainer) -> bool {
        let verdict = self.world.health.of(part, &container.id);
        let why = if *container.spec_hash != *part.hash {
            Why::Changed
        } else if let Some(condemned) = verdict.condemned {
            Why::Unhealthy(condemned)
        } else {
            self.resize(part, container);
            return true;
        };
        let stop = self.stop(container, why);
        self.plan.actions.push(Action::Stop(vec![stop]));
        false
    }

    /// Resizes a running container if its requested resources have changed.
    fn resize(&mut self, part: &Part, container: &ObservedContainer) {
        if let Some(resources) = resize::due(self.pod, part, container)
            && self.may_try(resize::RESIZE)
        {
            let id = container.id.clone();
            self.plan.actions.push(Action::Resize { id, resources });
        }
    }

    /// Restarts an exited container when its back-off is over, or immediately if its definition changed.
    fn restart(&mut self, part: &Part) {
        let changed = self
            .sight
            .latest(&part.name)
            .is_some_and(|latest| *latest.spec_hash != *part.hash);
        match restart_due(self.sight, &part.name, self.world.now) {
            Some((_, due)) if due > self.world.now && !changed => self.wake_at(due),
            Some(_) | None => {
                self.start(part);
            }
        }
    }

    /// Starts a new attempt of a container, unless it is backing off after a failed start. Returns whether it is
    /// started.
    fn start(&mut self, part: &Part) -> bool {
        if !self.may_try(&part.name) {
            return false;
        }
        let latest = self.sight.latest(&part.name);
        let seen = latest.map_or(0, |container| container.container.attempt.saturating_add(1));
        let mut attempt = seen.max(part.attempts_known);
        if let Some(container) = latest.filter(|c| c.state == ContainerState::Created) {
            // This attempt was created but never started, so its number can be reused.
            self.plan
                .actions
                .push(Action::RemoveContainer(container.id.clone()));
            attempt = container.container.attempt;
        }
        self.plan.actions.push(Action::StartContainer {
            name: Arc::clone(&part.name),
            attempt,
        });
        true
    }

    fn may_try(&mut self, name: &str) -> bool {
        let now = self.world.now;
        let failure = self.world.failures.get(&self.pod.pod.uid, name);
        match failure.map(|failure| failure.due(now)) {
            Some(due) if due > now => {
                self.wake_at(due);
                false
            }
            Some(_) | None => true,
        }
    }

    fn wake_at(&mut self, at: Millis) {
        self.plan.wake_at = Some(self.plan.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// The container's newest attempt, if it belongs to the running sandbox.
    fn current(&self, part: &Part) -> Option<&'a ObservedContainer> {
        self.sight
            .latest(&part.name)
            .filter(|container| self.is_current(container))
    }

    fn is_current(&self, container: &ObservedContainer) -> bool {
        Some(&container.sandbox) == self.sandbox
    }

    fn stop(&self, container: &ObservedContainer, why: Why) -> Stop {
        let grace = match &why {
            Why::Unhealthy(condemned) => condemned.grace.unwrap_or(self.pod.grace),
            Why::SandboxLost => std::time::Duration::ZERO,
            Why::Deleted | Why::Orphaned | Why::Changed | Why::Finished | Why::Doubled => {
                self.pod.grace
            }
        };
        Stop {
            id: container.id.clone(),
            name: Arc::clone(&container.container.name),
            grace,
            why,
        }
    }
}
