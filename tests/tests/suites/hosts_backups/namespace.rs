//! A schedule from a manifest with a repository on a node: retention, hooks, and restores into the running cluster.

use std::fs;
use std::path::PathBuf;

use skiff_tests::api::Call;
use skiff_tests::process::Process;

use super::*;

/// Records what the claim held when the pod started.
const DATABASE: &str = "echo \"started with $(cat /data/rows)\"; exec sleep 86400";

#[test]
fn a_namespace_is_backed_up_and_restored() {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(1)), 1);
    world.start_agent(0, &[]);
    let cluster = &world.cluster;
    cluster.wait_for_nodes(1);
    create_objects(cluster);
    declare_a_schedule(cluster);
    let older = partial_runs_displace_nothing(cluster);
    a_deleted_namespace_comes_back(cluster);
    an_interrupted_copy_is_continued(cluster, &older);
    existing_data_is_never_lost(cluster, &older);
    a_webhook_waits_for_its_backend(cluster);
    a_slow_hook_neither_holds_up_nor_fails_a_limited_run(cluster);
    check_repository(cluster, &repository(cluster).display().to_string(), &json!({}));
    damage_is_reported(cluster);
    cluster.skiff("backup schedule main --remove").ok();
    refuses(cluster.skiff("backup now"), "no backup schedule");
}

fn repository(cluster: &Cluster) -> PathBuf {
    cluster.temp_dir().join("n0/repositories/default")
}

fn create_objects(cluster: &Cluster) {
    create_namespace(cluster, "app");
    let mut database = given::stateful_set("db", DATABASE, "local", "1Gi");
    database["metadata"]["annotations"] = json!({"skiff.io/reload": "true"});
    database["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{"configMapRef": {"name": "owned"}}]);
    shows(cluster, "get serviceaccounts -n app", "default");
    cluster.skiff("apply -n app -f tests/tests/suites/hosts_backups/objects.yaml").ok();
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}, "status": {"level": 7}});
    let widget = cluster.api().create("/apis/example.com/v1/namespaces/app/widgets", &widget);
    let gauges = "/apis/example.com/v1/namespaces/app/gauges";
    let gauge = json!({"apiVersion": "example.com/v1", "kind": "Gauge", "metadata": {"name": "g"}});
    cluster.api().create(gauges, &gauge);
    let report = skiff_tests::api::Call::merge(
        &format!("{gauges}/g/status"),
        &json!({"status": {"level": 7}}),
    );
    assert_eq!(cluster.api().send(&report).json()["status"]["level"], 7);
    let mut owned = given::config_map("owned", "a", "b");
    owned["metadata"]["ownerReferences"] = json!([{"apiVersion": "example.com/v1", "kind": "Widget", "name": "w", "uid": widget["metadata"]["uid"]}]);
    cluster.api().create("/api/v1/namespaces/app/configmaps?fieldManager=operator", &owned);
    apply(cluster, "app", &database).ok();
    apply(cluster, "app", &given::pod("bare", given::FOREVER)).ok();
    cluster.wait_for_pods("app", "app=db", 1);
    shows(cluster, "get job/migrate -n app", "Complete");
}

fn declare_a_schedule(cluster: &Cluster) {
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "skiff-backup-password-main"}});
    refuses(apply(cluster, "kube-system", &secret), "the password is empty");
    secret["stringData"] = json!({"password": "correct horse\n"});
    apply(cluster, "kube-system", &secret).ok();
    let mut schedule = given::config_map("skiff-backup-schedule-main", "keepLast", "2");
    refuses(apply(cluster, "kube-system", &schedule), "keep-last");
    schedule["data"] = json!({"to": "node/n0", "keep-last": "2", "max-pause": "1m"});
    apply(cluster, "kube-system", &schedule).ok();
    wait_for_a_run(cluster);
    let wrong = cluster.file("wrong", "wrong");
    refuses(cluster.skiff(&format!("backup schedule main --password-file {wrong}")), "password");
    let user = cluster.file("user", &cluster.skiff("user add dev").ok());
    for line in [
        "backup schedule".to_owned(),
        format!("backup list --from node/n0 --password-file {wrong}"),
    ] {
        refuses(skiff::skiff(user.as_ref(), &line), "forbidden");
    }
}

/// Leaves backups in which the claim holds `one` and `two`, and then partial ones. Returns the first.
fn partial_runs_displace_nothing(cluster: &Cluster) -> Value {
    let [first, two] = ["one", "two"].map(|rows| {
        // A backup's time is in seconds.
        wait::pause(std::time::Duration::from_secs(1));
        set_hook(cluster, "app", Some(&format!("echo {rows} > /data/rows")));
        parsed(cluster, "backup now")
    });
    assert!(two["removedBackups"] == 1 && two["prunedBytes"].is_u64(), "{two}");
    assert!(text(&two["warnings"][0]).contains("both on node n0"), "{two}");
    let claims = &two["backup"]["claims"];
    let states =
        ["app/data-db-0", "app/external", "app/unused"].map(|name| text(&claims[name]["state"]));
    assert_eq!(states, ["saved", "unsupported", "empty"]);
    assert!(claims["app/data-db-0"]["data"]["pausedMillis"].is_null());

    cluster.skiff("backup schedule main --suspend").ok();
    set_hook(cluster, "app", Some("echo private >&2; exit 3"));
    refuses(cluster.skiff("backup now"), "wrote: private");
    let all = backups(cluster);
    assert_eq!(all[..2], [first["backup"].clone(), two["backup"].clone()]);
    let status = cluster.skiff("status --all").out;
    assert!(status.contains("BackupSchedule main") && !status.contains("private"), "{status}");
    let metrics = cluster.api().send(&Call::get("/metrics")).text();
    assert!(metrics.contains("skiff_backup_errors{schedule=\"main\"} 1\n"), "{metrics}");
    cluster.skiff("backup schedule main --keep-last 0").ok();
    all[0].clone()
}

fn a_deleted_namespace_comes_back(cluster: &Cluster) {
    let get = |object: &str, path| field(cluster, &format!("{object} -n app"), path);
    let (address, port) =
        (get("service/db", ".spec.clusterIP"), get("service/db", ".spec.ports[0].nodePort"));
    let token = get("secret/token", ".data.token");
    cluster.skiff("delete namespace/app crd/widgets.example.com storageclass/immediate").ok();
    let rival = json!({"metadata": {"name": "rival"}, "spec": {"clusterIP": address, "ports": [{"port": 80}]}});
    cluster.api().create("/api/v1/namespaces/default/services", &rival);
    cluster.skiff("backup restore namespace/app --dry-run").ok();
    refuses(cluster.skiff("get namespace/app"), "not found");

    let report = parsed(cluster, "backup restore namespace/app");
    for words in
        ["from the earlier backup", "a new ClusterIP", "app/external: the backup does not have"]
    {
        assert!(report["warnings"].to_string().contains(words), "{report}");
    }
    shows(cluster, "logs db-0 -n app", "started with two");
    shows(cluster, "get pod/bare -n app", "Running");
    shows(cluster, "get pvc/external -n app", "Bound");
    shows(cluster, "get pvc/unused -n app", "Bound");
    shows(cluster, "get secret/token -n app -o json", "\"token\":");
    assert_ne!(get("secret/token", ".data.token"), token);
    assert_eq!(get("service/db", ".spec.ports[0].nodePort"), port);
    assert_eq!(get("serviceaccount/default", ".imagePullSecrets[0].name"), "registry");
    assert_eq!(get("widget/w", ".status.level"), "7", "ordinary data");
    assert_eq!(get("gauge/g", ".status.level"), "", "a subresource");
    let owned = &cluster.api().get("/api/v1/namespaces/app/configmaps/owned")["metadata"];
    assert_eq!(owned["ownerReferences"][0]["uid"], get("widget/w", ".metadata.uid"));
    assert!(owned["managedFields"].to_string().contains("operator"), "{owned}");
    shows(cluster, "get job/migrate -n app", "Complete");
    assert!(cluster.pods("app", "job-name=migrate").is_empty(), "the Job ran again");
    cluster.skiff("apply -n app -f tests/tests/suites/hosts_backups/objects.yaml").ok();
}

fn an_interrupted_copy_is_continued(cluster: &Cluster, older: &Value) {
    // This pod would start as soon as its claim exists.
    create_namespace(cluster, "copy");
    let mut eager = given::pod("eager", DATABASE);
    eager["spec"]["volumes"] =
        json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}]);
    eager["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/data"}]);
    apply(cluster, "copy", &eager).ok();
    let (line, mut command) = ("backup restore ns/app --as copy", Command::new(skiff::binary()));
    command
        .arg("--kubeconfig")
        .arg(cluster.kubeconfig())
        .args(line.split(' '))
        .args(["--id", &text(&older["id"])]);
    let (mut restore, api) =
        (Process::start("restore", &mut command, cluster.temp_dir()), cluster.api());
    wait::closely("a volume is reserved", PODS_MAX, || {
        let volumes = api.get("/api/v1/persistentvolumes").to_string();
        volumes.contains("skiff.io/staged").then_some(()).ok_or_else(|| restore.log())
    });
    restore.kill();

    assert_eq!(parsed(cluster, line)["backup"], older["id"]);
    shows(cluster, "logs eager -n copy", "started with one");
    assert_eq!(field(cluster, "rolebinding/view -n copy", ".subjects[0].namespace"), "copy");
    assert_eq!(field(cluster, "pvc/external -n copy", ".status.phase"), "Pending");
    wait::until("the first attempt's volume is gone", PODS_MAX, || {
        let listed = cluster.skiff("volume ls -A").ok();
        (!listed.contains("incomplete")).then_some(()).ok_or(listed)
    });
    cluster.skiff("delete namespace copy --wait=false").ok();
}

fn existing_data_is_never_lost(cluster: &Cluster, older: &Value) {
    let at = text(&older["ended"]);
    let report = parsed(cluster, &format!("backup restore ns/app --at {at}"));
    assert_eq!([&report["created"], &report["replaced"], &report["claims"]], [&json!([]); 3]);
    assert!(report["warnings"].to_string().contains("NOT restored"), "{report}");
    refuses(cluster.skiff("backup restore pvc/data-db-0 -n app"), "used by pod db-0");
    refuses(
        cluster.skiff("backup restore ns/app --overwrite --restart-pods"),
        "--accept older-data",
    );
    cluster.skiff("scale statefulset/db -n app --replicas 0").ok();
    cluster.wait_for_pods("app", "app=db", 0);
    let report = parsed(cluster, &format!("backup restore ns/app --at {at} --overwrite"));
    shows(cluster, "logs db-0 -n app", "started with one");
    assert_eq!(rows_in(cluster, &text(&report["claims"][0]["previousData"])), "two\n");
    cluster.skiff("backup restore pvc/data-db-0 -n app --as default/second").ok();
    assert_eq!(rows_in(cluster, &field(cluster, "pvc/second", ".spec.volumeName")), "two\n");
}

fn rows_in(cluster: &Cluster, volume: &str) -> String {
    let directory = field(cluster, &format!("pv/{volume}"), ".spec.local.path");
    fs::read_to_string(cluster.temp_dir().join("n0").join(directory).join("rows"))
        .expect("the rows")
}

fn a_webhook_waits_for_its_backend(cluster: &Cluster) {
    for (name, namespace) in [("db", "app"), ("rival", "default")] {
        let webhook = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": name}, "webhooks": [{"name": "a.example.com", "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"name": name, "namespace": namespace}}}]});
        apply(cluster, "default", &webhook).ok();
    }
    let backup = &parsed(cluster, "backup now")["backup"];
    assert_eq!(
        backup["claims"]["app/data-db-0"]["state"], "saved",
        "the schedule covers the new claim"
    );
    cluster.skiff("delete validatingwebhookconfigurations db rival").ok();
    refuses(
        cluster.skiff("backup restore --all --timeout 0"),
        "Service default/rival has no ready pod",
    );
    assert_eq!(field(cluster, "validatingwebhookconfigurations", ".items[*].metadata.name"), "db");
}

fn damage_is_reported(cluster: &Cluster) {
    let folders =
        fs::read_dir(repository(cluster).join("data")).expect("the repository's files").flatten();
    let pack = folders
        .flat_map(|folder| fs::read_dir(folder.path()).expect("the repository's files"))
        .flatten()
        .next()
        .expect("the repository's files");
    fs::remove_file(pack.path()).expect("the repository's files");
    refuses(cluster.skiff("backup verify --quick"), &pack.file_name().to_string_lossy()[..8]);
    fs::remove_dir_all(repository(cluster)).expect("the repository's files");
    refuses(cluster.skiff("backup now"), "if it is lost");
}

fn a_slow_hook_neither_holds_up_nor_fails_a_limited_run(cluster: &Cluster) {
    cluster.skiff("backup schedule main --max-hook-time 1s --on-hook-failure pause").ok();
    set_hook(cluster, "app", Some("sleep 600"));
    let run = parsed(cluster, "backup now");
    assert!(run["warnings"].to_string().contains("max-hook-time"), "{run}");
    assert!(run["backup"]["claims"]["app/data-db-0"]["data"]["pausedMillis"].is_u64(), "{run}");
}
