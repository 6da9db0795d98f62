//! Keeps each pod's network namespace open, so that its sockets can send their data after its processes have exited.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bollard::models::ContainerInspectResponse;
use skiff_network::linger::{Bridge, Linger};

use super::DockerRuntime;
use super::names::Identity;
use crate::runtime::{ObservedSandbox, SandboxId};

/// The network namespaces of the running sandboxes.
#[derive(Debug, Default)]
pub(super) struct Namespaces(Mutex<BTreeMap<SandboxId, OpenNamespace>>);

#[derive(Debug)]
struct OpenNamespace {
    file: File,
    address: Ipv4Addr,
    since: Instant,
}

impl Namespaces {
    /// Opens the namespace of a container, if that runs and has an address of its own.
    pub(super) fn hold(&self, container: &ContainerInspectResponse) {
        let opened = open(container);
        self.lock().extend(opened);
    }

    /// Closes the namespaces of the sandboxes that do not run, according to a listing that started at `began`.
    pub(super) fn observe(&self, began: Instant, listed: &[ObservedSandbox]) {
        let runs =
            |id: &SandboxId| listed.iter().any(|sandbox| sandbox.running && sandbox.id == *id);
        self.lock().retain(|id, held| held.since >= began || runs(id));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SandboxId, OpenNamespace>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn open(container: &ContainerInspectResponse) -> Option<(SandboxId, OpenNamespace)> {
    let IpAddr::V4(address) =
        super::list::ip(container.network_settings.as_ref()?.networks.as_ref())?
    else {
        return None;
    };
    let id = container.id.as_deref()?;
    let sandbox = match Identity::parse(container.config.as_ref()?.labels.as_ref()?)? {
        Identity::Sandbox { .. } => SandboxId(id.into()),
        Identity::Container { sandbox, .. } => sandbox,
    };
    let pid = i32::try_from(container.state.as_ref()?.pid?).ok()?;
    let file = crate::host::sockets::namespace(id, pid)?;
    Some((sandbox, OpenNamespace { file, address, since: Instant::now() }))
}

impl DockerRuntime {
    /// See [`crate::runtime::Runtime::linger`].
    pub(super) async fn send_remaining(&self, id: &SandboxId, limit: Duration) {
        let held = self.details.namespaces.lock().remove(id);
        if let Some(held) = held
            && let Err(error) = self.send(held, limit).await
        {
            tracing::warn!(%error, "cannot send the remaining data of a pod's connections");
        }
    }

    async fn send(&self, held: OpenNamespace, limit: Duration) -> io::Result<()> {
        let Some(linger) = Linger::open(held.file).await? else {
            return Ok(());
        };
        let ready = self.prerequisites.network(&self.docker, &self.owner).await;
        let network = ready.map_err(io::Error::other)?.network;
        // If the pod's task is cancelled, this one still resets the connections and removes its interface.
        let (_waiting, cancelled) = tokio::sync::oneshot::channel::<()>();
        let expiry = tokio::time::timeout(limit, cancelled);
        tokio::spawn(async move {
            let bridge = Bridge { name: &network.bridge, mtu: network.mtu, range: network.subnet };
            linger.finish(held.address, bridge, expiry).await
        })
        .await?
    }
}
