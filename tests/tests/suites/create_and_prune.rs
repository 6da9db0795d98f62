//! Tests `skiff create` without manifests, against kubectl, and `skiff apply --prune`.

use serde_json::{Value, json};
use skiff_tests::cluster::Cluster;
use skiff_tests::{clients, given};

#[test]
fn created_objects_equal_those_of_kubectl() {
    let cluster = Cluster::server();
    let variables = cluster.file("vars", "\u{feff}# note\r\n A=\"1\"\r\nB=a=b\r\n");
    for line in [
        format!("configmap a --from-env-file {variables}"),
        format!(
            "configmap a --from-file {variables} --from-file bin=/bin/true --from-literal a=b=c"
        ),
        "secret generic a --from-literal a=b".to_owned(),
        "deployment a --image reg.example/app:1 --port 80 --replicas 2 -- sleep 1".to_owned(),
        "rolebinding a --clusterrole edit --user ann --user bob --group dev".to_owned(),
        "clusterrolebinding a --clusterrole view --group dev".to_owned(),
    ] {
        let line = format!("create {}", line.replacen(" a ", " a --dry-run=server -o json ", 1));
        let theirs = clients::shell(&cluster, "kubectl-1.37", &format!("kubectl {line}")).ok();
        let [ours, theirs] = [cluster.skiff(&line).ok(), theirs].map(|text| {
            let mut object: Value = serde_json::from_str(&text).unwrap();
            object["metadata"] = object["metadata"]["labels"].take();
            object
        });
        assert_eq!(ours, theirs, "{line}");
    }
}

#[test]
fn only_applied_objects_without_data_are_pruned() {
    let cluster = Cluster::server();
    let map = |name: &str, app: &str| {
        let mut map = given::config_map(name, "key", "value");
        map["metadata"]["labels"] = json!({"app": app});
        map
    };
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    cluster.apply(&[map("kept", "a"), map("old", "a"), map("other", "b"), claim]);
    cluster.skiff("create configmap manual").ok();
    let apply = |name: &str, flags: &str| {
        cluster.skiff(&format!("apply -f {} --prune {flags}", cluster.manifest(&[map(name, "a")])))
    };
    apply("kept", "--wait").refused();
    apply("kept", "-l app=b").refused();
    apply("IN_VALID", "--all").refused();
    for (flags, expected) in [
        ("-l app=a --dry-run=client", "configmap/old pruned (dry run)"),
        ("-l app=a --dry-run=server", "configmap/old pruned (server dry run)"),
        ("-l app=a", "configmap/old pruned"),
        ("--all", "configmap/other pruned"),
        (
            "--all --prune-allowlist core/v1/PersistentVolumeClaim",
            "persistentvolumeclaim/data pruned",
        ),
    ] {
        assert_eq!(apply("kept", flags).ok().lines().skip(1).collect::<Vec<_>>(), [expected]);
    }
}
