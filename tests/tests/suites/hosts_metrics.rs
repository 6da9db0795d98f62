//! Tests of the metrics with a real Prometheus, which runs in a pod with the configuration in `manifests/prometheus/`.
//! The workloads and the queries are in `tests/clients/metrics/`.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::clients::{fixture, installed};
use skiff_tests::cluster::{Cluster, PODS_MAX, items};
use skiff_tests::hosts::Hosts;
use skiff_tests::skiff::{root, run};
use skiff_tests::world::World;
use skiff_tests::{given, wait};

/// The time for Prometheus to start, discover its targets and scrape them several times.
const SCRAPED_MAX: Duration = Duration::from_secs(150);
const PROXY: &str = "/api/v1/nodes/n1/proxy";

#[test]
fn prometheus_scrapes_the_cluster() {
    let mut world = World::without_nodes(Cluster::servers_on(Hosts::new(3)), 2);
    world.start_agent(0, &[]);
    world.start_agent(1, &[]);
    let cluster = &world.cluster;
    cluster.wait_for_nodes(2);
    let rbac = root().join("manifests/prometheus/rbac.yaml");
    for file in [rbac, fixture("metrics/objects.yaml")] {
        cluster.skiff(&format!("apply -f {}", file.display())).ok();
    }
    start_prometheus(&world);
    cause_activity(&world);

    let queries = fs::read_to_string(fixture("metrics/queries.txt")).expect("the queries");
    let queries = queries.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    cluster.wait_for_pods("monitoring", "app=prometheus", 1);
    wait_for_data(cluster, queries.collect());
    check_with_promtool(cluster);
    check_summary(cluster);
    check_access(&world);

    world.cluster.agent("n1").kill();
    let cluster = &world.cluster;
    let down = r#"count(up{job="kubelet", node="n1"} == 0) == 2"#;
    wait_for_data(cluster, vec![down, r#"min(skiff_node_heartbeat_age_seconds{node="n1"}) > 2"#]);
    let text = cluster.api().send(&Call::get("/metrics")).text();
    for line in [r#"resource_scrape_error{node="n0"} 0"#, r#"resource_scrape_error{node="n1"} 1"#] {
        assert!(text.lines().any(|other| other == line), "{line}: {text}");
    }
}

/// Runs the machine's Prometheus binary in a pod, with the machine's C library.
fn start_prometheus(world: &World) {
    let shipped = root().join("manifests/prometheus/scrape-configs.yml");
    let shipped = fs::read_to_string(shipped).expect("the scrape configuration");
    let config = format!("global: {{scrape_interval: 3s}}\nscrape_configs:\n{shipped}");
    let config = given::config_map("prometheus", "prometheus.yml", &config);
    world.cluster.api().create("/api/v1/namespaces/monitoring/configmaps", &config);

    let script = "exec /prometheus --config.file=/config/prometheus.yml --storage.tsdb.path=/data";
    let mut pod = given::pod("prometheus", script);
    let binary = installed("prometheus/bin/prometheus").canonicalize().expect("the binary");
    let libraries = run(Command::new("ldd").arg(&binary)).ok();
    let libraries = libraries.split_whitespace().filter(|word| word.starts_with('/'));
    let files = libraries.map(|path| (fs::canonicalize(path).expect("a library"), path));
    let mut volumes = vec![json!({"name": "config", "configMap": {"name": "prometheus"}})];
    let mut mounts = vec![json!({"name": "config", "mountPath": "/config"})];
    for (number, (from, to)) in files.chain([(binary.clone(), "/prometheus")]).enumerate() {
        let name = format!("file-{number}");
        volumes.push(json!({"name": name, "hostPath": {"path": from}}));
        mounts.push(json!({"name": name, "mountPath": to, "readOnly": true}));
    }
    pod["spec"]["serviceAccountName"] = json!("prometheus");
    pod["spec"]["volumes"] = json!(volumes);
    pod["spec"]["containers"][0]["volumeMounts"] = json!(mounts);
    world.create_pod("monitoring", 0, pod);
}

/// Causes the network traffic, backups, election and failed request that the queries expect.
fn cause_activity(world: &World) {
    let cluster = &world.cluster;
    cluster.wait_for_pods("default", "app=files", 1);
    let big = Call::get("/api/v1/namespaces/default/pods/files-0/proxy/big");
    assert_eq!(cluster.api().send(&big).body.len(), 4 << 20);
    let missing = Call::get("/api/v1/namespaces/default/secrets/missing");
    assert_eq!(cluster.api().send(&missing).status, 404);
    let file = cluster.temp_dir().join("backup");
    cluster.skiff(&format!("cluster backup {}", file.display())).ok();
    // A new leader measures volumes at once, which spares the test a minute.
    wait::until("leadership is transferred", PODS_MAX, || {
        cluster.skiff("cluster transfer").result()
    });
    cluster.skiff("volume backup data-files-0 --to node/n0 --every 10s").ok();
}

/// Waits until each query has returned data.
fn wait_for_data(cluster: &Cluster, mut queries: Vec<&str>) {
    let has_data = |query: &str| {
        let found = prometheus(cluster, query);
        found["data"]["result"].as_array().is_some_and(|all| !all.is_empty())
    };
    wait::until("every query returns data", SCRAPED_MAX, || {
        let done = queries.iter().take_while(|query| has_data(query)).count();
        queries.drain(..done);
        let Some(first) = queries.first().copied() else {
            return Ok(());
        };
        // The first metric in the query, without its comparisons.
        let mut words = first.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let name = words.find(|word| *word == "up" || word.contains('_')).unwrap_or(first);
        let series = prometheus(cluster, name);
        queries.rotate_left(1);
        Err(format!("no data for {queries:#?}\n{name}: {series}"))
    });
}

/// Prometheus' response to a query; null if it does not respond with JSON.
fn prometheus(cluster: &Cluster, query: &str) -> Value {
    let query: Vec<_> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let pod = "/api/v1/namespaces/monitoring/pods/prometheus:9090";
    let path = format!("{pod}/proxy/api/v1/query?query={}", query.concat());
    serde_json::from_slice(&cluster.api().send(&Call::get(&path)).body).unwrap_or_default()
}

fn check_with_promtool(cluster: &Cluster) {
    let leader = cluster.api_of(cluster.leader());
    for (base, path, expected) in [
        (
            "",
            "/metrics",
            r#"pod_memory_working_set_bytes{namespace="default",node="n1",pod="hog"}"#,
        ),
        ("", "/metrics/state", "kube_pod_info{"),
        (PROXY, "/metrics", "kubelet_volume_stats_used_bytes{"),
        (PROXY, "/metrics/cadvisor", "container_oom_events_total{"),
        (
            PROXY,
            "/metrics/resource",
            r#"pod_cpu_usage_seconds_total{namespace="default",pod="hog"}"#,
        ),
    ] {
        let text = leader.send(&Call::get(&format!("{base}{path}"))).text();
        assert!(text.contains(expected), "{base}{path}: {text}");
        let file = File::open(cluster.file("metrics.txt", &text)).expect("the metrics");
        let mut promtool = Command::new(installed("prometheus/bin/promtool"));
        run(promtool.args(["check", "metrics"]).stdin(file)).ok();
    }
}

fn check_summary(cluster: &Cluster) {
    let summary = cluster.api().get(&format!("{PROXY}/stats/summary"));
    let list = json!({"items": summary["pods"]});
    let files = items(&list).find(|pod| pod["podRef"]["name"] == "files-0");
    let files = files.unwrap_or_else(|| panic!("{summary}"));
    assert_eq!(summary["node"]["nodeName"], "n1");
    assert_eq!(files["volume"][0]["pvcRef"]["name"], "data-files-0");
    for (value, least) in [
        (&summary["node"]["cpu"]["usageNanoCores"], 1_000_000),
        (&summary["node"]["memory"]["workingSetBytes"], 10 << 20),
        (&summary["node"]["fs"]["capacityBytes"], 100 << 20),
        (&files["containers"][0]["cpu"]["usageCoreNanoSeconds"], 1),
        (&files["network"]["txBytes"], 4 << 20),
        (&files["volume"][0]["usedBytes"], 4 << 20),
    ] {
        assert!(value.as_u64() >= Some(least), "{value} < {least}: {summary}");
    }
}

/// Checks what each permission grants, with users that the administrator impersonates.
fn check_access(world: &World) {
    let cluster = &world.cluster;
    let rules = json!([{"apiGroups": [""], "resources": ["nodes/proxy"], "resourceNames": ["n1"], "verbs": ["*"]}]);
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let role = json!({"metadata": {"name": "proxy"}, "rules": rules});
    cluster.api().create(&format!("{rbac}/clusterroles"), &role);
    for role in ["proxy", "skiff-metrics", "system:monitoring", "view"] {
        let binding = json!({
            "metadata": {"name": format!("test-{role}")},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "User", "name": format!("has-{role}")}],
        });
        cluster.api().create(&format!("{rbac}/clusterrolebindings"), &binding);
    }
    for (role, base, path, expected) in [
        ("proxy", PROXY, "/metrics/cadvisor", "machine_cpu_cores"),
        ("proxy", PROXY, "/stats/summary", "nodeName"),
        ("proxy", PROXY, "/exec/default/hog/main?command=true", "serves only"),
        ("proxy", PROXY, "/usage", "serves only"),
        ("proxy", "/api/v1/nodes/n0/proxy", "/metrics", "Forbidden"),
        ("proxy", "", "/metrics", "Forbidden"),
        ("skiff-metrics", PROXY, "/stats/summary", "Forbidden"),
        ("skiff-metrics", "/api/v1/nodes/n9/proxy", "/metrics", "not found"),
        ("system:monitoring", "", "/metrics", "skiff_raft_term"),
        ("system:monitoring", "", "/metrics/state", "Forbidden"),
        ("view", PROXY, "/metrics", "Forbidden"),
    ] {
        let mut kubectl = Command::new("kubectl");
        kubectl.env("KUBECONFIG", cluster.kubeconfig());
        let output = run(kubectl.args([
            "get",
            "--as",
            &format!("has-{role}"),
            "--raw",
            &format!("{base}{path}"),
        ]));
        let all = format!("{}{}", output.out, output.err);
        assert!(all.contains(expected), "{role} {base}{path}: {all}");
    }
    let post = Call::post(&format!("{PROXY}/metrics"), &json!({}));
    assert_eq!(cluster.api().send(&post).status, 405);
}
