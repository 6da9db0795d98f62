//! Tests on three hosts that volume data survives the loss of its pods, its agent and its node.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::bucket::{self, Fault, Minio, Proxy};
use skiff_tests::cluster::{Cluster, PODS_MAX, UP_MAX, text};
use skiff_tests::docker::DockerCli;
use skiff_tests::given::{self, FOREVER};
use skiff_tests::hosts::Hosts;
use skiff_tests::wait;
use skiff_tests::world::World;

const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
/// The node on which the data is first written. The data moves to `AWAY`, and backups go to `SPARE`, whose host also
/// runs the server.
const HOME: &str = "n1";
const AWAY: &str = "n2";
const SPARE: &str = "n0";
/// A script that succeeds if the claim `data` still holds what its first pod wrote.
const INTACT: &str = "cd /v/sub && busybox md5sum -c sum && [ $(busybox stat -c %u:%g big) = 7:8 ]";

#[test]
fn data_survives_restarts_grows_and_is_restored_from_a_file() {
    let mut world = World::new(Hosts::new(2), 2, &[]);
    written(&world.cluster);
    world.cluster.agent(HOME).terminate(UP_MAX);
    world.cluster.server.terminate(UP_MAX);
    world.cluster.restart_server();
    world.start_agent(1, &[]);
    let cluster = &world.cluster;
    cluster.wait_for_nodes(2);
    run(cluster, &pod(HOME, "data", INTACT));
    grown(cluster);
    in_a_file(cluster);
}

#[test]
fn host_paths_and_docker_volumes_back_claims() {
    let world = World::new(Hosts::new(2), 2, &[]);
    other_sources(&world.cluster, &world.docker(1));
}

/// Each step starts from the node on which the previous one left the data.
#[test]
fn data_moves_survives_the_loss_of_its_node_and_is_reclaimed() {
    let mut world = World::new(Hosts::new(3), 3, &[]);
    let cluster = &mut world.cluster;
    written(cluster);
    moved(cluster);
    in_a_bucket(cluster);
    node_lost(cluster);
    reclaimed(cluster);
}

fn written(cluster: &Cluster) {
    cluster.api().create(CLAIMS, &claim("data", None));
    shows(cluster, "get pvc data -o yaml", "WaitForFirstConsumer");
    let mut writer = pod(
        HOME,
        "data",
        "cd /v && busybox dd if=/dev/urandom of=big bs=1M count=9 && busybox md5sum big >sum",
    );
    writer["spec"]["securityContext"] = json!({"runAsUser": 7, "fsGroup": 8});
    writer["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "sub".into();
    run(cluster, &writer);
}

fn grown(cluster: &Cluster) {
    shows(cluster, "get pvc data -o yaml", "OverCapacity");
    for (size, status) in [("1Gi", 200), ("1Mi", 422)] {
        let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
        assert_eq!(
            cluster.api().send(&Call::merge(&format!("{CLAIMS}/data"), &patch)).status,
            status
        );
    }
    shows(cluster, "volume ls", "1Gi");
}

/// Tests two more volume sources: a read-only host path, and an ephemeral claim backed by a Docker volume.
fn other_sources(cluster: &Cluster, docker: &DockerCli) {
    let _file = cluster.file("given", "");
    let given = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "given"},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": cluster.temp_dir()}}});
    cluster.api().create(VOLUMES, &given);
    cluster.api().create(CLAIMS, &claim("given", Some("")));
    let mut reader = pod(HOME, "given", "[ -f /v/given ] && ! busybox touch /v/given");
    reader["spec"]["volumes"][0]["persistentVolumeClaim"]["readOnly"] = true.into();
    run(cluster, &reader);

    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "docker"},
        "provisioner": "docker.skiff.io", "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {"driver": "local", "type": "tmpfs", "device": "tmpfs"}});
    cluster.api().create("/apis/storage.k8s.io/v1/storageclasses", &class);
    let mut user = pod(HOME, "", "busybox grep 'tmpfs /v ' /proc/mounts");
    let template = json!({"spec": claim("", Some("docker"))["spec"]});
    user["spec"]["volumes"][0] =
        json!({"name": "v", "ephemeral": {"volumeClaimTemplate": template}});
    cluster.api().create(PODS, &user);
    shows(cluster, "get pod p -o yaml", "phase: Succeeded");
    let name = text(&volume_of(cluster, "p-v")["spec"]["csi"]["volumeHandle"]);
    let exists = || docker.invoke(&["volume", "inspect", &name]).code == 0;
    assert!(exists());
    cluster.skiff("delete pod p").ok();
    gone("the Docker volume", exists);
}

fn in_a_file(cluster: &Cluster) {
    let file = cluster.file("data.tar", "");
    cluster.skiff(&format!("volume backup data --to {file}")).ok();
    let (cut, before) = (cluster.file("cut.tar", ""), volume_of(cluster, "data"));
    fs::write(&cut, &fs::read(&file).expect("the backup")[..1024]).expect("write");
    let refused = cluster.skiff(&format!("volume restore data --from {cut}")).refused();
    assert!(refused.contains("truncated"), "{refused}");
    assert_eq!(volume_of(cluster, "data")["spec"], before["spec"]);

    cluster.api().create(CLAIMS, &claim("twin", None));
    let said = cluster.skiff(&format!("volume restore twin --from {file} --node {HOME}")).ok();
    assert!(said.contains("s old"), "{said}");
    run(cluster, &pod(HOME, "twin", INTACT));
    // If a volume's directory is missing, it must not be recreated empty.
    fs::remove_dir_all(directory(cluster, HOME, "twin")).expect("remove");
    cluster.api().create(PODS, &pod(HOME, "twin", "true"));
    shows(cluster, "get events", "directory is not on this node");
    // The pod that waits for the data does not block its restore, which deletes the pod.
    shows(cluster, "describe pvc twin", "DataMissing");
    cluster.skiff(&format!("volume restore twin --from {file}")).ok();
    run(cluster, &pod(HOME, "twin", INTACT));
}

fn moved(cluster: &Cluster) {
    let old = directory(cluster, HOME, "data");
    cluster.skiff(&format!("volume move data {AWAY}")).ok();
    cluster.api().create(PODS, &pod(HOME, "data", "true"));
    shows(cluster, "get events", &format!("is on {AWAY}"));
    let refused = cluster.skiff(&format!("volume move data {HOME}")).refused();
    assert!(refused.contains("pod p uses the claim"), "{refused}");
    cluster.skiff("delete pod p").ok();
    gone("the old directory", || old.exists());
}

fn in_a_bucket(cluster: &Cluster) {
    let (secrets, backup) =
        ("/api/v1/namespaces/kube-system/secrets", "volume backup data --to s3://plain/dä+ta.tar");
    let minio = Minio::start();
    let proxy =
        Proxy::start(&cluster.hosts().own_address(), &minio.address, |_| (Fault::None, None));
    let mut secret = bucket::secret(&proxy.endpoint, minio.keys());
    secret["stringData"]["AWS_SECRET_ACCESS_KEY"] = "wrong".into();
    cluster.api().create(secrets, &secret);
    let refused = cluster.skiff(backup).refused();
    assert!(refused.contains("SignatureDoesNotMatch"), "{refused}");
    let right = json!({"stringData": minio.keys()});
    assert_eq!(
        cluster.api().send(&Call::merge(&format!("{secrets}/skiff-s3"), &right)).status,
        200
    );
    cluster.skiff(backup).ok();
    let said = cluster.skiff("volume restore data").ok();
    assert!(said.contains("from s3://plain/") && said.contains("s old"), "{said}");
}

fn node_lost(cluster: &mut Cluster) {
    cluster.skiff(&format!("volume backup data --to node/{SPARE} --every 1s")).ok();
    run(cluster, &pod(AWAY, "data", "echo >/v/late"));
    wait::until("a scheduled backup has the late file", PODS_MAX, || {
        let last =
            text(&volume_of(cluster, "data")["metadata"]["annotations"]["skiff.io/last-backup"]);
        let copy = cluster.temp_dir().join(SPARE).join(last.replace("pv/", "volumes/"));
        copy.join("late").exists().then_some(()).ok_or(last)
    });
    cluster.agent(AWAY).kill();
    shows(cluster, "get pvc data -o yaml", "NodeNotReady");
    let said = cluster.skiff("volume restore data").ok();
    assert!(said.contains("on node n0") && said.contains("s old"), "{said}");
    run(cluster, &pod(SPARE, "data", &format!("[ -f /v/late ] && {INTACT}")));
    shows(cluster, "get events", "BackupFailed");
}

fn reclaimed(cluster: &Cluster) {
    let dir = directory(cluster, SPARE, "data");
    cluster.api().create(PODS, &pod(SPARE, "data", FOREVER));
    let _pods = cluster.wait_for_pods("default", "app=p", 1);
    assert!(cluster.api().send(&Call::delete(&format!("{CLAIMS}/data"))).status < 300);
    shows(cluster, "get pvc data -o yaml", "InUse");
    assert!(dir.exists());
    cluster.skiff("delete pod p").ok();
    shows(cluster, "volume ls", "TRASH");
    assert!(dir.exists());
    cluster.skiff("volume purge data").ok();
    gone("the directory", || dir.exists());
}

fn claim(name: &str, class: Option<&str>) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": {"requests": {"storage": "1Mi"}}}})
}

/// A pod named `p` that runs `script` on `node`, with the claim mounted at `/v`.
fn pod(node: &str, claim: &str, script: &str) -> Value {
    let mut pod = given::pod("p", script);
    let spec = &mut pod["spec"];
    spec["nodeName"] = node.into();
    spec["restartPolicy"] = "Never".into();
    spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    pod
}

fn run(cluster: &Cluster, pod: &Value) {
    cluster.api().create(PODS, pod);
    shows(cluster, "get pod p -o yaml", "phase: Succeeded");
    cluster.skiff("delete pod p").ok();
}

fn shows(cluster: &Cluster, command: &str, words: &str) {
    wait::until(&format!("{command} shows {words}"), PODS_MAX, || {
        let said = cluster.skiff(command).result()?;
        said.contains(words).then_some(()).ok_or(said)
    });
}

fn gone(what: &str, exists: impl Fn() -> bool) {
    wait::until(&format!("{what} is gone"), PODS_MAX, || {
        (!exists()).then_some(()).ok_or_else(String::new)
    });
}

fn volume_of(cluster: &Cluster, claim: &str) -> Value {
    let claim = cluster.api().get(&format!("{CLAIMS}/{claim}"));
    cluster.api().get(&format!("{VOLUMES}/{}", text(&claim["spec"]["volumeName"])))
}

fn directory(cluster: &Cluster, node: &str, claim: &str) -> PathBuf {
    let dir = cluster
        .temp_dir()
        .join(node)
        .join(text(&volume_of(cluster, claim)["spec"]["local"]["path"]));
    assert!(dir.is_dir(), "{}", dir.display());
    dir
}
