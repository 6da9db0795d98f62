//! Lets a release from before anonymous volumes were claims find the data that has since moved into those. Pure.

use serde_json::{Value, json};
use skiff_api::json::annotation;
use skiff_engine::policy::anonymous::{CARRIED_FROM, has_files};
use skiff_objects::{Volume, VolumeMount, Workload};

use super::Stored;
use super::view::{Template, claim};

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
