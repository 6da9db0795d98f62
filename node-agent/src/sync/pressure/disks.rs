//! The node's file systems, and what takes their space. Scans run at full speed, so callers limit how often they ask.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use skiff_api::finding::DiskSpace;
use skiff_api::observation::{DiskConsumer, DiskContents};
use skiff_api::volume::inventory::Role;

use crate::host::stats;
use crate::identity::wall_clock;
use crate::pod::DesiredPod;
use crate::pod::observed::ObservedPod;
use crate::runtime::{DiskUsage, Runtime, RuntimeError};
use crate::sync::reconcile::View;
use crate::volumes::Volumes;

/// The subdirectory of the data directory that holds backup repositories.
pub(crate) const REPOSITORIES: &str = "repositories";
/// The same for the copies of loaded images.
pub(crate) const LOADED_IMAGES: &str = "loaded-images";
/// How many consumers of a file system are reported.
const REPORTED_MAX: usize = 20;

pub(super) fn pod_consumer(pod: &DesiredPod) -> DiskConsumer {
    DiskConsumer::Pod(format!("{}/{}", pod.pod.namespace, pod.pod.name))
}

/// A file system that the node needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileSystem {
    pub(super) path: PathBuf,
    has_volumes: bool,
    has_containers: bool,
}

impl FileSystem {
    /// The distinct file systems of these directories.
    pub(crate) fn all(data_dir: &Path, of_docker: &[PathBuf]) -> Vec<Self> {
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let of_containers = of_docker.iter().rev().find_map(|path| device(path));
        let mut all = BTreeMap::new();
        for path in of_docker.iter().map(PathBuf::as_path).chain([data_dir]) {
            let own = device(path);
            let found = Self {
                path: path.into(),
                has_volumes: path == data_dir,
                has_containers: own == of_containers,
            };
            all.insert(own, found);
        }
        all.into_values().collect()
    }

    /// Writes and syncs a file without a name. Returns only errors that mean a failed disk, which a full one is not.
    pub(super) fn write_error(&self) -> Option<io::Error> {
        let file = rustix::fs::open(
            &self.path,
            OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC,
            Mode::empty(),
        );
        let error = file
            .and_then(|file| {
                rustix::io::write(&file, b"\n").and_then(|_| rustix::fs::fdatasync(&file))
            })
            .err()?;
        [Errno::ROFS, Errno::IO, Errno::UCLEAN, Errno::BADMSG]
            .contains(&error)
            .then(|| error.into())
    }

    /// What a pod's `emptyDir`s and containers take; `None` if Docker does not answer.
    pub(super) async fn pod_usages(
        &self,
        runtime: &dyn Runtime,
        volumes: &Volumes,
        pod: &DesiredPod,
        observed: &ObservedPod,
    ) -> Option<Vec<DiskUsage>> {
        let mut all = Vec::new();
        if self.has_volumes {
            all.push(DiskUsage::of(volumes.empty_dirs_on_disk(pod)).await);
        }
        if self.has_containers {
            for container in observed.all().collect::<Vec<_>>() {
                match runtime.disk_use(&container.id).await {
                    Err(RuntimeError::Unreachable { .. } | RuntimeError::TimedOut { .. }) => {
                        return None;
                    }
                    usage => all.extend(usage),
                }
            }
        }
        Some(all)
    }

    /// What Skiff stores on it, apart from pods.
    pub(super) async fn stored(
        &self,
        volumes: &Volumes,
        view: &View,
    ) -> Vec<(DiskConsumer, DiskUsage)> {
        if !self.has_volumes {
            return Vec::new();
        }
        let mut directories = BTreeMap::from([
            (self.path.join(REPOSITORIES), DiskConsumer::Repositories),
            (self.path.join(LOADED_IMAGES), DiskConsumer::LoadedImages),
        ]);
        for (directory, label) in volumes.labelled_directories() {
            directories.insert(directory, DiskConsumer::Data(label.role, label.claim));
        }
        // A new claim has no label yet.
        for pod in view.desired.pods.values() {
            for (directory, claim) in volumes.local_claims(pod) {
                let claim = format!("{}/{claim}", pod.pod.namespace);
                directories.insert(directory, DiskConsumer::Data(Role::Live, claim));
            }
        }
        let mut all = Vec::new();
        for (directory, consumer) in directories {
            all.push((consumer, DiskUsage::of(vec![directory]).await));
        }
        all
    }

    /// Its largest consumers. While Docker does not answer, containers and images count as other files.
    pub(crate) async fn contents(
        &self,
        runtime: &dyn Runtime,
        volumes: &Volumes,
        view: &View,
    ) -> Option<DiskContents> {
        let mut usages = self.stored(volumes, view).await;
        let mut is_docker_down = view.is_docker_down;
        for (uid, pod) in &view.desired.pods {
            if let Some(observed) = view.observed_pods.get(uid)
                && !is_docker_down
            {
                let found = self.pod_usages(runtime, volumes, pod, observed).await;
                is_docker_down = found.is_none();
                usages.extend(found.into_iter().flatten().map(|usage| (pod_consumer(pod), usage)));
            }
        }
        let mut image_bytes = 0;
        if self.has_containers && !is_docker_down {
            let images = runtime.images().await.unwrap_or_default().images;
            image_bytes = images.iter().map(|image| image.size_bytes).sum();
        }
        let found = stats::file_system(&self.path)?;
        Some(DiskContents {
            path: self.path.display().to_string(),
            space: DiskSpace {
                total_bytes: found.capacity_bytes,
                free_bytes: found.available_bytes,
            },
            measured: wall_clock().rfc3339(),
            consumers: largest(usages, image_bytes, found.used_bytes),
        })
    }
}

/// Sums up the usages, and attributes the rest of the used space to images and other files.
fn largest(
    usages: Vec<(DiskConsumer, DiskUsage)>,
    image_bytes: u64,
    used_bytes: u64,
) -> Vec<(DiskConsumer, u64)> {
    let mut sums = BTreeMap::<DiskConsumer, u64>::new();
    for (consumer, usage) in usages {
        *sums.entry(consumer).or_default() += usage.bytes.unsigned_abs();
    }
    let rest = used_bytes.saturating_sub(sums.values().sum());
    sums.insert(DiskConsumer::Images, image_bytes.min(rest));
    sums.insert(DiskConsumer::Other, rest.saturating_sub(image_bytes));
    let mut all: Vec<_> = sums.into_iter().filter(|(_, bytes)| *bytes > 0).collect();
    all.sort_unstable_by_key(|(_, bytes)| Reverse(*bytes));
    all.truncate(REPORTED_MAX);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_consumers_never_add_up_to_more_than_is_used() {
        let pod = |bytes| (DiskConsumer::Pod("d/p".into()), DiskUsage { bytes, inodes: 1 });
        let cases = [
            ("a rest", 10, "pod d/p 60, the host's other files 30, Docker's images 10"),
            ("images that share layers", 400, "pod d/p 60, Docker's images 40"),
        ];
        for (name, images, expected) in cases {
            let found = largest(vec![pod(20), pod(40)], images, 100);
            let shown: Vec<_> = found.iter().map(|(who, bytes)| format!("{who} {bytes}")).collect();
            assert_eq!(shown.join(", "), expected, "{name}");
        }
    }
}
