//! Tests of pod volumes on a real disk.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use serde_json::{Value, json};

use super::*;
use crate::pod::refs::{Ref, RefKind};

fn pod(volumes: Value) -> DesiredPod {
    let wire = json!({
        "metadata": {"namespace": "shop", "name": "front", "uid": "u", "labels": {"app": "front"}},
        "spec": {"containers": [{"name": "web"}], "volumes": volumes},
    });
    DesiredPod::read(serde_json::from_value(wire).expect("a pod")).expect("complete")
}

fn refs(map: Value) -> Refs {
    let mut refs = Refs::default();
    let name = |kind, name: &str| Ref { kind, name: name.to_owned() };
    refs.insert(
        name(RefKind::ConfigMap, "settings"),
        Some(&json!({ "data": map, "binaryData": {"raw": "AAEC"} })),
    );
    refs.insert(name(RefKind::Secret, "login"), Some(&json!({"data": {"password": "aHVudGVy"}})));
    refs
}

fn prepare(volumes: &Volumes, pod: &DesiredPod, refs: &Refs) -> Result<(), VolumeError> {
    let (place, space) = (&NodeContext::default(), &MountNamespace::own());
    volumes.prepare(pod, &VolumeInputs { refs, node: place, space })
}

/// The files of a volume, as `name=content`.
fn files(dir: &Path) -> String {
    let mut found: Vec<String> = fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").file_name().into_string().expect("text"))
        .filter(|name| !name.starts_with(".."))
        .map(|name| {
            let path = dir.join(&name);
            match fs::read_to_string(&path) {
                Ok(text) => format!("{name}={text}"),
                Err(_) => format!("{name}/({})", files(&path)),
            }
        })
        .collect();
    found.sort();
    found.join(" ")
}

#[test]
fn volumes_hold_what_they_should() {
    let cases = [
        (
            "a ConfigMap",
            json!({"configMap": {"name": "settings"}}),
            "host=db port=5432 raw=\0\u{1}\u{2}",
        ),
        (
            "some of its keys elsewhere",
            json!({"configMap": {"name": "settings", "items": [{"key": "host", "path": "a/b"}]}}),
            "a/(b=db)",
        ),
        ("a Secret", json!({"secret": {"secretName": "login"}}), "password=hunter"),
        (
            "an optional one that is not there",
            json!({"secret": {"secretName": "none", "optional": true}}),
            "",
        ),
        (
            "the downward API",
            json!({"downwardAPI": {"items": [
                {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}},
                {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}}),
            "labels=app=\"front\" name=front",
        ),
        (
            "several projected into one",
            json!({"projected": {"sources": [
                {"configMap": {"name": "settings", "items": [{"key": "host", "path": "host"}]}},
                {"secret": {"name": "login"}}]}}),
            "host=db password=hunter",
        ),
    ];
    for (name, mut volume, expected) in cases {
        let dir = tempfile::tempdir().expect("a directory");
        let volumes = Volumes::new(dir.path());
        volume["name"] = json!("v");
        let pod = pod(json!([volume]));
        let refs = refs(json!({"host": "db", "port": "5432"}));
        prepare(&volumes, &pod, &refs).expect(name);
        assert_eq!(files(&dir.path().join("pods/u/volumes/v")), expected, "{name}");
    }
}

#[test]
fn changes_replace_all_files_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let volumes = Volumes::new(dir.path());
    let pod = pod(json!([{"name": "v", "configMap": {"name": "settings"}}]));
    let root = dir.path().join("pods/u/volumes/v");
    let prepare = |map| prepare(&volumes, &pod, &refs(map)).expect("made");
    prepare(json!({"a": "1", "b": "1"}));
    let before = fs::read_link(root.join("..data")).expect("a link");
    prepare(json!({"a": "1", "b": "1"}));
    assert_eq!(fs::read_link(root.join("..data")).expect("a link"), before, "nothing has changed");
    prepare(json!({"a": "2", "c": "2"}));
    assert_eq!(files(&root), "a=2 c=2 raw=\0\u{1}\u{2}");
    assert!(!root.join(before).exists(), "the old version is gone");
    // Empty a file, as a power cut can. Do it twice, so that the version that repaired the first damage is tested too.
    for _ in 0..2 {
        fs::write(root.join("a"), "").expect("emptied");
        prepare(json!({"a": "2", "c": "2"}));
        assert_eq!(files(&root), "a=2 c=2 raw=\0\u{1}\u{2}");
    }
}

#[test]
fn one_value_under_many_names_does_not_fill_the_agent() {
    let dir = tempfile::tempdir().expect("a directory");
    let items = (0..33).map(|path| json!({"key": "big", "path": path.to_string()}));
    let source = json!({"name": "settings", "items": items.collect::<Value>()});
    let pod = pod(json!([{"name": "v", "configMap": source}]));
    let refs = refs(json!({"big": "x".repeat(1 << 20)}));
    let refused = prepare(&Volumes::new(dir.path()), &pod, &refs).expect_err("too large");
    let said = skiff_util::Chain(&refused).to_string();
    assert_eq!(said, "cannot populate volume \"v\": the volume's files exceed 32 MiB in total");
}

#[test]
fn volume_errors_give_the_reason() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("file");
    fs::write(&file, "").expect("written");
    let cases = [
        (
            "a missing object",
            json!({"configMap": {"name": "none"}}),
            "cannot populate volume \"v\": configmap \"none\" not found",
        ),
        (
            "a missing key",
            json!({"configMap": {"name": "settings", "items": [{"key": "x", "path": "x"}]}}),
            "cannot populate volume \"v\": configmap \"settings\" references non-existent config key: x",
        ),
        (
            "a path that leads out",
            json!({"configMap": {"name": "settings", "items": [{"key": "host", "path": "../x"}]}}),
            "cannot populate volume \"v\": path \"../x\" must be relative and must not contain '..'",
        ),
        (
            "a kind that is not supported",
            json!({"csi": {"driver": "d"}}),
            "volume \"v\": this node does not support its volume type",
        ),
        (
            "a file that should be a directory",
            json!({"hostPath": {"path": file, "type": "Directory"}}),
            &format!(
                "volume \"v\": hostPath type check failed: {} is not a Directory",
                file.display()
            ),
        ),
        (
            "a token, which does not exist yet",
            json!({"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}),
            "cannot populate volume \"v\": no token is available for the pod's ServiceAccount",
        ),
    ];
    for (name, mut volume, expected) in cases {
        volume["name"] = json!("v");
        let refs = refs(json!({"host": "db"}));
        let volumes = Volumes::new(dir.path());
        let error = prepare(&volumes, &pod(json!([volume])), &refs).expect_err(name);
        assert_eq!(skiff_util::Chain(&error).to_string(), expected, "{name}");
    }
}

fn start(volumes: &Volumes, pod: &DesiredPod, container: Value) -> Result<Mounts, VolumeError> {
    let container = serde_json::from_value(container).expect("a container");
    volumes.mounts(&ContainerStart {
        pod,
        container: &container,
        attempt: 0,
        env: &[("UP".into(), "../x".into())],
        files: &[],
        space: &MountNamespace::own(),
    })
}

/// A mount inside a ConfigMap volume is lost if its mount point is removed, even briefly.
#[test]
fn mount_points_stay_while_files_change() {
    let dir = tempfile::tempdir().expect("a directory");
    let volumes = Volumes::new(dir.path());
    let items = json!([{"key": "a", "path": "a"}, {"key": "b", "path": "sub/b"}]);
    let pod = pod(json!([
        {"name": "v", "configMap": {"name": "settings", "items": items}},
        {"name": "inner", "emptyDir": {}},
    ]));
    let prepare = |map| prepare(&volumes, &pod, &refs(map)).expect("made");
    let container = json!({"name": "web", "volumeMounts": [
        {"name": "v", "mountPath": "/etc/v"},
        {"name": "inner", "mountPath": "/etc/v/rules"},
        {"name": "inner", "mountPath": "/etc/v/sub/deep"},
    ]});
    let root = dir.path().join("pods/u/volumes/v");
    let places = || {
        let inode = |path: &str| fs::metadata(root.join(path)).expect("there").ino();
        [inode("rules"), inode("sub/deep")]
    };
    prepare(json!({"a": "1", "b": "1"}));
    assert_eq!(files(&root), "a=1 sub/(b=1)");
    start(&volumes, &pod, container.clone()).expect("mounts");
    assert_eq!(files(&root), "a=1 rules/() sub/(b=1 deep/())");
    let before = places();
    prepare(json!({"a": "2", "b": "2"}));
    assert_eq!(files(&root), "a=2 rules/() sub/(b=2 deep/())");
    start(&volumes, &pod, container).expect("mounts again");
    assert_eq!(places(), before);
}

#[test]
fn mounts_that_lead_nowhere_say_why() {
    let dir = tempfile::tempdir().expect("a directory");
    let pod = pod(json!([{"name": "v", "emptyDir": {}}]));
    let cases = [
        (json!({"name": "w"}), "volume \"w\" is not defined"),
        (json!({"name": "v", "subPathExpr": "$(POD)/$(HOST)"}), "missing value for HOST, POD"),
        (
            json!({"name": "v", "subPathExpr": "$(UP)"}),
            "unable to provision SubPath `../x`: must not contain '..'",
        ),
        (
            json!({"name": "v", "subPathExpr": "/$(UP)"}),
            "error SubPath `/../x` must not be an absolute path",
        ),
        (
            json!({"name": "v", "subPath": "a", "mountPropagation": "HostToContainer"}),
            "volume \"v\": mountPropagation with a subPath is not supported by this node",
        ),
    ];
    for (mut mount, expected) in cases {
        mount["mountPath"] = json!("/v");
        let container = json!({"name": "web", "volumeMounts": [mount]});
        let error = start(&Volumes::new(dir.path()), &pod, container).expect_err(expected);
        assert_eq!(skiff_util::Chain(&error).to_string(), expected);
    }
}

#[test]
fn mounts_lead_to_their_volumes() {
    let dir = tempfile::tempdir().expect("a directory");
    let volumes = Volumes::new(dir.path());
    let pod = pod(json!([
        {"name": "scratch", "emptyDir": {}},
        {"name": "settings", "configMap": {"name": "settings"}},
    ]));
    prepare(&volumes, &pod, &refs(json!({"host": "db"}))).expect("made");
    let container = json!({"name": "web", "volumeMounts": [
        {"name": "scratch", "mountPath": "/tmp"},
        {"name": "scratch", "mountPath": "/view", "readOnly": true},
        {"name": "settings", "mountPath": "etc//settings/"},
    ]});
    let Mounts { list: mounts, stage } = start(&volumes, &pod, container).expect("mounts");
    let space = MountNamespace::own();
    assert!(stage.is_none(), "whole volumes are found where they are");
    let shown: Vec<String> = mounts
        .iter()
        .map(|mount| format!("{}{}", mount.target, if mount.read_only { " ro" } else { "" }))
        .collect();
    assert_eq!(shown, ["/tmp", "/view ro", "/etc/settings ro", "/dev/termination-log"]);
    assert!(mounts.iter().all(|mount| mount.source.exists()));
    volumes.remove("u", &space).expect("removed");
    assert_eq!(volumes.stored(), Vec::<String>::new());
    volumes.remove("u", &space).expect("removing again does no harm");
}
