//! A pod's row in `kubectl get`. READY, STATUS and RESTARTS match kubectl's printer exactly, because users and scripts
//! rely on them: `CrashLoopBackOff`, `Init:0/2`, `Terminating`, `2 (3m ago)`.

use skiff_api::Millis;
use skiff_api::json::text;
use skiff_objects::{
    AnyObject as _, Condition, Container, ContainerStateTerminated, ContainerStatus, Pod,
    PodReadinessGate,
};

use crate::kinds::age;
use crate::kinds::column::{AGE, Column, NAME, or_none};

pub(super) const COLUMNS: &[Column] = &[
    NAME,
    Column::text("Ready", |pod, _| {
        let summary = Summary::of(Pod::of(pod));
        format!("{}/{}", summary.ready, summary.total).into()
    }),
    Column::text("Status", |pod, _| Summary::of(Pod::of(pod)).reason.into()),
    Column::text("Restarts", |pod, now| Summary::of(Pod::of(pod)).restarts.text(now).into()),
    AGE,
    Column::text("IP", |pod, _| {
        let ip = match text(pod, "/status/podIPs/0/ip") {
            "" => Pod::of(pod).status().pod_ip(),
            ip => ip,
        };
        or_none(ip).into()
    })
    .wide(),
    Column::text("Node", |pod, _| or_none(Pod::of(pod).spec().node_name()).into()).wide(),
    Column::text("Nominated Node", |pod, _| {
        or_none(Pod::of(pod).status().nominated_node_name()).into()
    })
    .wide(),
    Column::text("Readiness Gates", |pod, _| readiness_gates(Pod::of(pod)).into()).wide(),
];

#[derive(Default)]
struct Summary {
    ready: usize,
    total: usize,
    reason: String,
    restarts: Restarts,
}

#[derive(Clone, Copy, Default)]
struct Restarts {
    count: i64,
    last: Option<Millis>,
}

impl Restarts {
    fn add(&mut self, container: &ContainerStatus) {
        self.count += container.restart_count();
        let ended = container.last_state().terminated().finished_at_json();
        self.last = self.last.max(ended.as_str().and_then(Millis::parse));
    }

    fn text(self, now: Millis) -> String {
        match self.last {
            Some(last) if self.count != 0 => {
                format!("{} ({} ago)", self.count, age::human(now.0.saturating_sub(last.0)))
            }
            Some(_) | None => self.count.to_string(),
        }
    }
}

impl Summary {
    fn of(pod: &Pod) -> Self {
        let phase = pod.status().phase();
        let mut reason = pod.status().reason();
        if reason.is_empty() {
            reason = phase;
        }
        if pod.condition("PodScheduled").is_some_and(|c| c.reason() == "SchedulingGated") {
            reason = "SchedulingGated";
        }
        let sidecars =
            pod.spec().init_containers().iter().filter(|container| is_sidecar(container)).count();
        let mut summary = Self {
            total: pod.spec().containers().len() + sidecars,
            reason: reason.to_owned(),
            ..Self::default()
        };
        let (initializing, of_sidecars) = summary.read_init_containers(pod);
        if !initializing || pod.condition("Initialized").is_some_and(is_true) {
            summary.restarts = of_sidecars;
            summary.read_containers(pod);
        }
        if pod.metadata().has_deletion_timestamp() {
            if pod.status().reason() == "NodeLost" {
                summary.reason = "Unknown".into();
            } else if !matches!(phase, "Succeeded" | "Failed") {
                summary.reason = "Terminating".into();
            }
        }
        summary
    }

    /// Reads the init container statuses. Returns whether the pod is still initializing, and the restarts of its
    /// sidecars.
    fn read_init_containers(&mut self, pod: &Pod) -> (bool, Restarts) {
        let specs = pod.spec().init_containers();
        let mut of_sidecars = Restarts::default();
        for (index, container) in pod.status().init_container_statuses().iter().enumerate() {
            let spec = specs.iter().find(|spec| spec.name_opt() == container.name_opt());
            let sidecar = spec.is_some_and(is_sidecar);
            self.restarts.add(container);
            if sidecar {
                of_sidecars.add(container);
            }
            let ended = container.state().terminated();
            let waiting = container.state().waiting().reason();
            if !ended.is_null() && ended.exit_code() == 0 {
                continue;
            }
            if sidecar && container.started() {
                self.ready += usize::from(container.ready());
                continue;
            }
            self.reason = if !ended.is_null() {
                format!("Init:{}", end(ended))
            } else if !matches!(waiting, "" | "PodInitializing") {
                format!("Init:{waiting}")
            } else {
                format!("Init:{index}/{}", specs.len())
            };
            return (true, of_sidecars);
        }
        (false, of_sidecars)
    }

    /// Reads the container statuses. The first waiting or terminated container determines the reason.
    fn read_containers(&mut self, pod: &Pod) {
        let mut running = false;
        for container in pod.status().container_statuses().iter().rev() {
            self.restarts.add(container);
            let waiting = container.state().waiting().reason();
            let ended = container.state().terminated();
            if !waiting.is_empty() {
                waiting.clone_into(&mut self.reason);
            } else if !ended.is_null() {
                self.reason = end(ended);
            } else if container.ready() && container.state().has_running() {
                running = true;
                self.ready += 1;
            }
        }
        if self.reason == "Completed" && running {
            let ready = pod.condition("Ready").is_some_and(is_true);
            self.reason = if ready { "Running" } else { "NotReady" }.to_owned();
        }
    }
}

/// Why a container terminated: its reason, or else its signal or exit code.
fn end(terminated: &ContainerStateTerminated) -> String {
    match (terminated.reason(), terminated.signal()) {
        ("", 0) => format!("ExitCode:{}", terminated.exit_code()),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

fn readiness_gates(pod: &Pod) -> String {
    let gates = pod.spec().readiness_gates();
    if gates.is_empty() {
        return "<none>".to_owned();
    }
    let is_open =
        |gate: &&PodReadinessGate| pod.condition(gate.condition_type()).is_some_and(is_true);
    format!("{}/{}", gates.iter().filter(is_open).count(), gates.len())
}

fn is_sidecar(container: &Container) -> bool {
    container.restart_policy() == "Always"
}

fn is_true(condition: &Condition) -> bool {
    condition.status() == "True"
}
