//! Lets a workload find the data that has moved into claims since it was written: that of its anonymous volumes, and of its
//! node's directories. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::json::annotation;
use skiff_engine::policy::anonymous::{CARRIED_FROM, has_files};
use skiff_objects::{AnyObject as _, Container, Pod, Volume, VolumeMount, Workload};

use super::Stored;
pub use skiff_records::release::VOLUME;

use super::view::{Template, claim};

/// The annotation of a claim with the node's directory from which it has got its data.
pub const MOVED_FROM: &str = "compose.skiff.io/moved-from";

/// The claims that have got the data of a directory, by that directory.
pub(super) fn moves(live: &[Stored]) -> BTreeMap<String, String> {
    live.iter()
        .filter(|(key, _)| key.kind == Kind::PersistentVolumeClaim)
        .filter_map(|(key, claim)| {
            Some((claim.metadata().annotations().get(MOVED_FROM)?.to_owned(), key.name.to_string()))
        })
        .collect()
}

/// Mounts claims in place of their directories. `moves` is by directory. Returns whether that has changed the workload.
pub fn mount_claims(kind: Kind, workload: &mut Value, moves: &BTreeMap<String, String>) -> bool {
    let claim_for = |volume: &Volume| {
        let path = Path::new(volume.host_path().path());
        moves
            .iter()
            .find_map(|(from, claim)| Some((claim, path.strip_prefix(from).ok()?.to_owned())))
    };
    let volumes = workload.pod(kind).map(|pod| pod.spec().volumes()).unwrap_or_default();
    if volumes.iter().all(|volume| claim_for(volume).is_none()) {
        return false;
    }
    let Some(pod) = workload.pod_mut(kind) else {
        return false;
    };
    let spec = Pod::of_mut(pod).spec_mut();
    let mut sub_paths = BTreeMap::new();
    for volume in spec.volumes_mut() {
        if let Some((claim, below)) = claim_for(volume) {
            sub_paths.insert(volume.name().to_owned(), below);
            *volume = Volume(
                json!({"name": volume.name(), "persistentVolumeClaim": {"claimName": claim}}),
            );
        }
    }
    for mount in spec.containers_mut().iter_mut().flat_map(Container::volume_mounts_mut) {
        if let Some(below) =
            sub_paths.get(mount.name()).filter(|below| !below.as_os_str().is_empty())
        {
            let path: PathBuf = below.join(mount.sub_path()).components().collect();
            mount.set_sub_path(path.display().to_string());
        }
    }
    true
}

/// Gives a Deployment those anonymous claims of the `running` one that were filled from an earlier pod.
pub(super) fn keep_mounted(wanted: &mut Value, running: &Value, live: &[Stored]) {
    let is_carried = |volume: &Volume| {
        let found = claim(live, volume.persistent_volume_claim().claim_name());
        found.is_some_and(|claim| has_files(claim) && !annotation(claim, CARRIED_FROM).is_empty())
    };
    let template = Template::of(wanted);
    let mut carried = Template::of(running).anonymous();
    carried.retain(|path, volume| {
        is_carried(volume)
            && !template.anonymous().contains_key(path)
            && !template.data().contains_key(path)
    });
    if carried.is_empty() {
        return;
    }
    let spec = Workload::of_mut(wanted).spec_mut();
    spec.set_strategy(json!({"type": "Recreate"}));
    let pod = spec.template_mut().spec_mut();
    for (path, volume) in carried {
        if let Some(container) = pod.containers_mut().first_mut() {
            container.retain_volume_mounts(|mount| mount.mount_path() != path);
            container
                .push_volume_mounts(VolumeMount(json!({"name": volume.name(), "mountPath": path})));
        }
        pod.push_volumes(volume);
    }
}
