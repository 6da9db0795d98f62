//! A pod's row in `kubectl get`. READY, STATUS and RESTARTS match kubectl's printer exactly, because users and scripts
//! rely on them: `CrashLoopBackOff`, `Init:0/2`, `Terminating`, `2 (3m ago)`.

use serde_json::Value;
use skiff_api::Millis;
use skiff_api::json::{at, condition, int, items, len, text};

use crate::kinds::age;
use crate::kinds::column::{AGE, Column, NAME, or_none};

pub(super) const COLUMNS: &[Column] = &[
    NAME,
    Column::text("Ready", |pod, _| {
        let summary = Summary::of(pod);
        format!("{}/{}", summary.ready, summary.total).into()
    }),
    Column::text("Status", |pod, _| Summary::of(pod).reason.into()),
    Column::text("Restarts", |pod, now| {
        Summary::of(pod).restarts.text(now).into()
    }),
    AGE,
    Column::text("IP", |pod, _| {
        let ip = match text(pod, "/status/podIPs/0/ip") {
            "" => text(pod, "/status/podIP"),
            ip => ip,
        };
        or_none(ip).into()
    })
    .wide(),
    Column::text("Node", |pod, _| or_none(text(pod, "/spec/nodeName")).into()).wide(),
    Column::text("Nominated Node", |pod, _| {
        or_none(text(pod, "/status/nominatedNodeName")).into()
    })
    .wide(),
    Column::text("Readiness Gates", |pod, _| readiness_gates(pod).into()).wide(),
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
    fn add(&mut self, container: &Value) {
        self.count += int(container, "/restartCount");
        let ended = at(container, "/lastState/terminated/finishedAt");
        self.last = self.last.max(ended.as_str().and_then(Millis::parse));
    }

    fn text(self, now: Millis) -> String {
        match self.last {
            Some(last) if self.count != 0 => {
                format!(
                    "{} ({} ago)",
                    self.count,
                    age::human(now.0.saturating_sub(last.0))
                )
            }
            Some(_) | None => self.count.to_string(),
        }
    }
}

impl Summary {
    fn of(pod: &Value) -> Self {
        let (phase, mut reason) = (text(pod, "/status/phase"), text(pod, "/status/reason"));
        if reason.is_empty() {
            reason = phase;
        }
        if condition(pod, "PodScheduled").is_some_and(|c| c["reason"] == "SchedulingGated") {
            reason = "SchedulingGated";
        }
        let init = items(pod, "/spec/initContainers").iter();
        let sidecars = init.filter(|container| is_sidecar(container)).count();
        let mut summary = Self {
            total: len(pod, "/spec/containers") + sidecars,
            reason: reason.to_owned(),
            ..Self::default()
        };
        let (initializing, of_sidecars) = summary.read_init_containers(pod);
        if !initializing || condition(pod, "Initialized").is_some_and(is_true) {
            summary.restarts = of_sidecars;
            summary.read_containers(pod);
        }
        if !at(pod, "/metadata/deletionTimestamp").is_null() {
            if text(pod, "/status/reason") == "NodeLost" {
                summary.reason = "Unknown".into();
            } else if !matches!(phase, "Succeeded" | "Failed") {
                summary.reason = "Terminating".into();
            }
        }
        summary
    }

    /// Reads the init container statuses. Returns whether the pod is still initializing, and the restarts of its
    /// sidecars.
    fn read_init_containers(&mut self, pod: &Value) -> (bool, Restarts) {
        let specs = items(pod, "/spec/initContainers");
        let mut of_sidecars = Restarts::default();
        for (index, container) in items(pod, "/status/initContainerStatuses")
            .iter()
            .enumerate()
        {
            let spec = specs.iter().find(|spec| spec["name"] == container["name"]);
            let sidecar = spec.is_some_and(is_sidecar);
            self.restarts.add(container);
            if sidecar {
                of_sidecars.add(container);
            }
            let ended = at(container, "/state/terminated");
            let waiting = text(container, "/state/waiting/reason");
            if !ended.is_null() && int(ended, "/exitCode") == 0 {
                continue;
            }
            if sidecar && container["started"] == true {
                self.ready += usize::from(container["ready"] == true);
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
    fn read_containers(&mut self, pod: &Value) {
        let mut running = false;
        for container in items(pod, "/status/containerStatuses").iter().rev() {
            self.restarts.add(container);
            let waiting = text(container, "/state/waiting/reason");
            let ended = at(container, "/state/terminated");
            if !waiting.is_empty() {
                waiting.clone_into(&mut self.reason);
            } else if !ended.is_null() {
                self.reason = end(ended);
            } else if container["ready"] == true && !at(container, "/state/running").is_null() {
                running = true;
                self.ready += 1;
            }
        }
        if self.reason == "Completed" && running {
            let ready = condition(pod, "Ready").is_some_and(is_true);
            self.reason = if ready { "Running" } else { "NotReady" }.to_owned();
        }
    }
}

/// Why a container terminated: its reason, or else its signal or exit code.
fn end(terminated: &Value) -> String {
    match (text(terminated, "/reason"), int(terminated, "/signal")) {
        ("", 0) => format!("ExitCode:{}", int(terminated, "/exitCode")),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

fn readiness_gates(pod: &Value) -> String {
    let gates = items(pod, "/spec/readinessGates");
    if gates.is_empty() {
        return "<none>".to_owned();
    }
    let is_open = |gate: &&Value| condition(pod, text(gate, "/conditionType")).is_some_and(is_true);
    format!("{}/{}", gates.iter().filter(is_open).count(), gates.len())
}

fn is_sidecar(container: &Value) -> bool {
    container["restartPolicy"] == "Always"
}

fn is_true(condition: &Value) -> bool {
    condition["status"] == "True"
}
