//! Lets a release from before anonymous volumes were claims find the data that has since moved into those. Pure.

use serde_json::{Value, json};
use skiff_api::json::{annotation, map_at};
use skiff_api::k8s_openapi::api::core::v1::{Volume, VolumeMount};
use skiff_engine::policy::anonymous::{CARRIED_FROM, has_files};

use super::Stored;
use super::view::{Template, claim};

/// Gives a Deployment those anonymous claims of the `running` one that were filled from an earlier pod.
pub(super) fn keep_mounted(wanted: &mut Value, running: &Value, live: &[Stored]) {
    let is_carried = |volume: &Volume| {
        let source = volume.persistent_volume_claim.as_ref();
        let found = source.and_then(|source| claim(live, &source.claim_name));
        found.is_some_and(|one| has_files(one) && !annotation(one, CARRIED_FROM).is_empty())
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
    let own = template
        .container()
        .and_then(|one| one.volume_mounts.clone());
    let mut mounts = own.unwrap_or_default();
    mounts.retain(|mount| !carried.contains_key(&mount.mount_path));
    mounts.extend(carried.iter().map(|(path, volume)| VolumeMount {
        name: volume.name.clone(),
        mount_path: path.clone(),
        ..VolumeMount::default()
    }));
    let mut volumes = template.spec.volumes.unwrap_or_default();
    volumes.extend(carried.into_values());
    set(wanted, "/spec/template/spec", "volumes", json!(volumes));
    set(
        wanted,
        "/spec/template/spec/containers/0",
        "volumeMounts",
        json!(mounts),
    );
    if let Some(spec) = map_at(wanted, "spec") {
        spec.insert("strategy".into(), json!({"type": "Recreate"}));
    }
}

fn set(object: &mut Value, pointer: &str, name: &str, value: Value) {
    if let Some(Value::Object(fields)) = object.pointer_mut(pointer) {
        fields.insert(name.to_owned(), value);
    }
}
