//! Replicated volumes as pods see them, through killed processes, power cuts and shutdowns.

mod full;

use rustix::process::Signal;
use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::cluster::copies;
use skiff_tests::storage_hosts::{RECOVERY_MAX, StorageHosts};
use skiff_tests::{given, wait};

const APPS: &str = "/apis/apps/v1/namespaces/default";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
/// The claims of the StatefulSet and of the Deployment, whose containers have the same names.
const SET: &str = "data-db-0";
const DEPLOYMENT: &str = "files";

/// Runs a script in the container that uses a claim, as soon as it succeeds there.
fn shell(hosts: &StorageHosts, claim: &str, script: &str) -> String {
    wait::until(&format!("{claim}: {script}"), RECOVERY_MAX, || {
        let volume = hosts.wait_for_copies(claim, "the volume is open", |now| now.is_open);
        let docker = hosts.world.docker(volume.primary);
        let found = docker.containers(&[&format!("io.skiff.container={claim}")], false);
        let said =
            docker.invoke(&["exec", found.first().ok_or("no container")?, "sh", "-ec", script]);
        Ok(said.result()?.trim().to_owned())
    })
}

fn write(hosts: &StorageHosts, claim: &str, word: &str) {
    shell(hosts, claim, &format!("echo -n {word} > /data/{word}; busybox sync /data/{word} /data"));
}

/// Starts both workloads on one node.
fn start() -> StorageHosts {
    let hosts = StorageHosts::start(Some(1024));
    let api = hosts.world.cluster.api();
    let mut set = given::stateful_set("db", given::FOREVER, "replicated", "64Mi");
    set["spec"]["template"]["spec"]["containers"][0]["name"] = json!(SET);
    let mut web = given::deployment("web", 1, given::FOREVER);
    let spec = &mut web["spec"]["template"]["spec"];
    spec["securityContext"] = json!({"runAsUser": 1000, "fsGroup": 2000});
    spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": DEPLOYMENT}}]);
    spec["containers"][0]["name"] = json!(DEPLOYMENT);
    spec["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data", "subPath": "a/b"}]);
    let others = |verb: &str| {
        ["n0", "n2"].map(|node| hosts.world.cluster.skiff(&format!("{verb} {node}")).ok())
    };
    others("cordon");
    api.create(CLAIMS, &given::claim(DEPLOYMENT, "replicated", "64Mi"));
    api.create(&format!("{APPS}/statefulsets"), &set);
    api.create(&format!("{APPS}/deployments"), &web);
    for claim in [SET, DEPLOYMENT] {
        write(&hosts, claim, "a");
    }
    others("uncordon");
    hosts
}

fn scale_down(hosts: &StorageHosts, workload: &str) {
    let patch = Call::merge(&format!("{APPS}/{workload}"), &json!({"spec": {"replicas": 0}}));
    wait::until("the workload is scaled down", RECOVERY_MAX, || hosts.send(&patch));
}

#[test]
fn pods_keep_their_data_through_a_killed_process_a_power_cut_and_a_shutdown() {
    let mut hosts = start();
    assert_eq!(shell(&hosts, SET, "busybox ls -A /data"), "a");
    assert_eq!(shell(&hosts, DEPLOYMENT, "busybox stat -c %u:%g /data/a"), "1000:2000");
    let mount = shell(&hosts, SET, "busybox grep ' /data ' /proc/mounts");
    assert!(mount.contains("nosuid,nodev"), "{mount}");
    let fill = "busybox dd if=/dev/zero of=/data/big bs=1M count=70 2>&1 || true; rm /data/big";
    assert!(shell(&hosts, SET, fill).contains("No space left"));
    let larger = json!({"spec": {"resources": {"requests": {"storage": "96Mi"}}}});
    hosts.send(&Call::merge(&format!("{CLAIMS}/{SET}"), &larger)).expect("expand the claim");

    eprintln!("an agent restart changes nothing");
    hosts.wait_until_in_sync(SET);
    shell(&hosts, SET, "echo kept > /mark");
    let processes = copies::processes(&hosts.data_dir(1));
    hosts.stop_agent(1);
    write(&hosts, SET, "b");
    hosts.start_agent(1);
    let read = || hosts.world.cluster.skiff("exec db-0 -- cat /mark").result();
    wait::until("the new agent serves the old container", RECOVERY_MAX, read);
    assert_eq!(copies::processes(&hosts.data_dir(1)), processes);

    eprintln!("the volume processes are killed");
    copies::signal(&hosts.data_dir(1), Signal::KILL);
    assert_eq!(shell(&hosts, SET, "[ ! -e /mark ]; cat /data/?"), "ab");
    write(&hosts, DEPLOYMENT, "b");

    eprintln!("the primary loses power");
    for claim in [SET, DEPLOYMENT] {
        assert_eq!(hosts.wait_until_in_sync(claim).primary, 1);
        write(&hosts, claim, "c");
    }
    hosts.power_off(&[1]);
    for claim in [SET, DEPLOYMENT] {
        hosts.wait_for_copies(claim, "another node takes over", |now| now.primary != 1);
        assert_eq!(shell(&hosts, claim, "cat /data/?"), "abc");
    }
    shell(&hosts, SET, "[ $(busybox stat -f -c %b /data) -gt 20000 ]");
    hosts.power_on(1);
    scale_down(&hosts, "deployments/web");
    hosts.check_closed(DEPLOYMENT);

    eprintln!("a shutdown keeps even unsynced data");
    let volume = hosts.wait_until_in_sync(SET);
    shell(&hosts, SET, "echo -n d > /data/d");
    hosts.set_init_state(volume.primary, "stopping");
    hosts.stop_agent(volume.primary);
    assert_eq!(hosts.mount_point(&volume), None);
    hosts.power_off(&[volume.primary]);
    assert_eq!(shell(&hosts, SET, "cat /data/?"), "abcd");
}
