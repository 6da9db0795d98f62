//! Derives a node's sandboxes, including the deferred ones, from Docker's list of containers. Pure.

use std::collections::BTreeMap;

use bollard::models::ContainerSummary;

use super::Phase;
use super::read::{created_at, ip, network_mode, phase};
use crate::runtime::docker::names::{Deferral, Identity};
use crate::runtime::{ObservedSandbox, SandboxId};

/// The sandboxes among `summaries`. `boot` is the ID of the current boot.
pub(super) fn of(summaries: &[ContainerSummary], boot: Option<&str>) -> Vec<ObservedSandbox> {
    let mut all = BTreeMap::<SandboxId, ObservedSandbox>::new();
    // A container that holds its pod's namespaces overrides the deferred sandbox, which `docker container prune` may
    // even have removed.
    let holders = summaries.iter().filter(|summary| holds_namespaces(summary));
    let others = summaries.iter().filter(|summary| !holds_namespaces(summary));
    for sandbox in holders.chain(others).filter_map(|summary| sandbox(summary, boot)) {
        all.entry(sandbox.id.clone()).or_insert(sandbox);
    }
    all.into_values().collect()
}

/// Whether a container is running, and has joined no other container's network.
pub(super) fn holds_namespaces(summary: &ContainerSummary) -> bool {
    phase(summary.state) == Phase::Running
        && network_mode(summary).is_some_and(|mode| !mode.starts_with("container:"))
}

/// The sandbox that a Docker container is, or whose namespaces it holds.
fn sandbox(summary: &ContainerSummary, boot: Option<&str>) -> Option<ObservedSandbox> {
    let (labels, phase) = (summary.labels.as_ref()?, phase(summary.state));
    let (id, pod, attempt) = match Identity::parse(labels)? {
        Identity::Sandbox { pod, attempt } => {
            (SandboxId(summary.id.as_deref()?.into()), pod, attempt)
        }
        // Only a pod's first sandbox is deferred.
        Identity::Container { container, sandbox, .. } if holds_namespaces(summary) => {
            (sandbox, container.pod, 0)
        }
        Identity::Container { .. } => return None,
    };
    let deferred = Deferral::parse(labels)
        .filter(|deferral| phase == Phase::Created && Some(&*deferral.boot) == boot)
        .map(|deferral| deferral.address.into());
    Some(ObservedSandbox {
        id,
        pod,
        attempt,
        ip: deferred.or_else(|| ip(summary.network_settings.as_ref()?.networks.as_ref())),
        running: phase == Phase::Running || deferred.is_some(),
        host_network: network_mode(summary) == Some("host"),
        created_at: created_at(summary),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ADDRESS: &str = "10.42.0.128";

    /// The deferred sandbox `box`, or a container of it.
    fn summary(id: &str, state: &str, mode: &str, address: &str) -> ContainerSummary {
        let mut labels = json!({
            "io.skiff.namespace": "shop", "io.skiff.pod": "front", "io.skiff.uid": "u", "io.skiff.attempt": "0",
            "io.skiff.address": ADDRESS, "io.skiff.deferred-to": "web", "io.skiff.boot": "1",
            "io.skiff.sandbox": "box", "io.skiff.spec-hash": "h",
        });
        if id != "box" {
            labels["io.skiff.container"] = json!(id);
        }
        let summary = json!({"Id": id, "State": state, "Labels": labels, "HostConfig": {"NetworkMode": mode},
            "NetworkSettings": {"Networks": {"pods": {"IPAddress": address}}}});
        serde_json::from_value(summary).unwrap()
    }

    #[test]
    fn a_deferred_sandbox_runs_until_it_exits_or_the_machine_reboots() {
        let sandbox = |state, address| summary("box", state, "pods", address);
        let web = |state, address| summary("web", state, "pods", address);
        let and = |other| vec![sandbox("created", ""), other];
        let joined = summary("debug", "running", "container:web", "");
        let (runs, dead) = (Some((true, ADDRESS.parse().ok())), Some((false, None)));
        let cases = [
            ("new", vec![sandbox("created", "")], "1", runs),
            ("in use", and(web("running", ADDRESS)), "1", runs),
            ("crashed", and(web("exited", "")), "1", runs),
            ("rebooted", and(web("exited", "")), "2", dead),
            ("detached", and(web("running", "")), "1", Some((true, None))),
            ("started", vec![sandbox("running", ADDRESS)], "1", runs),
            ("stopped", vec![sandbox("exited", "")], "1", dead),
            ("pruned", vec![web("running", ADDRESS)], "1", runs),
            ("removed", vec![web("exited", ""), joined], "1", None),
        ];
        for (case, summaries, boot, expected) in cases {
            let found = of(&summaries, Some(boot));
            assert!(found.iter().all(|sandbox| &*sandbox.id.0 == "box"), "{case}");
            let state = found.first().map(|sandbox| (sandbox.running, sandbox.ip));
            assert_eq!(state, expected, "{case}");
        }
    }
}
