//! Findings about servers and nodes: quorum, heartbeats, the pod network, disks, memory, clocks and updates.

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::{Cause, Disks, Finding, Reference, Severity};
use skiff_api::quantity::size;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::State;
use skiff_engine::object::timestamp;
use skiff_objects::{AnyObject as _, Condition, NodeStatus, Parse as _};

use crate::observe::Observations;
use crate::problem::warning;
use crate::rules::holds;
use crate::text::{command, percent};

/// The disk usage that is a warning. Image garbage collection starts at 85%, so it has had its chance.
const DISK_WARNING_PERCENT: u128 = 90;
/// The disk usage that is critical. A node then gets no new pods.
const DISK_CRITICAL_PERCENT: u128 = 95;
/// How long an agent may take to restart, or to set up its pod network, before that is a problem.
const START_MAX: Duration = Duration::from_secs(60);

/// The largest difference between clocks that is no problem. A slow answer adds up to two seconds.
const SKEW_MAX: Duration = Duration::from_secs(10);

/// `disks` is what the node has measured, if it has answered.
pub(super) fn node(
    state: &State,
    node: &Object,
    disks: Option<Disks>,
    observed: &Observations,
    now: Millis,
) -> Vec<Finding> {
    let measured = disks.and_then(|disks| disk(node.key().into(), &disks));
    let is_ready = node.node().is_some_and(|view| view.ready);
    // The rest finds nothing if `Ready` is the only true condition.
    let status = node.parse_status::<NodeStatus>();
    let holding = status.conditions().iter().filter(|condition| condition.status() == "True");
    if is_ready && holding.count() == 1 {
        return measured.into_iter().chain(unsteady(node)).collect();
    }
    let value = node.to_value();
    // The other conditions of a node that is not ready may be outdated.
    if !is_ready {
        return readiness(state, node, &value, observed, now).into_iter().collect::<Vec<_>>();
    }
    let of_disk = disk_pressure(node, &value, measured.as_ref()).or(measured);
    network(node, &value, now)
        .into_iter()
        .chain(skipped(node, &value))
        .chain(of_disk)
        .chain(memory_pressure(node, &value))
        .chain(unsteady(node))
        .collect()
}

/// A node that is ready between two outages.
fn unsteady(node: &Object) -> Option<Finding> {
    node.node().filter(|view| view.is_unsteady())?;
    let evidence = "The node is ready now, but has failed repeatedly. Until it has been steady for a minute, it gets only \
                    the pods that can run nowhere else.";
    let remedy = format!(
        "Check the machine and its link. Its outages are in: {}",
        command("describe", node.key())
    );
    let object = node.key().into();
    Some(warning(Cause::NodeUnreachable, object, evidence, remedy))
}

/// The remedy for a host that will not return.
fn removal(state: &State, observed: &Observations, name: &str) -> String {
    let has_node = state.get(&Key::cluster(Kind::Node, name)).is_some();
    let command = match (has_node, observed.servers().any(|server| server == name)) {
        (true, true) => format!("skiff node remove {name} --server-role --yes"),
        (true, false) => format!("skiff node remove {name} --yes"),
        (false, _) => format!("skiff cluster remove {name}"),
    };
    format!("Only if the host is lost for good: {command}")
}

pub(super) fn quorum(state: &State, observed: &Observations) -> Vec<Finding> {
    let voters = observed.voters.len();
    let up = observed.voters.values().filter(|up| **up).count();
    if (voters, up) == (2, 2) {
        return vec![two_servers()];
    }
    if (voters, up) == (1, 1) {
        let silent = observed.learners.iter().filter(|(_, up)| !**up);
        return silent.map(|(name, _)| silent_standby(state, observed, name)).collect();
    }
    let (severity, outlook) = match up.saturating_sub(voters / 2 + 1) {
        0 => (Severity::Critical, "One more failure stops the API."),
        _ => (Severity::Warning, "The cluster tolerates another failure."),
    };
    let evidence = format!(
        "The server does not respond to the leader. {up} of {voters} voting servers are up. {outlook}"
    );
    let down = observed.voters.iter().filter(|(_, up)| !**up);
    down.map(|(name, _)| {
        let remedy = format!(
            "Start the server, and check that the others reach its port. {}",
            removal(state, observed, name)
        );
        Finding {
            severity,
            ..warning(Cause::QuorumAtRisk, Reference::server(name), &evidence, remedy)
        }
    })
    .collect()
}

fn silent_standby(state: &State, observed: &Observations, name: &str) -> Finding {
    let evidence = "The server does not respond to the leader. It does not vote, so nothing stops, but it could only take over with old data.";
    let remedy = format!(
        "Start the server, and check that the leader reaches its port. {}",
        removal(state, observed, name)
    );
    warning(Cause::QuorumAtRisk, Reference::server(name), evidence, remedy)
}

/// Two voters look redundant, but the API needs both. They remain only while an upgrade is not confirmed.
fn two_servers() -> Finding {
    let evidence = "The cluster has two voting servers, so the failure of either stops the API.";
    let remedy = "One stops voting by itself, once no upgrade waits for `skiff upgrade --confirm`. Or add a third: skiff node add USER@HOST --server-role".to_owned();
    Finding {
        severity: Severity::Info,
        ..warning(Cause::QuorumAtRisk, Reference::cluster(), evidence, remedy)
    }
}

/// A critical finding that quotes a node's condition.
fn of_condition(cause: Cause, node: &Object, found: &Condition, remedy: String) -> Finding {
    let evidence = format!("{}: {}", found.reason(), found.message());
    critical(cause, node, found, &evidence, remedy)
}

/// A critical finding that began with a node's condition.
fn critical(
    cause: Cause,
    node: &Object,
    found: &Condition,
    evidence: &str,
    remedy: String,
) -> Finding {
    Finding {
        severity: Severity::Critical,
        since: found.last_transition_time().map(Millis::rfc3339),
        ..warning(cause, node.key().into(), evidence, remedy)
    }
}

/// Whether a condition has had its status for less than [`START_MAX`].
fn is_recent(found: &Condition, now: Millis) -> bool {
    found.last_transition_time().is_some_and(|at| timestamp::is_recent(at, START_MAX, now))
}

fn readiness(
    state: &State,
    node: &Object,
    value: &Value,
    observed: &Observations,
    now: Millis,
) -> Option<Finding> {
    let ready = value.condition("Ready")?;
    let name = &node.key().name;
    match (ready.status(), ready.reason()) {
        ("True", _) => None,
        ("Unknown", "AgentStopped") => Some(stopped_agent(node, ready, now)),
        ("Unknown", _) if observed.expired_nodes.contains(&**name) => {
            let evidence = "The servers refuse the agent, because its certificate has expired.";
            let remedy = "Correct the clocks if one is wrong. Otherwise start the agent with a new token: skiff token create";
            let cause = Cause::NodeUnreachable;
            Some(critical(cause, node, ready, evidence, remedy.to_owned()))
        }
        ("Unknown", _) => {
            let remedy = format!(
                "Check the machine, its route to the servers, and `journalctl -u skiff-agent`. {}",
                removal(state, observed, name)
            );
            Some(of_condition(Cause::NodeUnreachable, node, ready, remedy))
        }
        (_, reason) => {
            let (cause, remedy) = obstacle(value, reason);
            Some(of_condition(cause, node, ready, remedy.to_owned()))
        }
    }
}

/// An agent within its restart grace period. Its pods keep running, but its gateway does not.
fn stopped_agent(node: &Object, ready: &Condition, now: Millis) -> Finding {
    let has_gateway = super::runs_gateway(node);
    let (severity, remedy) = if is_recent(ready, now) && !has_gateway {
        (Severity::Info, "Start the agent before its restart grace period ends.")
    } else {
        (
            Severity::Warning,
            "Start the agent. If it does not start, read its log on the node: journalctl -u skiff-agent",
        )
    };
    let mut finding = of_condition(Cause::AgentRestarting, node, ready, remedy.to_owned());
    finding.severity = severity;
    if has_gateway {
        finding.evidence += " Without it, the gateway answers no visitors.";
    }
    finding
}

/// The cause and the remedy for a node whose agent runs, but cannot run pods.
fn obstacle(node: &Value, reason: &str) -> (Cause, &'static str) {
    let lacks_network = holds(node, "NetworkUnavailable", "True")
        .is_some_and(|found| found.reason() == "PodNetworkMissing");
    match reason {
        skiff_api::fault::DISK_FAILED => (
            Cause::DiskFailing,
            "Read `dmesg` on the machine. Reboot it to check the file system, or replace the disk.",
        ),
        skiff_api::fault::NOT_FOLLOWING => (
            Cause::NodeNotReady,
            "Check that large packets pass between the node and the servers, and read `journalctl -u skiff-agent`.",
        ),
        _ if lacks_network => (
            Cause::NodeNotReady,
            "Restart Docker on the node, which also restores its firewall rules: systemctl restart docker",
        ),
        _ => (Cause::NodeNotReady, "Check that Docker runs on the node, and read the agent's log."),
    }
}

fn network(node: &Object, value: &Value, now: Millis) -> Option<Finding> {
    let found = holds(value, "NetworkUnavailable", "True")
        .or_else(|| holds(value, "NetworkDegraded", "True"))?;
    if found.reason() == "PodNetworkMissing" && is_recent(found, now) {
        return None;
    }
    let advice = match found.reason() {
        "UpstreamDNSDown" => "Repair or replace the machine's name servers.",
        "DNSBlocked" | "DNSServerDown" | "PodNetworkMissing" | "LinkSilent" => {
            "Check the firewalls on and between the nodes."
        }
        _ => {
            "Check the firewalls on and between the nodes. Services avoid the pods that a node cannot reach; if one has \
             no others, `skiff drain` one of the two nodes."
        }
    };
    let remedy = format!("{advice} The full message is in: {}", command("describe", node.key()));
    Some(of_condition(Cause::NetworkCheckFailed, node, found, remedy))
}

fn skipped(node: &Object, value: &Value) -> Option<Finding> {
    let found = holds(value, skiff_api::routing::OBJECTS_SKIPPED, "True")?;
    let remedy =
        "Correct or delete the object. If the agent is older than the servers, upgrade it.";
    Some(of_condition(Cause::ObjectSkipped, node, found, remedy.to_owned()))
}

const FREE_SPACE: &str = "Free space on the machine, or enlarge its disk.";

/// The condition's message names the largest consumers.
fn disk_pressure(node: &Object, value: &Value, measured: Option<&Finding>) -> Option<Finding> {
    let found = holds(value, "DiskPressure", "True")?;
    let extent = measured
        .map_or("The node reports disk pressure, and gets no new pods.", |finding| {
            &finding.evidence
        });
    let evidence = format!("{extent} {}", found.message());
    Some(critical(Cause::DiskFilling, node, found, evidence.trim_end(), FREE_SPACE.to_owned()))
}

fn memory_pressure(node: &Object, value: &Value) -> Option<Finding> {
    let found = holds(value, "MemoryPressure", "True")?;
    let remedy = "Give the largest pods memory limits, or move them. To keep more for the host, raise the agent's --reserved-memory.";
    Some(of_condition(Cause::MemoryLow, node, found, remedy.to_owned()))
}

/// A clock that differs from those of most machines or, if no majority agrees, from any other.
pub(super) fn clock(machine: &Reference, skew_millis: i64, all: &[(&str, i64)]) -> Option<Finding> {
    let differs =
        |offset: i64, other: i64| Duration::from_millis(offset.abs_diff(other)) > SKEW_MAX;
    let has_majority = |(_, offset): &&(&str, i64)| {
        2 * all.iter().filter(|(_, other)| !differs(*offset, *other)).count() > all.len()
    };
    let (whose, other) = match all.iter().find(has_majority) {
        Some((_, other)) => ("those of most machines".to_owned(), *other),
        None => {
            let (name, other) = all.iter().find(|(_, other)| differs(skew_millis, *other))?;
            (format!("that of {name}, and either may be the wrong one"), *other)
        }
    };
    let direction = if skew_millis > other { "ahead of" } else { "behind" };
    let seconds = differs(skew_millis, other)
        .then(|| skew_millis.abs_diff(other).saturating_add(500) / 1000)?;
    let evidence = format!(
        "Its clock is {seconds} s {direction} {whose}. Schedules, certificates and tokens depend on the time."
    );
    let remedy = "Synchronize the clocks of all machines: timedatectl set-ntp true";
    Some(warning(Cause::ClockSkew, machine.clone(), &evidence, remedy.to_owned()))
}

pub(super) fn reboot(machine: &Reference) -> Finding {
    let evidence = "An update needs a reboot: /var/run/reboot-required exists.";
    let remedy = match machine.kind.as_str() {
        "Node" => format!("skiff node reboot {}", machine.name),
        _ => "Reboot the machine while the other servers are up.".to_owned(),
    };
    Finding {
        severity: Severity::Info,
        ..warning(Cause::RebootRequired, machine.clone(), evidence, remedy)
    }
}

pub(super) fn package(machine: &Reference) -> Finding {
    let evidence =
        "Another package of Skiff was installed, but the services still run the previous binary.";
    let remedy =
        "To switch the cluster to it, run `skiff upgrade FILE` with that package.".to_owned();
    Finding {
        severity: Severity::Info,
        ..warning(Cause::PackageUnused, machine.clone(), evidence, remedy)
    }
}

pub(super) fn upgrade(observed: &Observations) -> Option<Finding> {
    let version = observed.unconfirmed_upgrade.as_ref()?;
    let evidence = format!(
        "The upgrade to {version} is not confirmed, so its new storage formats are not in use."
    );
    let remedy = "Run `skiff upgrade --confirm` or `skiff upgrade --rollback`.".to_owned();
    Some(Finding {
        severity: Severity::Info,
        ..warning(Cause::UpgradeUnconfirmed, Reference::cluster(), &evidence, remedy)
    })
}

/// A finding about the fullest of a machine's file systems.
pub(super) fn disk(machine: Reference, disks: &Disks) -> Option<Finding> {
    let named = [("Docker's data", disks.docker), ("the data directory", disks.data)];
    let measured = named.into_iter().filter_map(|(name, space)| {
        let space = space?;
        let used = space.total_bytes.saturating_sub(space.free_bytes);
        Some((percent(used, space.total_bytes), name, space))
    });
    let (used, name, space) = measured.max_by_key(|(used, ..)| *used)?;
    let severity = match used {
        DISK_CRITICAL_PERCENT.. => Severity::Critical,
        DISK_WARNING_PERCENT.. => Severity::Warning,
        _ => return None,
    };
    let evidence = format!(
        "The file system of {name} is {used}% full: {} of {} are free.",
        size(space.free_bytes),
        size(space.total_bytes)
    );
    Some(Finding {
        severity,
        ..warning(Cause::DiskFilling, machine, &evidence, FREE_SPACE.to_owned())
    })
}
