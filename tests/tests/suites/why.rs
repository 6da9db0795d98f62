//! `skiff why` on real failures, each beside a healthy twin. The cases are in `tests/why/cases.yaml`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, free_address, text};
use skiff_tests::skiff::skiff;
use skiff_tests::{given, wait};

/// All pods start at once, on a machine that may be busy.
const LIMIT: Duration = Duration::from_secs(300);

/// The cases of one side, by namespace.
fn cases(source: &str, is_broken: bool) -> BTreeMap<String, Value> {
    let choose = |part: &str| match part.split_once(">>") {
        Some((choice, rest)) => {
            choice
                .split('|')
                .nth(is_broken.into())
                .expect("two sides")
                .to_owned()
                + rest
        }
        None => part.to_owned(),
    };
    let all: BTreeMap<String, Value> =
        serde_yaml::from_str(&source.split("<<").map(choose).collect::<String>()).expect("YAML");
    all.into_iter()
        .map(|(name, case)| {
            (
                if is_broken {
                    name
                } else {
                    format!("ok-{name}")
                },
                case,
            )
        })
        .collect()
}

fn extend(target: &mut Value, more: &Value) {
    more.as_object()
        .into_iter()
        .flatten()
        .for_each(|(name, value)| target[name] = value.clone());
}

fn manifests(namespace: &str, case: &Value) -> Vec<Value> {
    let mut app = given::deployment(
        "app",
        1,
        case["script"]
            .as_str()
            .unwrap_or("exec busybox httpd -f -p 8080 -h /etc"),
    );
    app["spec"]["replicas"] = case["replicas"].as_i64().unwrap_or(1).into();
    let pod = &mut app["spec"]["template"]["spec"];
    pod["nodeSelector"] = json!({"role": "main"});
    pod["containers"][0]["ports"] = json!([{"name": "http", "containerPort": 8080}]);
    extend(&mut pod["containers"][0], &case["container"]);
    extend(pod, &case["pod"]);
    let mut all = case["objects"].as_array().cloned().unwrap_or_default();
    all.extend((case["replicas"] != -1).then_some(app));
    for (version, kind, mut spec) in [
        (
            "v1",
            "Service",
            json!({"selector": {"app": "app"}, "ports": [{"port": 80, "targetPort": 8080}]}),
        ),
        (
            "networking.k8s.io/v1",
            "Ingress",
            json!({"defaultBackend": {"service": {"name": "app", "port": {"number": 80}}}}),
        ),
    ] {
        if let Some(more) = case.get(kind.to_lowercase()) {
            extend(&mut spec, more);
            all.push(json!({"apiVersion": version, "kind": kind, "metadata": {"name": "app"}, "spec": spec}));
        }
    }
    all.iter_mut()
        .for_each(|one| one["metadata"]["namespace"] = namespace.into());
    all.insert(
        0,
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
    );
    all
}

/// Checks the first problem, given as `CAUSE KIND/NAME FIELD`; empty for a healthy object.
fn check(kubeconfig: &Path, question: &str, expected: &str, words: &str) -> Result<(), String> {
    let began = Instant::now();
    let said = skiff(kubeconfig, &format!("why {question} -o json"));
    let took = began.elapsed();
    let answer: Value =
        serde_json::from_str(&said.out).map_err(|_| format!("{question}: {}", said.err))?;
    let found = answer["problems"].get(0).map_or(String::new(), |one| {
        format!(
            "{} {}/{} {}",
            text(&one["cause"]),
            text(&one["object"]["kind"]),
            text(&one["object"]["name"]),
            one["field"].as_str().unwrap_or("")
        )
    });
    assert_eq!(said.code, if found.is_empty() { 0 } else { 2 });
    let is_right = found.trim() == expected.replace("POD", "spec.template.spec");
    let screen = if is_right && !found.is_empty() {
        skiff(kubeconfig, &format!("why {question}")).out
    } else {
        String::new()
    };
    if !is_right || !screen.contains(words) {
        return Err(format!(
            "{question}: expected {expected:?} with {words:?}, found {}",
            answer["problems"]
        ));
    }
    println!("$ skiff why {question} ({} ms)\n{screen}", took.as_millis());
    Ok(())
}

/// Waits until each case has given the expected answer, or has been healthy.
fn await_answers<'a>(
    cluster: &Cluster,
    cases: impl IntoIterator<Item = (&'a String, &'a Value)>,
    is_broken: bool,
) {
    let mut open = Vec::from_iter(cases);
    wait::until("all answers are right", LIMIT, || {
        let mut wrong = Vec::new();
        open.retain(|(namespace, case)| {
            let [expected, words] = ["expect", "says"]
                .map(|name| case[name].as_str().filter(|_| is_broken).unwrap_or(""));
            let question = format!(
                "{} -n {namespace}",
                case["ask"].as_str().unwrap_or("deploy/app")
            );
            check(&cluster.kubeconfig(), &question, expected, words)
                .map_err(|why| wrong.push(why))
                .is_err()
        });
        wait::pause(Duration::from_secs(wrong.len().min(3) as u64));
        wrong.is_empty().then_some(()).ok_or(wrong.join("\n"))
    });
}

/// Lists pods with the token of the namespace's pod, and returns the exit code.
fn call_api_as_pod(cluster: &Cluster, namespace: &str) -> i32 {
    let read = format!(
        "exec deploy/app -n {namespace} -- cat /var/run/secrets/kubernetes.io/serviceaccount/token"
    );
    let token = wait::until("the pod runs", LIMIT, || cluster.skiff(&read).result());
    let mut config: Value =
        serde_yaml::from_slice(&std::fs::read(cluster.kubeconfig()).expect("a kubeconfig"))
            .expect("YAML");
    config["users"][0]["user"] = json!({"token": token.trim()});
    skiff(
        cluster.file("pod.kubeconfig", &config.to_string()).as_ref(),
        &format!("get pods -n {namespace}"),
    )
    .code
}

#[test]
fn each_failure_is_named_and_each_healthy_twin_passes() {
    let mut cluster = Cluster::server_with(&[&format!("--gateway={}", free_address())]);
    cluster.docker.busybox_image(given::BUSYBOX);
    let [main, spare] = ["main", "spare"].map(|role| format!("{}-{role}", cluster.prefix));
    cluster.add_agent(&main);
    cluster.add_agent(&spare);
    cluster.wait_for_nodes(2);
    for line in [
        format!("label node {main} role=main"),
        format!("label node {spare} role=spare"),
        format!("cordon {spare}"),
    ] {
        cluster.skiff(&line).ok();
    }
    let cpu =
        text(&cluster.api().get(&format!("/api/v1/nodes/{main}"))["status"]["allocatable"]["cpu"]);
    let source = include_str!("../../why/cases.yaml")
        .replace("BUSYBOX", given::BUSYBOX)
        .replace("SPARE", &spare)
        .replace("ALL_CPU", &cpu);
    let [healthy, broken] = [false, true].map(|side| cases(&source, side));
    let all = healthy
        .iter()
        .chain(&broken)
        .flat_map(|(namespace, case)| manifests(namespace, case));
    cluster.apply(&Vec::from_iter(all));
    assert_eq!(
        ["ok-denied", "denied"].map(|namespace| call_api_as_pod(&cluster, namespace)),
        [0, 1]
    );
    await_answers(
        &cluster,
        broken.iter().filter(|(_, case)| case["then"].is_array()),
        false,
    );
    for (namespace, case) in &broken {
        for line in case["then"].as_array().into_iter().flatten() {
            cluster
                .skiff(&format!("-n {namespace} {}", text(line)))
                .ok();
        }
    }
    await_answers(&cluster, &broken, true);
    await_answers(&cluster, &healthy, false);

    eprintln!("a viewer learns nothing about other namespaces, nodes, webhooks or authors");
    for (namespace, expected, hidden) in [
        ("cordon", "NodeCordoned", spare.as_str()),
        ("secret", "SecretMissing", "skiff-admin"),
        ("variable", "CrashLoop", "skiff-admin"),
        ("webhook", "WebhookUnavailable", "WebhookConfiguration"),
    ] {
        let viewer = cluster.user(&format!("{namespace}-viewer"), "view", namespace);
        wait::until("the viewer gets the cause", LIMIT, || {
            let said = skiff(&viewer, &format!("why deploy/app -n {namespace} -o json")).out;
            assert!(!said.contains(hidden), "{said}");
            said.contains(expected).then_some(()).ok_or(said)
        });
        assert!(
            skiff(&viewer, "why deploy/app -n crash")
                .refused()
                .contains("forbidden")
        );
    }
}

#[test]
fn failures_of_machines_are_named() {
    let mut cluster = Cluster::servers(3);
    let (node, kubeconfig) = (cluster.prefix.clone(), cluster.kubeconfig());
    let expect = |question: &str, expected: &str, words: &str| {
        wait::until(question, LIMIT, || {
            check(&kubeconfig, question, expected, words)
        })
    };
    cluster.add_agent_with(&node, &[&format!("--gateway={}", free_address())]);
    cluster.wait_for_nodes(1);
    cluster.apply(&manifests(
        "default",
        &json!({"replicas": -1, "ingress": {}}),
    ));
    let label = "node-restriction.kubernetes.io/gateway";
    expect(
        "ingress/app",
        &format!("GatewayNotApproved Node/{node} metadata.labels.{label}"),
        "skiff label node",
    );
    assert!(cluster.skiff("gateway status").ok().contains("NotApproved"));
    cluster
        .skiff(&format!("label node {node} {label}=true"))
        .ok();
    expect(&format!("node/{node}"), "", "");
    let server = text(&cluster.status().expect("a status")["members"][2]["name"]);
    expect(&format!("server/{server}"), "", "");
    cluster.agent(&node).kill();
    cluster.process(2).kill();
    expect(
        &format!("node/{node}"),
        &format!("NodeUnreachable Node/{node}"),
        "skiff node remove",
    );
    expect(
        &format!("server/{server}"),
        &format!("QuorumAtRisk Server/{server} --advertise"),
        &cluster.address_of(2),
    );
}
