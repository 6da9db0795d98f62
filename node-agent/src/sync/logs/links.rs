//! Links Docker's log files under the kubelet's names, where log collectors look:
//!
//! ```text
//! containers/POD_NAMESPACE_CONTAINER-ID.log -> pods/NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log -> Docker's file
//! ```
//!
//! Several agents, or a kubelet, may share the directory. A file in each pod's directory names its agent, and an agent
//! never changes a directory without its own name, or a link that leads elsewhere.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use tokio::sync::watch;

use super::kept::entries;
use crate::host::{AgentId, ignore_not_found};
use crate::runtime::{Container, ContainerId, ContainerState, Runtime};
use crate::sync::reconcile::View;

/// The file in a pod's directory that names the agent. Collectors' patterns do not match it.
const OWNER: &str = ".skiff-agent";
/// A link in the agent's data directory to the directory that it last used, for cleanup.
pub(crate) const LAST_USED: &str = "log-links";
/// Maximum length of a file name before `.log`. The kubelet cuts longer names too.
const STEM_MAX: usize = 251;

/// The containers to link, each with Docker's log file.
type Wanted = BTreeMap<ContainerId, (Container, PathBuf)>;

/// One agent's links in one directory.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    /// The absolute path of the directory that holds `pods/` and `containers/`.
    pub(crate) dir: PathBuf,
    pub(crate) agent: AgentId,
}

impl Links {
    /// Removes all of the agent's links.
    pub(crate) fn remove_all(&self) -> io::Result<()> {
        self.sync(&Wanted::new())
    }

    /// Removes the agent's links that are not wanted, and creates the missing ones. Continues after a failure.
    fn sync(&self, wanted: &Wanted) -> io::Result<()> {
        let paths = wanted.iter().flat_map(|(id, (container, _))| {
            [self.pod_dir(container), self.pod_link(container), self.container_link(container, id)]
        });
        let mut result = self.remove_except(&paths.collect());
        for (id, (container, log)) in wanted {
            result = result.and(self.create(container, id, log));
        }
        result
    }

    fn remove_except(&self, wanted: &BTreeSet<PathBuf>) -> io::Result<()> {
        let owner = self.agent.to_string();
        let is_own =
            |dir: &PathBuf| fs::read(dir.join(OWNER)).is_ok_and(|is| is == owner.as_bytes());
        let pods: BTreeSet<PathBuf> = entries(&self.dir.join("pods")).filter(is_own).collect();
        for link in entries(&self.dir.join("containers")).filter(|link| !wanted.contains(link)) {
            let target = fs::read_link(&link).unwrap_or_default();
            if target.ancestors().any(|dir| pods.contains(dir)) {
                ignore_not_found(fs::remove_file(link))?;
            }
        }
        for pod in &pods {
            if !wanted.contains(pod) {
                ignore_not_found(fs::remove_dir_all(pod))?;
                continue;
            }
            let links = entries(pod).flat_map(|container| entries(&container));
            for link in links.filter(|link| link.is_symlink() && !wanted.contains(link)) {
                ignore_not_found(fs::remove_file(link))?;
            }
        }
        Ok(())
    }

    fn create(&self, container: &Container, id: &ContainerId, log: &Path) -> io::Result<()> {
        let (pod_dir, pod_link) = (self.pod_dir(container), self.pod_link(container));
        let owner = pod_dir.join(OWNER);
        if !fs::metadata(&owner).is_ok_and(|file| file.len() > 0) {
            fs::create_dir_all(&pod_dir)?;
            fs::write(owner, self.agent.to_string())?;
        }
        link(log, &pod_link)?;
        link(&pod_link, &self.container_link(container, id))
    }

    fn pod_dir(&self, Container { pod, .. }: &Container) -> PathBuf {
        let name = format!("{}_{}_{}", pod.namespace, pod.name, pod.uid);
        self.dir.join("pods").join(name)
    }

    fn pod_link(&self, container: &Container) -> PathBuf {
        let dir = self.pod_dir(container).join(&*container.name);
        dir.join(format!("{}.log", container.attempt))
    }

    fn container_link(&self, Container { pod, name, .. }: &Container, id: &ContainerId) -> PathBuf {
        let stem = format!("{}_{}_{name}-{id}", pod.name, pod.namespace);
        let stem = stem.get(..STEM_MAX).unwrap_or(&stem);
        self.dir.join("containers").join(format!("{stem}.log"))
    }
}

/// Makes `path` a symbolic link to `target`. A correct link is left as it is, because collectors watch it.
fn link(target: &Path, path: &Path) -> io::Result<()> {
    match fs::read_link(path) {
        Ok(current) if current == target => return Ok(()),
        Ok(_) => fs::remove_file(path)?,
        Err(_) => path.parent().map_or(Ok(()), fs::create_dir_all)?,
    }
    symlink(target, path)
}

/// The task that keeps the links in step with the node's containers.
pub(crate) struct Linker {
    /// The directory for the links; `None` for no links.
    pub(crate) dir: Option<PathBuf>,
    pub(crate) agent: AgentId,
    pub(crate) data_dir: PathBuf,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) view: watch::Receiver<View>,
}

impl Linker {
    /// Runs until dropped. Touches the disk only when containers have changed, or after a failure.
    pub(crate) async fn run(mut self) {
        let (mut wanted, mut is_done, mut has_warned) = (Wanted::new(), false, false);
        while self.view.changed().await.is_ok() {
            let Some(has_changed) = self.update(&mut wanted).await else {
                continue;
            };
            if is_done && !has_changed {
                continue;
            }
            let (dir, agent, wanted) = (self.dir.clone(), self.agent.clone(), wanted.clone());
            let last_used = self.data_dir.join(LAST_USED);
            let sync = move || move_and_sync(dir, &agent, &last_used, &wanted);
            let result = tokio::task::spawn_blocking(sync).await;
            let result = result.unwrap_or_else(|error| Err(error.into()));
            is_done = result.is_ok();
            if let (Err(error), false) = (result, has_warned) {
                tracing::warn!(dir = ?self.dir, %error, "cannot link the containers' log files for log collectors; choose a writable directory with --log-link-dir, or `none`");
            }
            has_warned = !is_done;
        }
        // The reconciler has ended, so the agent is stopping.
        std::future::pending().await
    }

    /// Updates `wanted` to the containers that have started, and returns whether it changed. `None` until a server has
    /// accepted this agent and sent its pods.
    async fn update(&mut self, wanted: &mut Wanted) -> Option<bool> {
        let pods = {
            let view = self.view.borrow_and_update();
            let is_known = view.desired.synced;
            is_known.then(|| Arc::clone(&view.observed_pods))?
        };
        let mut started = BTreeMap::new();
        for container in pods.values().flat_map(|pod| pod.all()) {
            if self.dir.is_some() && container.state != ContainerState::Created {
                started.insert(container.id.clone(), container.container.clone());
            }
        }
        let before = wanted.len();
        wanted.retain(|id, _| started.remove(id).is_some());
        let mut has_changed = wanted.len() != before;
        for (id, container) in started {
            // After a failure, the next pass asks again.
            if let Ok(Some(log)) = self.runtime.log_file(&id).await {
                wanted.insert(id, (container, log));
                has_changed = true;
            }
        }
        Some(has_changed)
    }
}

/// Syncs the links in `dir`, after removing those in a directory that the agent used before.
fn move_and_sync(
    dir: Option<PathBuf>,
    agent: &AgentId,
    last_used: &Path,
    wanted: &Wanted,
) -> io::Result<()> {
    let links_in = |dir| Links { dir, agent: agent.clone() };
    let earlier = fs::read_link(last_used).ok();
    if let Some(earlier) = earlier.filter(|earlier| Some(earlier) != dir.as_ref()) {
        links_in(earlier).remove_all()?;
        fs::remove_file(last_used)?;
    }
    let Some(dir) = dir else { return Ok(()) };
    if !wanted.is_empty() {
        link(&dir, last_used)?;
    }
    links_in(dir).sync(wanted)
}
