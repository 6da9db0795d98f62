//! Warnings for duplicate entries in a pod's lists. Duplicates are accepted, but a client that merges lists by key, such
//! as `kubectl apply`, may later drop both entries. Of two files with one path, a volume holds only one.

use std::collections::{BTreeMap, BTreeSet};

use crate::kinds::warnings::Warnings;
use crate::object::field::At;

/// The container lists, in the order in which Kubernetes checks them.
const CONTAINERS: [&str; 2] = ["initContainers", "containers"];

/// Warns about duplicates in a pod's spec.
pub(super) fn find(spec: &At<'_, '_>, found: &mut Warnings) {
    for list in CONTAINERS {
        for container in spec.field(list).each() {
            variables(&container, found);
        }
    }
    ports(spec, found);
    for (list, key) in [("imagePullSecrets", "name"), ("hostAliases", "ip")] {
        let mut seen = BTreeSet::new();
        for item in spec.field(list).each() {
            let field = item.field(key);
            if !seen.insert(field.text()) {
                found.add(&field, &format!("duplicate {key} {:?}", field.text()));
            }
        }
    }
    for volume in spec.field("volumes").each() {
        files(&volume, found);
    }
}

/// Warns about files of a volume that have the same path, or of which one would be the other's directory.
fn files(volume: &At<'_, '_>, found: &mut Warnings) {
    let mut paths = Vec::new();
    for source in volume.field("projected").field("sources").each().chain([*volume]) {
        for kind in ["configMap", "secret", "downwardAPI"] {
            let source = source.field(kind);
            paths.extend(source.field("items").each().map(|item| item.field("path").text()));
        }
        paths.push(source.field("serviceAccountToken").field("path").text());
    }
    paths.iter_mut().for_each(|path| *path = path.trim_end_matches('/'));
    paths.retain(|path| !path.is_empty());
    // In this order, the files below a path follow it directly.
    paths.sort_by(|a, b| a.split('/').cmp(b.split('/')));
    for (outer, inner) in paths.iter().zip(paths.iter().skip(1)) {
        let rest = inner.strip_prefix(outer);
        if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
            found.add(volume, &format!("overlapping paths: {inner:?} with {outer:?}"));
        }
    }
}

/// Warns about variables that shadow an earlier one of the same name, unless they extend it via `$(NAME)`.
fn variables(container: &At<'_, '_>, found: &mut Warnings) {
    let mut seen = BTreeSet::new();
    for variable in container.field("env").each() {
        let name = variable.field("name").text();
        if seen.insert(name) {
            continue;
        }
        let (earlier, value) = (format!("$({name})"), variable.field("value").text());
        let is_made_from_it = value != earlier && value.contains(&earlier);
        if !is_made_from_it || variable.field("valueFrom").exists() {
            let what = format!(
                "hides previous definition of {name:?}, which may be dropped when using apply"
            );
            found.add(&variable, &what);
        }
    }
}

/// Warns about duplicate container ports. Each is compared only with the first port of the same number and protocol.
fn ports(spec: &At<'_, '_>, found: &mut Warnings) {
    let mut first = BTreeMap::new();
    for list in CONTAINERS {
        for container in spec.field(list).each() {
            for port in container.field("ports").each() {
                let protocol = match port.field("protocol").text() {
                    "" => "TCP",
                    protocol => protocol,
                };
                let outer = port.field("hostPort").int().unwrap_or(0);
                let binding = (port.field("hostIP").text(), outer);
                let key = (port.field("containerPort").int(), protocol);
                let Some((other, other_binding)) = first.get(&key) else {
                    first.insert(key, (port.to_string(), binding));
                    continue;
                };
                if let Some(how) = overlap(binding, *other_binding) {
                    found.add(&port, &format!("{how} port definition with {other}"));
                }
            }
        }
    }
}

/// Describes how two `(hostIP, hostPort)` bindings of one container port conflict; `None` if they do not.
fn overlap(a: (&str, i64), b: (&str, i64)) -> Option<&'static str> {
    let has_one_address = a.0.is_empty() != b.0.is_empty();
    match (a, b) {
        _ if a == b => Some("duplicate"),
        ((_, 0), _) | (_, (_, 0)) => Some("overlapping"),
        _ if a.1 == b.1 && has_one_address => Some("dangerously ambiguous"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::Kind;

    use crate::kinds::warnings;

    #[test]
    fn duplicate_entries_are_reported() {
        let env = |second| json!([{"name": "A", "value": "1"}, {"name": "B"}, second]);
        let hides = "spec.containers[0].env[2]: hides previous definition of \"A\", which may be \
            dropped when using apply";
        let port = "port definition with spec.containers[0].ports[0]";
        let second = "spec.containers[0].ports[1]";
        let cases = [
            ("env", env(json!({"name": "A", "value": "2"})), hides.to_owned()),
            ("env", env(json!({"name": "A", "value": "$(A)"})), hides.to_owned()),
            ("env", env(json!({"name": "A", "value": "$(A)2"})), String::new()),
            (
                "ports",
                json!([{"containerPort": 80}, {"containerPort": 80, "protocol": "TCP"}]),
                format!("{second}: duplicate {port}"),
            ),
            (
                "ports",
                json!([{"containerPort": 80}, {"containerPort": 80, "hostPort": 80}]),
                format!("{second}: overlapping {port}"),
            ),
            (
                "ports",
                json!([{"containerPort": 80, "hostPort": 1, "hostIP": "10.0.0.1"},
                    {"containerPort": 80, "hostPort": 1}]),
                format!("{second}: dangerously ambiguous {port}"),
            ),
            (
                "ports",
                json!([{"containerPort": 80, "hostPort": 1}, {"containerPort": 80, "hostPort": 2},
                    {"containerPort": 80, "protocol": "UDP"}]),
                String::new(),
            ),
        ];
        for (field, value, expected) in cases {
            let pod = json!({"spec": {"containers": [{"name": "c", field: value}]}});
            assert_eq!(warnings(Kind::Pod, &pod).join("\n"), expected, "{pod}");
        }
    }

    #[test]
    fn overlapping_files_and_repeated_keys_are_reported() {
        let items = |paths: &[&str]| json!({"items": paths.iter().map(|path| json!({"path": path})).collect::<Vec<_>>()});
        let projected =
            json!({"sources": [{"serviceAccountToken": {"path": "a"}}, {"secret": items(&["a"])}]});
        let same = r#"spec.volumes[0]: overlapping paths: "a" with "a""#;
        let cases = [
            ("volumes", json!([{"configMap": items(&["a", "b", "a"])}]), same),
            ("volumes", json!([{"projected": projected}]), same),
            (
                "volumes",
                json!([{"secret": items(&["a/b", "a.b", "a"])}]),
                r#"spec.volumes[0]: overlapping paths: "a/b" with "a""#,
            ),
            ("volumes", json!([{"downwardAPI": items(&["a", "ab", "b/a"])}]), ""),
            (
                "imagePullSecrets",
                json!([{"name": "a"}, {"name": "a"}]),
                r#"spec.imagePullSecrets[1].name: duplicate name "a""#,
            ),
        ];
        for (field, value, expected) in cases {
            let pod = json!({"spec": {field: value}});
            assert_eq!(warnings(Kind::Pod, &pod).join("\n"), expected, "{pod}");
        }
    }
}
