//! Converts Docker's container data to the runtime's types, handling its quirks. Pure.

use std::collections::HashMap;
use std::net::IpAddr;

use bollard::models::{
    ContainerState as EngineState, ContainerSummary, ContainerSummaryStateEnum, EndpointSettings,
    HostConfig,
};
use skiff_api::Millis;

use super::Phase;
use crate::runtime::{ContainerState, Resources};

/// The exit codes that Docker sets if a container's command is not executable (126) or not found (127). These start
/// failures are permanent; all others may be transient.
const CANNOT_RUN: [i64; 2] = [126, 127];

/// Converts Docker's state of a container. `created_at` is the fallback for a missing finish time.
pub(super) fn state(state: EngineState, created_at: Millis) -> ContainerState {
    // Docker reports unset times as the year 1.
    let at = |text: &Option<String>| Millis::parse(text.as_deref()?).filter(|at| at.0 > 0);
    let started_at = at(&state.started_at);
    if state.running == Some(true) {
        return ContainerState::Running { started_at: started_at.unwrap_or_default() };
    }
    let code = state.exit_code.unwrap_or_default();
    if started_at.is_none() && !CANNOT_RUN.contains(&code) {
        return ContainerState::Created;
    }
    let finished_at = at(&state.finished_at).unwrap_or(created_at);
    // For a container that exits immediately, Docker may record the finish a few milliseconds before the start.
    let started_at = started_at.map_or(finished_at, |at| at.min(finished_at));
    ContainerState::Exited {
        code,
        oom_killed: state.oom_killed.unwrap_or_default(),
        started_at,
        finished_at,
        error: state.error.unwrap_or_default().into(),
    }
}

pub(super) fn phase(state: Option<ContainerSummaryStateEnum>) -> Phase {
    use ContainerSummaryStateEnum as Engine;
    match state {
        None | Some(Engine::EMPTY | Engine::CREATED) => Phase::Created,
        Some(Engine::RUNNING | Engine::PAUSED | Engine::RESTARTING | Engine::STOPPING) => {
            Phase::Running
        }
        Some(Engine::EXITED | Engine::DEAD | Engine::REMOVING) => Phase::Exited,
    }
}

pub(super) fn created_at(summary: &ContainerSummary) -> Millis {
    Millis(summary.created.unwrap_or_default().saturating_mul(1000))
}

pub(super) fn network_mode(summary: &ContainerSummary) -> Option<&str> {
    summary.host_config.as_ref()?.network_mode.as_deref()
}

/// The resizable limits of a container. Docker uses zero for no limit.
pub(super) fn resources(host: Option<&HostConfig>) -> Resources {
    let amount = |read: fn(&HostConfig) -> Option<i64>| {
        let amount = u64::try_from(read(host?)?).ok()?;
        Some(amount).filter(|amount| *amount > 0)
    };
    Resources {
        cpu_shares: amount(|host| host.cpu_shares),
        cpu_quota_micros: amount(|host| host.cpu_quota),
        memory_bytes: amount(|host| host.memory),
        ..Resources::default()
    }
}

/// A container's IP address on any of its networks.
pub(in super::super) fn ip(networks: Option<&HashMap<String, EndpointSettings>>) -> Option<IpAddr> {
    networks?.values().find_map(|network| network.ip_address.as_ref()?.parse().ok())
}
