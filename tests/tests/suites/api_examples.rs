//! Runs the examples at the start of `docs/api.md` with curl, and checks what their credential may not do.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, PODS_MAX, items, text};
use skiff_tests::docker::DockerCli;
use skiff_tests::given::BUSYBOX;
use skiff_tests::manual::{Step, Terminal, compare, steps};
use skiff_tests::process::Process;
use skiff_tests::skiff::{root, run};
use skiff_tests::wait;

const SOON: Duration = Duration::from_secs(60);
/// A Secret's value. It is a host name, which a diagnosis quotes to an administrator.
const SECRET: &str = "confidential-host";

fn workload(kind: &str, name: &str, replicas: u32) -> Value {
    let container = json!({"name": "main", "image": BUSYBOX, "command": ["sleep", "3600"]});
    let labels = json!({"app": name});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "shop"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}}})
}

#[test]
fn the_examples_work_as_written_and_their_credential_only_reads() {
    DockerCli::default().busybox_image(BUSYBOX);
    let cluster = Cluster::with_agents(1);
    cluster.skiff("create namespace shop").ok();
    cluster.apply(&[workload("Deployment", "web", 2), workload("StatefulSet", "db", 1)]);
    let terminal = Terminal::open();
    let kubeconfig = cluster.kubeconfig();
    let login = format!("export KUBECONFIG={}", kubeconfig.display());
    terminal.run(&login).unwrap();
    let page = fs::read_to_string(root().join("docs/api.md")).unwrap();
    let (examples, _) = page.split_once("\n## Kinds").unwrap();
    let examples = examples
        .replace("10.0.0.1:6443", &cluster.address)
        .replace("node-1", &format!("{}-1", cluster.prefix));
    for step in steps(&examples) {
        let Step::Run { script, shown } = step else {
            continue;
        };
        let check = || compare(&shown, &terminal.run(&script)?);
        if script.starts_with("api ") {
            wait::until(&script, PODS_MAX, check);
        } else if script.starts_with("skiff user revoke") {
            printed_command_works(&cluster, &terminal);
            secrets_stay_hidden(&cluster, &terminal);
            revocation_ends_a_watch(&terminal, &script);
        } else {
            check().unwrap_or_else(|why| panic!("{why}"));
        }
    }
    let refused = cluster.skiff("get --raw /api/v1/nodes/absent").refused();
    assert!(refused.contains("not found"), "{refused}");
}

/// Repeats the command, and runs what it prints.
fn printed_command_works(cluster: &Cluster, terminal: &Terminal) {
    let printed = terminal.run("skiff user add monitor --read-only --curl 'a: b.pem'");
    let status = terminal.run(&printed.expect("add the user"));
    let status = status.expect("run curl");
    let status: Value = serde_json::from_str(&status).expect("a JSON report");
    assert_eq!(status["partial"], false, "{status}");
    let listed = cluster.skiff("user list").ok();
    assert_eq!(listed.matches("system:readers").count(), 2, "{listed}");
    let _kubeconfig = cluster.user("ci", "edit", "shop");
    let refused = cluster.skiff("user add ci --read-only").refused();
    assert!(refused.contains("rolebindings/shop/ci"), "{refused}");
}

fn secrets_stay_hidden(cluster: &Cluster, terminal: &Terminal) {
    let script = r#"echo "dial tcp: lookup $DB_HOST: no such host"; exit 1"#;
    let mut broken = workload("Deployment", "broken", 1);
    broken["spec"]["template"]["spec"]["containers"][0] = json!({"name": "main", "image": BUSYBOX,
        "command": ["sh", "-c", script], "envFrom": [{"secretRef": {"name": "db"}}]});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "namespace": "shop"},
        "stringData": {"DB_HOST": SECRET}});
    cluster.apply(&[secret, broken]);
    let causes = |report: &Value| -> Vec<String> {
        report["findings"]
            .as_array()
            .expect("findings")
            .iter()
            .map(|entry| text(&entry["rootCause"]))
            .collect()
    };
    let status = wait::until("both see the failure", PODS_MAX, || {
        let whole = cluster.api().get("/skiff/v1/status");
        let status = terminal.run("api /skiff/v1/status")?;
        let is_same =
            causes(&whole) == causes(&serde_json::from_str(&status).expect("a JSON report"));
        let is_ready = is_same && whole.to_string().contains(SECRET);
        is_ready.then_some(status).ok_or(whole.to_string())
    });
    let pods = cluster.api().get("/api/v1/namespaces/shop/pods");
    let pod = text(&items(&pods).next().expect("a pod")["metadata"]["name"]);
    let about = "namespace=shop&apiGroup=apps&resource=deployments&name=broken";
    let why = terminal.run(&format!("api '/skiff/v1/why?{about}'"));
    let shown = status + &why.expect("an explanation");
    assert!(!shown.contains(SECRET), "{shown}");
    let about = "namespace=shop&resource=secrets&name=db";
    for path in [
        "/api/v1/namespaces/shop/secrets/db".to_owned(),
        format!("/api/v1/namespaces/shop/pods/{pod}/log"),
        format!("/skiff/v1/why?{about}"),
        format!("/skiff/v1/journal/changes?{about}&showSecrets=true"),
    ] {
        let refused = terminal.run(&format!("api '{path}'")).expect_err("a refusal");
        assert!(refused.contains("error: 403"), "{path}: {refused}");
    }
}

fn revocation_ends_a_watch(terminal: &Terminal, revoke: &str) {
    let login = "skiff user add monitor --read-only > monitor.kubeconfig";
    terminal.run(login).expect("add the user");
    let watch = "exec skiff get --kubeconfig monitor.kubeconfig --raw '/api/v1/nodes?watch=true'";
    let mut watch = Process::start("watch", &mut terminal.shell(watch), terminal.home());
    wait::until("the watch prints an event", SOON, || {
        let log = watch.log();
        log.contains("ADDED").then_some(()).ok_or(log)
    });
    terminal.run(revoke).expect("revoke the user");
    let refused = run(&mut terminal.shell(". ~/state; api /api/v1/nodes"));
    assert!(refused.err.contains("error: 401"), "{refused:?}");
    watch.ended(SOON);
}
