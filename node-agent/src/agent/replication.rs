//! Starts the supervisor of replicated volumes, and detaches them when the host shuts down. A mere restart of the agent
//! never touches them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use skiff_api::volume::replication::FOLDER;
use skiff_replication::{Settings, Supervisor};
use tokio::time::timeout;

use super::tasks::Agent;
use crate::config::AgentConfig;
use crate::identity::IdentityStore;
use crate::sync::replicated::hand_over;
use crate::volumes::Volumes;
use crate::volumes::replicated::Replicated;

/// The time for detaching a volume whose pods have had their grace periods.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// The node's volumes. `ip` is its current address.
pub(super) fn volumes(config: &AgentConfig, home: &IdentityStore, ip: Option<IpAddr>) -> Volumes {
    // The node's address may change, or be translated to another.
    let listen = match ip {
        Some(ip) if ip.is_loopback() => ip,
        Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        Some(IpAddr::V4(_)) | None => Ipv4Addr::UNSPECIFIED.into(),
    };
    let (home, program) = (home.clone(), config.program.clone());
    let command = move |dir: &Path| {
        let mut command = skiff_util::systemd::command(&program);
        command.arg0("skiff").arg("volume-process").arg(dir);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.into_std()
    };
    let supervisor = Supervisor::start(Settings {
        root: config.data_dir.join(FOLDER),
        node: config.name.clone(),
        listen: (listen, config.replication_port).into(),
        key: Arc::new(move || home.key().map_err(io::Error::other)),
        command: Arc::new(command),
        build: skiff_upgrade::build::own().into(),
    });
    Volumes::new(&config.data_dir).with_replicated(Replicated::new(
        &config.data_dir,
        &config.program,
        supervisor,
    ))
}

impl Agent {
    /// The init system unmounts only after it has stopped the agent and the network, when no write can complete. So
    /// volumes are detached now, or else their processes are stopped, which makes the writes fail.
    pub(super) async fn hand_over_volumes(&self, view: &crate::sync::reconcile::View) {
        let Ok(replicated) = self.volumes.replicated() else {
            return;
        };
        replicated.begin_shutdown();
        join_all(replicated.active().into_iter().map(|name| async move {
            let done = timeout(HANDOVER_TIMEOUT, hand_over(&*self.runtime, view, &self.volumes, &name)).await;
            if let Err(error) = done.unwrap_or_else(|late| Err(late.into())) {
                tracing::warn!(volume = name, %error, "cannot hand over a replicated volume; it will fail over");
                super::cleanup::stop_process(&self.config.data_dir.join(FOLDER).join(name)).await;
            }
        }))
        .await;
    }
}
