//! Tests that containers cannot escape their volumes, exceed their process limit, or exceed what their namespace
//! allows.

use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, PODS_MAX, summary, text};
use skiff_tests::given::{self, BUSYBOX, FOREVER};
use skiff_tests::kubectl::Kubectl;
use skiff_tests::skiff::CommandOutput;
use skiff_tests::wait;

const PODS: &str = "/api/v1/namespaces/default/pods";
/// Number of containers that mount the directory while it is being swapped for a symlink.
const LOOKERS: usize = 8;
/// The `--pod-pids-limit` of the node, and the number of processes that the test container tries to start.
const PROCESSES: (&str, u32) = ("64", 300);

#[test]
fn containers_get_no_more_of_the_machine_than_they_should() {
    let mut cluster = Cluster::server();
    let node = format!("{}-1", cluster.prefix);
    cluster.add_agent_with(&node, &["--pod-pids-limit", PROCESSES.0]);
    cluster.wait_for_nodes(1);
    cluster.docker.busybox_image(BUSYBOX);
    cluster.api().create(PODS, &swapped_folder());
    cluster.api().create(PODS, &many_processes());

    let (limit, tried) = PROCESSES;
    let said = wait::until("the processes were counted", PODS_MAX, || {
        let pod = cluster.api().get(&format!("{PODS}/many"));
        let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
        if ended.is_null() {
            return Err(summary(&pod));
        }
        Ok(format!("{} {}", ended["exitCode"], text(&ended["message"])))
    });
    assert!(said.contains("can't fork"), "{tried} processes with a limit of {limit}: {said}");

    let pod = wait::until("all have looked", PODS_MAX, || {
        let pod = cluster.api().get(&format!("{PODS}/swapped"));
        let started = list(&pod["status"]["containerStatuses"])
            .filter(|status| status["state"]["running"].is_object())
            .count();
        let all = started == LOOKERS + 1;
        if all { Ok(pod) } else { Err(summary(&pod)) }
    });
    for looker in list(&pod["spec"]["containers"]).skip(1) {
        let name = text(&looker["name"]);
        let seen = cluster.skiff(&format!("logs swapped -c {name}")).ok();
        assert_eq!(seen, "the volume's\n", "{name}");
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A pod in which one container keeps swapping a volume directory for a symlink to `/`, while the other containers
/// mount that directory.
fn swapped_folder() -> Value {
    let script = "cd /v; end=$(($(date +%s) + 10)); \
        while [ $(date +%s) -lt $end ]; do \
            rmdir sub 2>/dev/null; ln -s / sub; sleep 0.05; rm -f sub; mkdir sub; sleep 0.05; \
        done; sleep 86400";
    let mut pod = given::pod("swapped", script);
    let spec = &mut pod["spec"];
    spec["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    let look =
        "if [ -e /x/etc ]; then echo \"the host's\"; else echo \"the volume's\"; fi; sleep 86400";
    let mut looker = given::pod("looker", look)["spec"]["containers"][0].take();
    looker["volumeMounts"] = json!([{"name": "v", "mountPath": "/x", "subPath": "sub"}]);
    for number in 0..LOOKERS {
        looker["name"] = format!("looker-{number}").into();
        if let Some(containers) = spec["containers"].as_array_mut() {
            containers.push(looker.clone());
        }
    }
    pod
}

/// A pod that starts processes in a loop. It prints `all of them` and exits if every start succeeded.
fn many_processes() -> Value {
    let script = format!(
        "i=0; while [ $i -lt {} ]; do sleep 60 & i=$((i + 1)); done; echo all of them",
        PROCESSES.1
    );
    let mut pod = given::pod("many", &script);
    pod["spec"]["restartPolicy"] = json!("Never");
    pod["spec"]["containers"][0]["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    pod
}

#[test]
fn namespaces_take_the_pods_that_they_should() {
    let cluster = Cluster::server();
    let mut kubectls = Kubectl::all(&cluster.kubeconfig());
    let kubectl = kubectls.pop().expect("a kubectl");
    let run = |line: &str| kubectl.run(line);
    let label = |level: &str| {
        run(&format!("label --overwrite ns locked pod-security.kubernetes.io/enforce={level}"))
    };
    let mut pod = given::pod("loose", FOREVER);
    pod["spec"]["containers"][0]["securityContext"] = json!({"privileged": true});
    let loose = cluster.file("loose.json", &pod.to_string());
    let mut deployment = given::deployment("web", 2, FOREVER);
    deployment["spec"]["template"]["spec"] = pod["spec"].clone();
    let web = cluster.file("web.json", &deployment.to_string());
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "locked"}});
    let namespace = cluster.file("locked.json", &namespace.to_string());
    run(&format!("create -f {namespace}")).ok();
    run(&format!("create -n locked -f {loose}")).ok();

    let refused = label("strict").refused();
    assert!(refused.contains("must be one of privileged, baseline, restricted"), "{refused}");
    let warned = warnings(label("baseline"));
    assert!(
        warned.contains("existing pods in namespace \"locked\" violate the new PodSecurity enforce level \"baseline:latest\"")
            && warned.contains("loose: privileged"),
        "{warned}"
    );

    run("delete -n locked --now pod loose").ok();
    let why = "violate PodSecurity \"baseline:latest\": privileged (container \"main\" must not set \
               securityContext.privileged=true)";
    let refused = run(&format!("create -n locked -f {loose}")).refused();
    let violates = why.replacen("violate", "violates", 1);
    let expected = format!("pods \"loose\" is forbidden: {violates}");
    assert!(refused.contains(&expected), "{refused}");

    let warned = warnings(run(&format!("apply -n locked -f {web}")));
    assert!(warned.contains(&format!("would {why}")), "{warned}");
    let failure = "-o jsonpath={.status.conditions[?(@.type==\"ReplicaFailure\")].message}";
    wait::until("the Deployment says why it has no pods", PODS_MAX, || {
        let said = run(&format!("get deploy web -n locked {failure}")).ok();
        if said.contains(&violates) { Ok(()) } else { Err(said) }
    });
    let events = run("get events -n locked").ok();
    assert!(events.contains("FailedCreate"), "{events}");

    label("privileged").ok();
    wait::until("the pods are made after all", PODS_MAX, || {
        let pods = run("get pods -n locked -l app=web -o name").ok();
        if pods.lines().count() == 2 { Ok(()) } else { Err(pods) }
    });
    let said = run(&format!("get deploy web -n locked {failure}")).ok();
    assert_eq!(said, "", "the failure is over");
}

#[test]
fn a_namespace_without_labels_has_the_clusters_level() {
    let cluster = Cluster::server_with(&["--pod-security", "baseline"]);
    let mut pod = given::pod("loose", FOREVER);
    pod["spec"]["hostPID"] = true.into();
    wait::until("the level is in force", PODS_MAX, || {
        let said =
            cluster.api().send(&Call::post(&format!("{PODS}?dryRun=All"), &pod)).text().to_string();
        said.contains("violates PodSecurity").then_some(()).ok_or(said)
    });
}

/// Asserts that a command succeeded, and returns its warnings (stderr).
fn warnings(said: CommandOutput) -> String {
    let warned = said.err.clone();
    said.ok();
    warned
}
