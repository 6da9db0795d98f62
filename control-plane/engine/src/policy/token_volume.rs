//! The volume with a pod's ServiceAccount token. It is added only when a pod is created, so that no running pod changes.
//! For pods that were stored without it, their node adds it.

use serde_json::{Value, json};
use skiff_api::identity::{TOKEN_PATH, TOKEN_VOLUME, blocks_token_mount, token_volume};
use skiff_api::json::{at, text};
use skiff_objects::{Container, Pod, PodSpec};

use crate::object::edit::map;

/// Adds the volume, and mounts it in each container that has nothing else there, unless the pod opts out.
pub(super) fn add(pod: &mut Value) {
    let Some(spec) = pod.get_mut("spec") else {
        return;
    };
    let existing = find(spec, "volumes").map(|(_, volume)| volume.get("projected").is_some());
    if existing == Some(false)
        || PodSpec::of(spec).automount_service_account_token_opt() == Some(false)
    {
        return;
    }
    let mut is_mounted = false;
    for (_, container) in containers(spec) {
        let mut mounts = Container::of(container).volume_mounts().iter();
        if !mounts.any(|mount| blocks_token_mount(mount.mount_path())) {
            let mount = json!({"name": TOKEN_VOLUME, "mountPath": TOKEN_PATH, "readOnly": true});
            insert(container, "volumeMounts", usize::MAX, mount);
            is_mounted = true;
        }
    }
    if is_mounted && existing.is_none() {
        insert(spec, "volumes", usize::MAX, token_volume(TOKEN_VOLUME));
    }
}

/// Restores the volume and its mounts if an update omits them, so that a pod can be replaced by its manifest.
pub(crate) fn keep(old: &Pod, new: &mut Value) {
    let old = old.spec();
    let Some(spec) = new.get_mut("spec") else {
        return;
    };
    restore(old, spec, "volumes");
    for (pointer, container) in containers(spec) {
        restore(at(old, &pointer), container, "volumeMounts");
    }
}

/// Removes the volume and its mounts, which leaves what the pod's author has written.
pub fn remove(pod: &mut Value) {
    let Some(spec) = pod.get_mut("spec") else {
        return;
    };
    take_out(spec, "volumes");
    for (_, container) in containers(spec) {
        take_out(container, "volumeMounts");
    }
}

/// A spec's init and main containers, each with its JSON pointer.
fn containers(spec: &mut Value) -> impl Iterator<Item = (String, &mut Value)> {
    let fields = spec.as_object_mut().into_iter().flatten();
    let lists =
        fields.filter(|(name, _)| ["initContainers", "containers"].contains(&name.as_str()));
    lists.flat_map(|(name, list)| {
        list.as_array_mut()
            .into_iter()
            .flatten()
            .enumerate()
            .map(move |(index, container)| (format!("/{name}/{index}"), container))
    })
}

/// The item of a list that has the volume's name, and its index.
fn find<'a>(parent: &'a Value, list: &str) -> Option<(usize, &'a Value)> {
    parent
        .get(list)?
        .as_array()?
        .iter()
        .enumerate()
        .find(|(_, item)| text(item, "/name") == TOKEN_VOLUME)
}

fn restore(old: &Value, new: &mut Value, list: &str) {
    if let (Some((index, item)), None) = (find(old, list), find(new, list)) {
        insert(new, list, index, item.clone());
    }
}

/// Inserts an item at `index`, or at the end of a shorter list.
fn insert(parent: &mut Value, list: &str, index: usize, item: Value) {
    let list = map(parent).entry(list).or_insert(Value::Null);
    match list.as_array_mut() {
        Some(items) => items.insert(index.min(items.len()), item),
        None => *list = Value::Array(vec![item]),
    }
}

fn take_out(parent: &mut Value, list: &str) {
    if let Some(Value::Array(items)) = parent.get_mut(list) {
        items.retain(|item| text(item, "/name") != TOKEN_VOLUME);
        if items.is_empty() {
            map(parent).remove(list);
        }
    }
}
