//! Lists Docker's images, finds which are in use, and removes them.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bollard::Docker;
use bollard::models::{ImageSummary as EngineSummary, SystemInfo};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListImagesOptionsBuilder, RemoveImageOptions,
};
use skiff_api::image::ImageName;

use super::DockerRuntime;
use super::error::{Subject, within};
use super::image::{INSPECT_TIMEOUT, size};
use crate::runtime::{
    Disk, ImageInventory, ImageSummary, MountNamespace, Runtime as _, RuntimeError,
    RuntimeOperation,
};

/// Timeout for removing an image. It may delete many files on a busy disk.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// The repository name of an extra tag on pulled images. With the containerd image store, nothing else shows that an
/// image came from a registry.
pub(super) const FETCHED: &str = "skiff.io/fetched";

/// The default data directory of containerd.
const CONTAINERD: &str = "/var/lib/containerd";

/// Docker's image store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ImageStore {
    /// Whether Docker uses the containerd image store, the default of new versions. That store gives every image a
    /// digest, even a locally built one.
    pub(super) is_containerd: bool,
    /// The directories that hold the images.
    pub(super) dirs: Vec<PathBuf>,
}

impl DockerRuntime {
    pub(super) async fn image_disk(&self) -> Result<Disk, RuntimeError> {
        self.known_store().await?.disk(self.mount_space().await?).await
    }

    /// Starts to write the images to the disk. Docker does not, so a power cut would leave a new one with empty files,
    /// for good. Nothing waits for it, because the disk may be busy for long.
    pub(super) async fn sync_images(&self) {
        let Ok((store, space)) = tokio::try_join!(self.known_store(), self.mount_space()) else {
            return;
        };
        let sync = |dir: &PathBuf| match File::open(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => Ok(rustix::fs::syncfs(opened?)?),
        };
        std::thread::spawn(move || {
            if let Err(error) = space.enter(|| store.dirs.iter().try_for_each(sync)) {
                tracing::warn!(%error, "cannot sync Docker's images");
            }
        });
    }

    /// Queries which image store Docker uses. An upgrade can change it.
    pub(super) async fn store(&self) -> Result<ImageStore, RuntimeError> {
        let store = ImageStore::of(&self.system_info().await?);
        self.last_store.send_replace(Some(store.clone()));
        Ok(store)
    }

    pub(super) async fn known_store(&self) -> Result<ImageStore, RuntimeError> {
        let known = self.last_store.borrow().clone();
        match known {
            Some(store) => Ok(store),
            None => self.store().await,
        }
    }
}

impl ImageStore {
    pub(super) fn of(info: &SystemInfo) -> Self {
        let mut about = info.driver_status.iter().flatten().flatten();
        let is_containerd = about.any(|word| word == "io.containerd.snapshotter.v1");
        let root = info.docker_root_dir.iter().map(PathBuf::from);
        let other = is_containerd.then(|| PathBuf::from(CONTAINERD));
        let dirs = root.chain(other).collect();
        Self { is_containerd, dirs }
    }

    /// The fullest of the file systems that hold images.
    pub(super) async fn disk(&self, space: MountNamespace) -> Result<Disk, RuntimeError> {
        let dirs = self.dirs.clone();
        let measure = move || space.enter(|| fullest(&dirs));
        let found = tokio::task::spawn_blocking(measure).await;
        let found = found.unwrap_or_else(|error| Err(io::Error::other(error)));
        found.map_err(|source| RuntimeError::Unreadable {
            step: RuntimeOperation::Disk,
            source: Box::new(source),
        })
    }

    /// Converts Docker's summary of an image. Returns `None` if the image has no name.
    fn summary(&self, image: EngineSummary) -> Option<ImageSummary> {
        let is_fetched = |name: &String| ImageName::parse(name).name == FETCHED;
        let has_origin = !self.is_containerd || image.repo_tags.iter().any(is_fetched);
        let digests = image.repo_digests.into_iter().filter(|_| has_origin);
        let names: Vec<_> = image
            .repo_tags
            .into_iter()
            .chain(digests)
            .filter(|name| !name.contains("<none>"))
            .collect();
        let named = !names.is_empty();
        named.then(|| ImageSummary { id: image.id.into(), names, size_bytes: size(image.size) })
    }
}

fn fullest(dirs: &[PathBuf]) -> io::Result<Disk> {
    let mut disks = Vec::new();
    for dir in dirs {
        match Disk::of(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !disks.is_empty() => {}
            disk => disks.push(disk?),
        }
    }
    let fullest = disks.into_iter().max_by_key(Disk::used_percent);
    fullest.ok_or_else(|| io::Error::other("Docker does not report its data directory"))
}

/// Lists all named images, and the IDs of those in use.
pub(super) async fn list(
    docker: &Docker,
    store: &ImageStore,
) -> Result<ImageInventory, RuntimeError> {
    let options = ListImagesOptionsBuilder::default().digests(true).build();
    let call = docker.list_images(Some(options));
    let images =
        within(RuntimeOperation::InspectImage, Subject::Daemon, INSPECT_TIMEOUT, call).await?;
    let options = ListContainersOptionsBuilder::default().all(true).build();
    // List containers after images, so that the image of a container created in between counts as in use.
    let call = docker.list_containers(Some(options));
    let containers = within(RuntimeOperation::List, Subject::Daemon, INSPECT_TIMEOUT, call).await?;
    let used = containers.into_iter().filter_map(|summary| summary.image_id);
    let images = images.into_iter().filter_map(|image| store.summary(image));
    Ok(ImageInventory { images: images.collect(), used: used.map(Into::into).collect() })
}

/// Removes all names of an image. Docker deletes the image with its last name, unless a container uses it.
pub(super) async fn remove(docker: &Docker, image: &ImageSummary) -> Result<(), RuntimeError> {
    remove_names(docker, &image.names).await
}

/// Removes tags and digests. One that does not exist is not an error.
pub(super) async fn remove_names(docker: &Docker, names: &[String]) -> Result<(), RuntimeError> {
    for name in names {
        let call = docker.remove_image(name, None::<RemoveImageOptions>, None);
        match within(RuntimeOperation::RemoveImage, Subject::Daemon, REMOVE_TIMEOUT, call).await {
            Ok(_) => {}
            // Removing a repository's last tag has already removed its digest.
            Err(RuntimeError::Refused { message, .. }) if message.contains("No such image") => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_tells_of_a_registry_where_only_registries_give_them() {
        let root = Some("/var/lib/docker".to_owned());
        let classic = SystemInfo { docker_root_dir: root.clone(), ..SystemInfo::default() };
        let kind = ["driver-type", "io.containerd.snapshotter.v1"];
        let newer = SystemInfo {
            driver_status: Some(vec![kind.map(str::to_owned).to_vec()]),
            ..classic.clone()
        };
        let (classic, newer) = (ImageStore::of(&classic), ImageStore::of(&newer));
        assert_eq!(classic.dirs, [PathBuf::from("/var/lib/docker")]);
        assert!(newer.dirs.contains(&PathBuf::from(CONTAINERD)));
        // Columns: case name, image tags, whether the repo digest counts as an image name in [the classic store, the
        // containerd store].
        let cases = [
            ("built or fetched", vec!["web:1"], [true, false]),
            ("fetched by the node", vec!["web:1", "skiff.io/fetched:12ab"], [true, true]),
        ];
        for (name, tags, expected) in cases {
            let counts = [&classic, &newer].map(|store| {
                let image = EngineSummary {
                    repo_tags: tags.iter().map(ToString::to_string).collect(),
                    repo_digests: vec!["web@sha256:12".to_owned()],
                    ..EngineSummary::default()
                };
                let names = store.summary(image).unwrap().names;
                names.iter().any(|name| name.contains('@'))
            });
            assert_eq!(counts, expected, "{name}");
        }
    }
}
