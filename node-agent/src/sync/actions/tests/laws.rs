//! Property test: repeatedly applying the computed actions converges to the pod's desired state.

use proptest::prelude::*;

use super::*;

/// Upper limit on the passes that any pod needs to converge.
const PASSES_MAX: usize = 40;

/// A model of the container runtime. Init containers succeed immediately, and other containers keep running.
struct Model {
    observed: ObservedPod,
    now: Millis,
    confirmed: bool,
}

impl Model {
    fn apply(&mut self, pod: &DesiredPod, action: &Action) {
        self.now = self.now.after(Duration::from_millis(10));
        match action {
            Action::StartSandbox { attempt } => {
                assert!(self.observed.sandbox().is_none(), "two sandboxes at once");
                self.observed.sandboxes.push(ObservedSandbox {
                    id: SandboxId(format!("sb{attempt}").into()),
                    pod: pod_ref(),
                    attempt: *attempt,
                    ip: None,
                    running: true,
                    host_network: false,
                    created_at: self.now,
                });
            }
            Action::StartContainer { name, attempt } => self.start(pod, name, *attempt),
            Action::KeepVolumes => panic!("no pod asks for that"),
            Action::Resize { id, .. } => panic!("{id} has all that it asks for"),
            Action::Stop(stops) => stops.iter().for_each(|stop| self.end(&stop.id)),
            Action::RemoveContainer(id) => {
                let found = self.observed.by_id(id).expect("it exists");
                assert!(!is_running(found), "{id} is removed while it runs");
                for attempts in self.observed.containers.values_mut() {
                    attempts.retain(|container| container.id != *id);
                }
                self.observed.containers.retain(|_, attempts| !attempts.is_empty());
            }
            Action::RemoveSandbox(id) => {
                let inside = self.observed.all().any(|c| is_running(c) && c.sandbox == *id);
                assert!(!inside, "{id} is removed under a running container");
                self.observed.sandboxes.retain(|sandbox| sandbox.id != *id);
            }
            Action::AwaitPredecessor(why) => panic!("a single pod waits: {why}"),
            Action::RemoveVolumes => assert!(!self.observed.all().any(is_running)),
            Action::ConfirmDeletion => {
                assert!(self.observed.is_empty(), "confirmed while something is left");
                self.confirmed = true;
            }
        }
    }

    fn start(&mut self, pod: &DesiredPod, name: &Arc<str>, attempt: u32) {
        let sandbox = self.observed.sandbox().expect("a sandbox").id.clone();
        let part = pod.part(name).expect("a part");
        let taken = self.observed.latest(name).is_some_and(|c| c.container.attempt >= attempt);
        assert!(!taken, "attempt {attempt} of {name} exists already");
        let state = match part.role {
            Role::Init => ContainerState::Exited {
                code: 0,
                oom_killed: false,
                started_at: self.now,
                finished_at: self.now,
                error: "".into(),
            },
            Role::Sidecar | Role::Main | Role::Ephemeral => {
                ContainerState::Running { started_at: self.now }
            }
        };
        let container = ObservedContainer {
            id: ContainerId(format!("{name}{attempt}").into()),
            container: Container { pod: pod_ref(), name: Arc::clone(name), attempt },
            sandbox,
            image: "".into(),
            image_id: "".into(),
            state,
            spec_hash: part.hash.clone(),
            devices: Vec::new(),
            resources: None,
            created_at: self.now,
        };
        self.observed.containers.entry(Arc::clone(name)).or_default().push(container);
    }

    fn end(&mut self, id: &ContainerId) {
        let now = self.now;
        for container in self.observed.containers.values_mut().flatten().filter(|c| c.id == *id) {
            container.state = ContainerState::Exited {
                code: 143,
                oom_killed: false,
                started_at: container.created_at,
                finished_at: now,
                error: "".into(),
            };
        }
    }

    /// Makes all running init containers exit successfully. Returns whether there were any.
    fn end_inits(&mut self, pod: &DesiredPod) -> bool {
        let is_init = |name: &str| pod.part(name).is_some_and(|part| part.role == Role::Init);
        let now = self.now;
        let containers = self.observed.containers.values_mut().flatten();
        let mut inits: Vec<_> =
            containers.filter(|c| is_running(c) && is_init(&c.container.name)).collect();
        for container in &mut inits {
            container.state = ContainerState::Exited {
                code: 0,
                oom_killed: false,
                started_at: container.created_at,
                finished_at: now,
                error: "".into(),
            };
        }
        !inits.is_empty()
    }

    fn decision(&self, pod: &DesiredPod) -> PodActions {
        let (desired, sights) = (Pods::new(), ObservedPods::new());
        let (failures, health) = (Failures::default(), Health::default());
        let world = ActionInputs {
            desired: &desired,
            killed: &BTreeSet::new(),
            observed_pods: &sights,
            failures: &failures,
            health: &health,
            now: self.now,
        };
        next_pod_actions(&world, pod, &self.observed)
    }

    /// Computes and applies actions until none remain. Advances the clock whenever the reconciler requests a later
    /// wake-up.
    fn rest(&mut self, pod: &DesiredPod) {
        for _ in 0..PASSES_MAX {
            let decision = self.decision(pod);
            if decision.actions.is_empty() && self.end_inits(pod) {
                continue;
            }
            if self.confirmed || (decision.actions.is_empty() && decision.wake_at.is_none()) {
                return;
            }
            if decision.actions.is_empty() {
                self.now = decision.wake_at.map_or(self.now, |at| at.max(self.now));
            }
            for action in &decision.actions {
                self.apply(pod, action);
            }
        }
        panic!("no rest after {PASSES_MAX} passes: {:?}", self.decision(pod));
    }
}

fn any_pod() -> impl Strategy<Value = DesiredPod> {
    let policy = prop::sample::select(vec!["Always", "OnFailure", "Never"]);
    let parts = prop::sample::select(vec![
        "a",
        "a b",
        "i:init a",
        "s:sidecar a b",
        "i:init s:sidecar j:init a b",
    ]);
    let ends = prop::sample::select(vec!["", "deleted", "terminal", "late"]);
    (policy, parts, ends).prop_map(|(policy, parts, end)| {
        let mut pod = pod(policy, parts);
        match end {
            "deleted" => pod.deletion = Some(Duration::from_secs(5)),
            "terminal" => pod.terminal = true,
            "late" => pod.deadline = Some(at(1)),
            _ => {}
        }
        pod
    })
}

/// Generates any observed pod state that an earlier agent, Docker or a user could have left behind.
fn any_observed() -> impl Strategy<Value = ObservedPod> {
    let sandboxes =
        prop::sample::select(vec!["", "sb0", "sb0!", "sb0! sb1", "sb0! sb1!", "sb0 sb1"]);
    let state = || prop::sample::select(vec!["", "+", ".", "=0", "=1", "=137@3", "=1@-50"]);
    let names = ["i", "j", "s", "a", "b"];
    let states = prop::collection::vec((state(), state()), names.len());
    (sandboxes, states).prop_map(move |(sandboxes, states)| {
        let mut words = sandboxes.to_owned();
        for (name, (first, second)) in names.iter().zip(states) {
            // Only the newest attempt can be in the created state. Older attempts may be running, because a user can
            // restart them by hand.
            let ended = match first {
                "" | "." => "=1@9",
                other => other,
            };
            if !second.is_empty() {
                words.push_str(&format!(" {name}0{ended} {name}1{second}"));
            } else if !first.is_empty() {
                words.push_str(&format!(" {name}0{first}"));
            }
        }
        observed(&words)
    })
}

#[test]
fn a_new_sandbox_does_not_undo_an_init_container_that_runs_once() {
    let pod = pod("Never", "i:init s:sidecar j:init a b");
    let mut model =
        Model { observed: observed("sb0! i0=0 s0=0 j0=1 a0=0"), now: NOW, confirmed: false };
    model.rest(&pod);
    assert!(model.observed.latest("b").is_some_and(is_running));
}

proptest! {
    #[test]
    fn reconciling_converges_to_the_expected_state(pod in any_pod(), observed in any_observed()) {
        // Drop the containers that are not in this pod's spec. The runtime would not list them for this pod.
        let mut observed = observed;
        observed.containers.retain(|name, _| pod.part(name).is_some());
        let mut model = Model { observed, now: NOW, confirmed: false };
        model.rest(&pod);
        if pod.deletion.is_some() {
            prop_assert!(model.confirmed);
            return Ok(());
        }
        prop_assert_eq!(model.decision(&pod).actions, vec![], "a second plan must be empty");
        let over = is_terminated(&pod, &model.observed, model.now);
        prop_assert_eq!(model.observed.sandbox().is_none(), over);
        for part in &pod.parts {
            let latest = model.observed.latest(&part.name);
            let runs = latest.is_some_and(is_running);
            let done = is_finished(&pod, &model.observed, part);
            match part.role {
                Role::Main | Role::Sidecar if over => prop_assert!(!runs),
                Role::Main => prop_assert!(runs || done),
                Role::Sidecar => prop_assert!(runs),
                Role::Init | Role::Ephemeral => prop_assert!(!runs || !over),
            }
            let kept = model.observed.containers.get(&part.name).map_or(0, Vec::len);
            prop_assert!(over || kept <= ATTEMPTS_KEPT);
        }
    }
}
