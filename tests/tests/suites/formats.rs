//! Tests that what released versions have stored opens without data loss: data directories, journals, backups and
//! volumes. `tests/formats/make.sh` generated the files with those versions.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, UP_MAX, free_address, items, text};
use skiff_tests::given::{self, BUSYBOX};
use skiff_tests::skiff::{binary, root, run};
use tempfile::TempDir;

/// The formats whose files include a journal, a repository and a replicated volume.
const WITH_JOURNALS: [u16; 2] = [11, 12];

#[test]
fn format_2_opens_whole() {
    opens_whole(2);
}

#[test]
fn format_8_opens_whole() {
    opens_whole(8);
}

#[test]
fn format_11_opens_whole() {
    opens_whole(11);
}

#[test]
fn format_12_opens_whole() {
    opens_whole(12);
}

#[test]
fn journals_are_listed_and_undone() {
    WITH_JOURNALS.into_iter().for_each(lists_and_undoes);
}

fn lists_and_undoes(format: u16) {
    let folder = unpack(format);
    let cluster = Cluster::server_on_stored(&folder.path().join("restored"));
    let listed = cluster.skiff("history -o json").ok();
    let listed: Value = serde_json::from_str(&listed).expect("JSON");
    let expected = read_json(&folder, "history.json");
    assert_eq!(listed, expected);
    // The last command deleted this ConfigMap, so only the journal has its content.
    let last = &expected["items"][0]["id"];
    cluster.skiff(&format!("undo {last} --yes")).ok();
    let path = "/api/v1/namespaces/old/configmaps/deleted";
    let before = read_json(&folder, "backup.json");
    let before = items(&before).find(|object| object["metadata"]["name"] == "deleted");
    assert_eq!(cluster.api().get(path)["data"], before.expect("the ConfigMap")["data"]);
}

fn read_json(folder: &TempDir, name: &str) -> Value {
    let bytes = fs::read(folder.path().join(name)).expect("a file of the release");
    serde_json::from_slice(&bytes).expect("JSON")
}

fn unpack(format: u16) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let archive = root().join(format!("tests/formats/format-{format}.tar.gz"));
    let mut tar = Command::new("tar");
    run(tar.arg("-xf").arg(archive).arg("-C").arg(folder.path())).ok();
    folder
}

fn opens_whole(format: u16) {
    let folder = unpack(format);
    let mut restore = Command::new(binary());
    restore.args(["cluster", "restore", "backup", "--data-dir", "from-backup"]);
    run(restore.current_dir(folder.path())).ok();
    for (data, expected) in
        [("plain", "backup.json"), ("restored", "restored.json"), ("from-backup", "backup.json")]
    {
        println!("format {format}: {data}");
        let expected = read_json(&folder, expected);
        let mut cluster = Cluster::server_on_stored(&folder.path().join(data));
        assert_has_all(&cluster, &expected);
        let deleted = cluster.skiff("get configmap deleted --namespace old");
        assert_eq!(deleted.code == 0, data != "restored", "{deleted:?}");

        skiff_tests::wait::until("kube-dns is added", UP_MAX, || {
            cluster.skiff("get service kube-dns --namespace kube-system").result()
        });

        // Check that the newest kinds can be written, and that the data still opens after this version has written to
        // it.
        let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass",
            "metadata": {"name": "new"}, "handler": "runc"});
        let classes = "/apis/node.k8s.io/v1/runtimeclasses";
        skiff_tests::wait::until("the newest format is on", UP_MAX, || {
            let file = cluster.file("class.json", &class.to_string());
            cluster.skiff(&format!("apply -f {file}")).result()
        });
        assert!(cluster.server.terminate(UP_MAX).success());
        cluster.restart_server();
        assert_has_all(&cluster, &expected);
        assert_eq!(cluster.api().get(&format!("{classes}/new"))["kind"], "RuntimeClass");
    }
}

/// Asserts that every expected object exists with all its fields, except those that controllers update.
fn assert_has_all(cluster: &Cluster, expected: &Value) {
    assert!(items(expected).count() > 15, "{expected}");
    let api = cluster.api();
    let mut discovered = BTreeMap::new();
    // Join tokens expire, and a restore revokes them.
    for old in items(expected).filter(|old| old["type"] != "bootstrap.kubernetes.io/token") {
        let (version, meta) = (text(&old["apiVersion"]), &old["metadata"]);
        let prefix = if version == "v1" { "api" } else { "apis" };
        let mut path = format!("/{prefix}/{version}");
        let resources = discovered.entry(version).or_insert_with(|| api.get(&path));
        let mut resources = resources["resources"].as_array().expect("a list").iter();
        let is_its = |resource: &&Value| {
            resource["kind"] == old["kind"] && !text(&resource["name"]).contains('/')
        };
        let resource = text(&resources.find(is_its).expect("its resource")["name"]);
        if let Some(namespace) = meta["namespace"].as_str() {
            path += &format!("/namespaces/{namespace}");
        }
        path += &format!("/{resource}/{}", text(&meta["name"]));
        let mut old = old.clone();
        old.as_object_mut().expect("an object").remove("status");
        let meta = old["metadata"].as_object_mut().expect("metadata");
        meta.remove("resourceVersion");
        // Skip the objects that contain the server's address, which is different in this test.
        let name = text(&meta["name"]);
        if name == "skiff-servers" || name == "kubernetes" && old["kind"] != "Service" {
            continue;
        }
        let mut new = api.get(&path);
        remove_built_in_taints(&mut old);
        remove_built_in_taints(&mut new);
        // An aggregated role joins the rules of other roles, so its old rules move when one of those gains a rule.
        if old["aggregationRule"].is_object() {
            let rules = old.as_object_mut().expect("an object").remove("rules");
            let kept = new["rules"].as_array().expect("rules");
            for rule in rules.iter().filter_map(Value::as_array).flatten() {
                assert!(kept.contains(rule), "{path} lacks {rule}");
            }
        }
        assert_contains(&new, &old, &path);
    }
}

/// A controller sets these taints from a node's conditions.
fn remove_built_in_taints(object: &mut Value) {
    if let Some(Value::Array(taints)) = object.pointer_mut("/spec/taints") {
        taints.retain(|taint| !text(&taint["key"]).starts_with("node.kubernetes.io/"));
    }
}

/// Asserts that `new` contains every field of `old` unchanged. A newer version may add fields.
fn assert_contains(new: &Value, old: &Value, path: &str) {
    if let Some(fields) = old.as_object() {
        assert!(new.is_object(), "{path}: {new}");
        for (key, value) in fields {
            assert_contains(&new[key], value, &format!("{path}.{key}"));
        }
    } else if let Some(list) = old.as_array() {
        for (index, value) in list.iter().enumerate() {
            assert_contains(&new[index], value, &format!("{path}[{index}]"));
        }
    } else {
        assert_eq!(new, old, "{path}");
    }
}

#[test]
fn volume_archives_are_restored_whole() {
    let cluster = Cluster::with_agents(1);
    for format in [8, 11, 12] {
        let folder = unpack(format);
        let claim = format!("data-{format}");
        cluster.apply(&[given::claim(&claim, "local", "1Mi")]);
        let archive = folder.path().join("volume.tar");
        let from = format!("--from {} --node {}-1", archive.display(), cluster.prefix);
        cluster.skiff(&format!("volume restore {claim} {from}")).ok();
        assert_is_whole(&cluster, &claim);
    }
}

#[test]
fn repositories_are_verified_and_restored_whole() {
    WITH_JOURNALS.into_iter().for_each(verifies_and_restores);
}

fn verifies_and_restores(format: u16) {
    let folder = unpack(format);
    let cluster = Cluster::with_agents(1);
    let node = format!("{}-1", cluster.prefix);
    let repositories = cluster.temp_dir().join(&node).join("repositories");
    fs::create_dir_all(&repositories).expect("a directory");
    fs::rename(folder.path().join("repository"), repositories.join("old")).expect("a rename");
    let password = cluster.file("password", "throwaway");
    let from = format!("--from node/{node}/old --password-file {password}");
    cluster.skiff(&format!("backup verify {from}")).ok();
    cluster.skiff(&format!("backup restore pvc/data {from}")).ok();
    assert_is_whole(&cluster, "data");
}

#[test]
fn both_copies_of_replicated_volumes_open_whole() {
    WITH_JOURNALS.into_iter().for_each(opens_both_copies);
}

/// The objects are created again in a new cluster, because the old nodes' certificates expire.
fn opens_both_copies(format: u16) {
    const NODES: [&str; 2] = ["node-1", "node-2"];
    let folder = unpack(format);
    let mut cluster = Cluster::server();
    let mut objects: Vec<_> = items(&read_json(&folder, "mirrored.json")).cloned().collect();
    for object in &mut objects {
        let meta = &object["metadata"];
        object["metadata"] = json!({"name": meta["name"], "annotations": meta["annotations"]});
        if let Some(claim) = object.pointer_mut("/spec/claimRef") {
            *claim = json!({"namespace": "default", "name": "mirrored"});
        }
    }
    objects.reverse();
    cluster.apply(&objects);
    for node in NODES {
        fs::rename(folder.path().join(node), cluster.temp_dir().join(node)).expect("a rename");
        let address = free_address();
        let (_, port) = address.rsplit_once(':').expect("a port");
        cluster.add_agent_with(node, &["--replication-port", port]);
    }
    cluster.wait_for_nodes(NODES.len());
    for cordoned in NODES {
        cluster.skiff(&format!("cordon {cordoned}")).ok();
        assert_is_whole(&cluster, "mirrored");
        cluster.skiff("delete pod mirrored").ok();
        cluster.skiff(&format!("uncordon {cordoned}")).ok();
    }
}

/// Asserts that a pod sees in a claim what `writer.yaml` wrote. The pod has the claim's name.
fn assert_is_whole(cluster: &Cluster, claim: &str) {
    cluster.docker.busybox_image(BUSYBOX);
    let mut pod = given::pod(claim, given::FOREVER);
    pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/data"}]);
    cluster.api().create("/api/v1/namespaces/default/pods", &pod);
    let pod = cluster.wait_for_pods("default", &format!("app={claim}"), 1).remove(0);
    let container = cluster.containers_of(&pod).remove(0);
    let source = r#"{{range .Mounts}}{{if eq .Destination "/data"}}{{.Source}}{{end}}{{end}}"#;
    let data = cluster.docker.inspect(&container, source);
    let data = Path::new(&data);

    let read = |name: &str| fs::read_to_string(data.join(name)).expect("a file");
    let numbers: Vec<String> = (1..=20_000).map(|number| format!("{number}\n")).collect();
    assert_eq!(read("numbers"), numbers.concat());
    let meta = fs::metadata(data.join("numbers")).expect("a file");
    assert_eq!((meta.uid(), meta.gid(), meta.mode() & 0o777), (70, 71, 0o640));
    assert_eq!(read("a b/ü.txt"), "hello\n");
    assert_eq!(fs::read_link(data.join("link")).expect("a link"), Path::new("a b/ü.txt"));
    assert!(data.join("empty").is_dir());
}
