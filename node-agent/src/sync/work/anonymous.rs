//! Finds a pod's anonymous volumes that are no claims, and keeps them if the pod asks for that.

use std::collections::BTreeMap;
use std::path::PathBuf;

use skiff_api::volume::is_directory_name;
use skiff_node_contract::inspection::volumes_to_keep;

use super::{ActionError, PodWorker};
use crate::pod::DesiredPod;
use crate::pod::observed::ObservedPod;
use crate::pod::transient::FailureKind;
use crate::runtime::{Runtime, RuntimeError};
use crate::volumes::Volumes;

/// The directory of each, by its path in the pod's first container.
pub(crate) async fn directories(
    runtime: &dyn Runtime,
    volumes: &Volumes,
    pod: &DesiredPod,
    observed: Option<&ObservedPod>,
) -> Result<BTreeMap<String, PathBuf>, RuntimeError> {
    let mut all = volumes.anonymous_dirs(pod);
    let first = pod.wire.spec.as_ref().and_then(|spec| spec.containers.first());
    if let Some(container) = first.and_then(|first| observed?.latest(&first.name)) {
        all.extend(runtime.anonymous_volumes(&container.id).await?);
    }
    Ok(all)
}

impl PodWorker {
    pub(super) async fn keep_volumes(&self) -> Result<(), ActionError> {
        let Some(pod) = &self.desired else {
            return Ok(());
        };
        let volumes = self.tools.volumes.clone();
        let runtime = &*self.tools.runtime;
        let found = directories(runtime, &volumes, pod, Some(&self.observed)).await?;
        let named: Vec<_> = volumes_to_keep(&pod.wire)
            .into_iter()
            .map(|(path, name)| (path, format!("{}-{name}", pod.pod.uid)))
            .filter(|(_, name)| is_directory_name(name))
            .collect();
        let now = (self.tools.clock)();
        let keep = move || {
            let mut moves = named.iter().filter_map(|(path, name)| Some((found.get(path)?, name)));
            moves.try_for_each(|(from, name)| volumes.keep(from, name, now))
        };
        let space = runtime.mount_space().await?;
        let kept = skiff_image::blocking(move || space.enter(keep)).await;
        kept.map_err(|error| {
            let message =
                format!("cannot keep the pod's anonymous volumes, so it is not deleted: {error}");
            ActionError::failed(FailureKind::Volume, message)
        })
    }
}
