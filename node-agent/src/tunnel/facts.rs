//! Tells a server what a container was started with. The answer holds secrets: it is for the diagnosis, and no server
//! may relay it to a client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::observation::ContainerFacts;
use skiff_api::stats::FileSystemStats;
use skiff_api::{Reason, Status};
use skiff_util::Chain;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Tunnel;
use super::router::{TunnelResponse, json_response};
use crate::host::stats;
use crate::pod::DesiredPod;
use crate::runtime::{ObservedContainer, Runtime};
use crate::volumes::{Volumes, holds_files};

/// Docker and the file systems normally answer within milliseconds.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most files that one request reads.
const SUB_PATHS_MAX: usize = 64;
/// Limits the threads that a hanging file system can block.
static READERS: Semaphore = Semaphore::const_new(8);

impl Tunnel {
    /// # Errors
    /// 404 if the container has no instance on this node, 503 if Docker or a file system does not answer.
    pub(super) async fn container_facts(
        &self,
        uid: &str,
        name: &str,
    ) -> Result<TunnelResponse, Status> {
        let facts = timeout(TIMEOUT, Box::pin(self.read_facts(uid, name))).await;
        let facts = facts.map_err(unavailable)??;
        Ok(json_response(serde_json::to_vec(&facts).unwrap_or_default()))
    }

    async fn read_facts(&self, uid: &str, name: &str) -> Result<ContainerFacts, Status> {
        let missing = || Status::failure(Reason::NotFound, "the container is not on this node");
        let pod = self.view.borrow().desired.pods.get(uid).cloned().ok_or_else(missing)?;
        let observed = Arc::clone(&self.view.borrow().observed_pods);
        let container = observed.get(uid).and_then(|pod| pod.latest(name));
        let container = container.cloned().ok_or_else(missing)?;
        let facts = self.runtime.facts(&container.id).await;
        let mut facts = facts.map_err(unavailable)?.ok_or_else(missing)?;
        let space = self.runtime.mount_space().await.map_err(unavailable)?;
        let permit = READERS.acquire().await;
        let runtime = Arc::clone(&self.runtime);
        let volumes = self.volumes.clone();
        let read = move || {
            let _permit = permit;
            facts.sub_paths = sub_paths(&*runtime, &pod, &container);
            facts.volumes = space.enter(|| Ok(file_systems(&volumes, &pod))).unwrap_or_default();
            facts
        };
        tokio::task::spawn_blocking(read).await.map_err(unavailable)
    }
}

fn unavailable(error: impl std::error::Error + 'static) -> Status {
    let message = format!("cannot inspect the container: {}", Chain(&error));
    Status::failure(Reason::ServiceUnavailable, message)
}

fn sub_paths(
    runtime: &dyn Runtime,
    pod: &DesiredPod,
    container: &ObservedContainer,
) -> BTreeMap<String, u32> {
    let wire = pod.container(&container.container.name);
    let mounts = wire.and_then(|wire| wire.volume_mounts.as_deref());
    let files = mounts.unwrap_or_default().iter().filter(|mount| {
        (mount.sub_path.is_some() || mount.sub_path_expr.is_some())
            && pod.volumes().any(|volume| volume.name == mount.name && holds_files(volume))
    });
    let checksums = files.take(SUB_PATHS_MAX).filter_map(|mount| {
        let checksum = runtime.file_checksum(&container.id, &mount.mount_path)?;
        Some((mount.mount_path.clone(), checksum))
    });
    checksums.collect()
}

fn file_systems(volumes: &Volumes, pod: &DesiredPod) -> BTreeMap<String, FileSystemStats> {
    let measured = pod.volumes().filter_map(|volume| {
        let path = match volume.empty_dir {
            Some(_) => volumes.dir(pod, volume),
            None => volumes.local_claim(pod, volume)?,
        };
        Some((volume.name.clone(), stats::file_system(&path)?))
    });
    measured.collect()
}
