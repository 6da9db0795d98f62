//! Restores the mount points of running containers. A Docker daemon that fails to start, as on a full disk, unmounts
//! them, and the next one deletes them. The containers keep running, but no probe, hook or `exec` can start in them.

use std::path::PathBuf;
use std::sync::Arc;

use bollard::models::ContainerInspectResponse;
use tokio::sync::Mutex;

use crate::host::counters::is_in_container;

/// The host's mount point of a running container's file system.
#[derive(Debug)]
pub(super) struct Root {
    container: String,
    pid: i32,
    path: PathBuf,
}

impl Root {
    /// `None` if the container does not run, or its storage driver has no such directory.
    pub(super) fn of(found: &ContainerInspectResponse) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            container: found.id.clone()?,
            pid: found.state.as_ref()?.pid.filter(|pid| *pid > 0)?.try_into().ok()?,
            path: found.graph_driver.as_ref()?.data.get("MergedDir")?.into(),
        }))
    }

    /// An empty directory is enough: runc only starts there, and then enters the container's own mounts.
    fn restore(&self) {
        let is_missing = !self.path.exists() && is_in_container(&self.container, self.pid);
        if is_missing && std::fs::create_dir(&self.path).is_ok() {
            tracing::warn!(
                container = self.container,
                "restored a mount point that Docker had deleted"
            );
        }
    }
}

/// Runs one check at a time in the background, because the disk may hang.
#[derive(Debug, Default)]
pub(super) struct RootCheck(Arc<Mutex<()>>);

impl RootCheck {
    pub(super) fn start(&self, roots: Vec<Arc<Root>>) {
        if !roots.is_empty()
            && let Ok(running) = Arc::clone(&self.0).try_lock_owned()
        {
            tokio::task::spawn_blocking(move || {
                roots.iter().for_each(|root| root.restore());
                drop(running);
            });
        }
    }
}
