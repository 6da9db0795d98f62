//! Connects the node's floating addresses to the agent's configuration and lifetime.

use std::sync::Arc;
use std::time::Duration;

use skiff_api::address::RESTART_HOLD;
use skiff_network::floating::{Floating, Settings};
use skiff_network::routes::Overlay;

use super::shutdown_notice;
use super::tasks::Agent;
use crate::config::AgentConfig;

/// Creates the state of the node's floating addresses.
pub(super) fn new(config: &AgentConfig, overlay: Overlay) -> Arc<Floating> {
    let listen = config.gateway.iter().map(|gateway| gateway.listen);
    let sockets = listen.flat_map(|listen| listen.https.into_iter().chain([listen.http]));
    let exposed = sockets.filter(|socket| !socket.ip().is_loopback());
    Arc::new(Floating::new(Settings {
        overlay,
        node: config.name.clone(),
        hook: config.address_hook.clone(),
        gateway_ports: exposed.map(|socket| socket.port()).collect(),
        clock: crate::sync::fence::watchdog::now,
    }))
}

impl Agent {
    /// Leaves the floating addresses to the next agent if this one was stopped for a restart. Otherwise removes them.
    pub(super) async fn leave_addresses(&mut self, was_stopped: bool) {
        let is_restart = was_stopped
            && self.addresses.is_in_use()
            && !shutdown_notice::is_host_shutting_down().await;
        let time =
            if is_restart { self.config.restart_grace.min(RESTART_HOLD) } else { Duration::ZERO };
        self.addresses.finish(time).await;
    }
}
