//! Merges Compose files: later values override earlier ones, and lists are joined by the meaning of their items.
//! Services are normalized first, because many fields can be written as either a list or a mapping.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::one_or_many;
use crate::compose::files::normalize_path;
use crate::json;

/// Service fields that are normalized from a list of `NAME=VALUE` to a mapping. A name without a value overrides too.
const MAPPINGS: [&str; 6] =
    ["args", "additional_contexts", "environment", "labels", "annotations", "sysctls"];

/// Service fields that are normalized from a single string to a list.
const LISTS: [&str; 7] =
    ["dns", "dns_opt", "dns_search", "env_file", "label_file", "profiles", "tmpfs"];

/// Normalizes the fields of a service that can be written in several forms.
pub(super) fn normalize(service: &mut Value) {
    service.get_mut("build").into_iter().for_each(normalize);
    for (field, value) in service.as_object_mut().into_iter().flatten() {
        let field = field.as_str();
        let texts = || one_or_many(Some(&*value)).iter().map(text);
        *value = match (field, &*value) {
            (_, Value::Array(items))
                if MAPPINGS.contains(&field) && items.iter().all(Value::is_string) =>
            {
                let entry = |text: String| match text.split_once('=') {
                    Some((key, value)) => (key.to_owned(), value.into()),
                    None => (text, Value::Null),
                };
                texts().map(entry).collect()
            }
            ("networks", Value::Array(_)) => texts().map(|name| (name, Value::Null)).collect(),
            ("depends_on", Value::Array(_)) => texts()
                .map(|name| (name, json!({"condition": "service_started", "required": true})))
                .collect(),
            ("extra_hosts", Value::Object(hosts)) => {
                let lines = hosts.iter().flat_map(|(name, ips)| {
                    one_or_many(Some(ips)).iter().map(move |ip| format!("{name}={}", text(ip)))
                });
                lines.collect()
            }
            ("build", Value::String(context)) => json!({"context": context}),
            (_, Value::String(text)) if LISTS.contains(&field) => json!([text]),
            _ => continue,
        };
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Merges the overriding value `above` into `below`. Both are at the key path `path`.
pub(super) fn merge(path: &[&str], below: &mut Value, above: Value) {
    let is_replaced = match path {
        ["services", _, "command" | "entrypoint"] | ["services", _, "healthcheck", "test"] => true,
        ["services", _, field, _] => MAPPINGS.contains(field),
        _ => false,
    };
    match (below, above) {
        (below, above) if is_replaced => *below = above,
        (_, Value::Null) => {}
        (Value::Object(below), Value::Object(above)) => {
            for (key, value) in above {
                let old = below.entry(&key).or_insert(Value::Null);
                merge(&[path, &[&key]].concat(), old, value);
            }
        }
        (Value::Array(below), Value::Array(above)) => below.extend(above),
        (below, above) => *below = above,
    }
}

/// Removes from `value`, which is at the key path `at`, whatever the paths in `resets` name.
pub(super) fn reset(value: &mut Value, at: &[&str], resets: &[Vec<String>]) {
    for path in resets {
        if let Some((start, [parents @ .., last])) = path.split_at_checked(at.len())
            && start == at
            && let Some(Value::Object(parent)) =
                parents.iter().try_fold(&mut *value, |value, key| value.get_mut(key))
        {
            parent.remove(last);
        }
    }
}

/// Where items of a service's list mean the same, puts the last one in the place of the first.
pub(super) fn deduplicate(service: &mut Value) {
    for (field, value) in service.as_object_mut().into_iter().flatten() {
        let (Value::Array(items), false) = (value, field == "command" || field == "entrypoint")
        else {
            continue;
        };
        let mut places = std::collections::BTreeMap::new();
        for item in std::mem::take(items) {
            let place = *places.entry(identity(field, &item)).or_insert(items.len());
            match items.get_mut(place) {
                Some(earlier) => *earlier = item,
                None => items.push(item),
            }
        }
    }
}

/// What distinguishes the items of the list `field`.
fn identity(field: &str, item: &Value) -> String {
    let long = ["target", "source", "path"].into_iter().find_map(|key| item.get(key));
    let own = text(long.unwrap_or(item));
    let (directory, path) = match field {
        "volumes" if item.is_string() => ("/", own.split(':').take(2).last().unwrap_or_default()),
        "tmpfs" => ("/", own.split(':').next().unwrap_or_default()),
        "volumes" | "configs" => ("/", own.as_str()),
        "secrets" => ("/run/secrets", own.as_str()),
        "env_file" => return own,
        _ => return text(item),
    };
    normalize_path(&Path::new(directory).join(path))
}

/// The values of the top-level mapping `section`.
pub(super) fn section<'a>(
    file: &'a mut Value,
    section: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    let map = file.get_mut(section).and_then(Value::as_object_mut);
    map.into_iter().flat_map(Map::values_mut)
}

/// Rewrites the paths of a file that are relative to `dir` so that they are relative to the project directory.
pub(super) fn relocate(file: &mut Value, dir: &Path) {
    if dir.as_os_str().is_empty() {
        return;
    }
    section(file, "services").for_each(|service| relocate_service(service, dir));
    for (name, pointer) in
        [("configs", "/file"), ("secrets", "/file"), ("volumes", "/driver_opts/device")]
    {
        for definition in section(file, name) {
            if name != "volumes" || json::text(definition, "/driver_opts/o") == "bind" {
                prefix_path(definition.pointer_mut(pointer), dir);
            }
        }
    }
}

/// A build context with a colon is a URL, an image or a service.
fn relocate_context(context: &mut Value, dir: &Path) {
    prefix_path(Some(context).filter(|context| !json::text(context, "").contains(':')), dir);
}

fn relocate_service(service: &mut Value, dir: &Path) {
    if let Some(build) = service.get_mut("build").and_then(Value::as_object_mut) {
        let context = build.entry("context").or_insert_with(|| ".".into());
        relocate_context(context, dir);
        let others = build.get_mut("additional_contexts").and_then(Value::as_object_mut);
        others.into_iter().flatten().for_each(|(_, context)| relocate_context(context, dir));
    }
    for (field, key) in [("env_file", "path"), ("label_file", "path"), ("volumes", "source")] {
        let items = service.get_mut(field).and_then(Value::as_array_mut);
        for item in items.into_iter().flatten() {
            let is_bind =
                json::text(item, "/type") == "bind" || json::text(item, "").starts_with('.');
            if field != "volumes" || is_bind {
                prefix_path(if item.is_object() { item.get_mut(key) } else { Some(item) }, dir);
            }
        }
    }
}

fn prefix_path(path: Option<&mut Value>, dir: &Path) {
    if let Some(Value::String(text)) = path
        && !text.starts_with(['/', '~'])
        && !text.contains("://")
    {
        *text = Path::new(".").join(dir).join(&text).display().to_string();
    }
}
