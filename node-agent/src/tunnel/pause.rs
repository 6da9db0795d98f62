//! Finds the containers that can write to a managed volume, and pauses them for a backup.

use std::io;
use std::time::Duration;

use tokio::task::spawn_blocking;

use super::Tunnel;
use crate::runtime::docker::{Freezer, Pause};
use crate::runtime::{ContainerId, ContainerState, ObservedContainer};

impl Tunnel {
    pub(super) fn freezer(&self) -> io::Result<&Freezer> {
        let unable = || io::Error::other("the container runtime cannot pause containers");
        self.runtime.freezer().ok_or_else(unable)
    }

    /// Pauses the containers that can write to the directory `volume`, for at most `limit`. Meanwhile they are not
    /// probed, and no other container starts on the volume.
    pub(super) async fn pause_writers(&self, volume: &str, limit: Duration) -> io::Result<Pause> {
        let freezer = self.freezer()?;
        let data_dir = self.volumes.data_dir().ok_or(io::ErrorKind::NotFound)?;
        let turn = freezer.turn(volume).await?;
        let writers = self.writers(volume).await?;
        freezer.pause(turn, writers, limit, self.fence.program(), data_dir).await
    }

    async fn writers(&self, volume: &str) -> io::Result<Vec<ContainerId>> {
        let mut containers = self.runtime.list().await.map_err(io::Error::other)?.containers;
        containers.retain(|container| !matches!(container.state, ContainerState::Exited { .. }));
        let (volumes, view, volume) =
            (self.volumes.clone(), self.view.borrow().clone(), volume.to_owned());
        let writes = move |ObservedContainer { container, .. }: &ObservedContainer| {
            let pod = view.desired.pods.get(&container.pod.uid);
            // The spec of a force-deleted pod is unknown, so all of its containers count.
            let spec = pod.and_then(|pod| pod.container(&container.name));
            let mounts = |name: &String| {
                spec.is_none_or(|spec| {
                    spec.volume_mounts
                        .iter()
                        .flatten()
                        .any(|mount| mount.name == *name && mount.read_only != Some(true))
                })
            };
            let claims = volumes.writable(&container.pod.uid);
            claims.get(&volume).is_some_and(|names| names.iter().any(mounts))
        };
        Ok(spawn_blocking(move || {
            containers.into_iter().filter(writes).map(|container| container.id).collect()
        })
        .await?)
    }
}
