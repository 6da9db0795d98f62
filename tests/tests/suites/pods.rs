//! Tests of pod spec fields as seen from containers on real Docker, and of the commands that modify pods.

use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, PODS_MAX, summary, text};
use skiff_tests::given::{self, BUSYBOX, FOREVER};
use skiff_tests::wait;

const PODS: &str = "/api/v1/namespaces/default/pods";

#[test]
fn containers_get_what_their_pods_ask_for() {
    let cluster = Cluster::with_agents(1);
    cluster.docker.busybox_image(BUSYBOX);
    let is_hosts = |kind: &str| {
        let own = std::fs::read_link(format!("/proc/self/ns/{kind}")).expect("a namespace");
        format!("[ $(busybox readlink /proc/self/ns/{kind}) = '{}' ]", own.display())
    };
    let (pid, ipc) = (is_hosts("pid"), is_hosts("ipc"));
    let security = "securityContext";
    let sysctl = json!({"name": "net/ipv4/ip_unprivileged_port_start", "value": "77"});
    let cases: [(&str, Value, &str); 11] = [
        ("hostPID", false.into(), &format!("[ ${{$}} = 1 ] && ! {ipc}")),
        ("hostPID", true.into(), &pid),
        (security, json!({"runAsGroup": 33}), "[ $(busybox id -g) = 33 ]"),
        ("hostIPC", true.into(), &ipc),
        ("shareProcessNamespace", true.into(), &format!("[ ${{$}} != 1 ] && ! {pid}")),
        (security, json!({"seLinuxOptions": {}}), "true"),
        (security, json!({"seLinuxOptions": {"user": "system_u", "role": "system_r"}}), "true"),
        (security, json!({"seLinuxOptions": {"level": "s0", "type": "spc_t"}}), "true"),
        (security, json!({"seccompProfile": {"type": "Unconfined"}}), "true"),
        (
            security,
            json!({"supplementalGroups": [4711]}),
            "busybox grep -q 'Groups.*4711' /proc/self/status",
        ),
        (
            security,
            json!({"sysctls": [sysctl]}),
            "[ $(cat /proc/sys/net/ipv4/ip_unprivileged_port_start) = 77 ]",
        ),
    ];
    for (number, (field, value, check)) in cases.iter().enumerate() {
        let mut pod = given::pod(&format!("p{number}"), &format!("{check} && echo -n so >/v/word"));
        let spec = &mut pod["spec"];
        spec[field] = value.clone();
        spec["restartPolicy"] = "Never".into();
        // Not every machine allows the OOM score adjustment that Guaranteed pods get.
        spec["containers"][0]["resources"] = json!({"limits": {"cpu": "200m", "memory": "64Mi"}});
        spec["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        spec["containers"][0]["terminationMessagePath"] = "/v/word".into();
        cluster.api().create(PODS, &pod);
    }
    for (number, (field, value, _)) in cases.iter().enumerate() {
        wait::until(&format!("{field}: {value}"), PODS_MAX, || {
            let pod = cluster.api().get(&format!("{PODS}/p{number}"));
            let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
            (ended["message"] == "so").then_some(()).ok_or_else(|| summary(&pod))
        });
    }
}

#[test]
fn containers_have_their_images_user_but_not_its_health_check() {
    const IMAGE: &str = "skiff-test/checked:1";
    let mut cluster = Cluster::server();
    // Start the agent with a relative path as its data directory.
    let (node, folder) =
        (format!("{}-1", cluster.prefix), format!("{}/", cluster.temp_dir().display()));
    let args = cluster.agent_args(&node).into_iter().map(|arg| arg.replace(&folder, ""));
    let mut agent = std::process::Command::new(skiff_tests::skiff::binary());
    cluster.start_agent(&node, agent.args(args).current_dir(&folder));
    let docker = &cluster.docker;
    docker.busybox_image(BUSYBOX);
    if docker.invoke(&["image", "inspect", IMAGE]).code != 0 {
        let plain = docker.invoke(&["create", BUSYBOX]).ok();
        let made = docker.invoke(&[
            "commit",
            "--change",
            "HEALTHCHECK CMD exit 1",
            "--change",
            "USER 1000:1000",
            plain.trim(),
            IMAGE,
        ]);
        docker.invoke(&["rm", plain.trim()]).ok();
        made.ok();
    }
    let mut pod = given::pod("checked", FOREVER);
    pod["spec"]["securityContext"] = json!({"runAsGroup": 33});
    pod["metadata"]["labels"] = json!({"app": "checked"});
    pod["spec"]["initContainers"] =
        json!([{"name": "sidecar", "image": IMAGE, "restartPolicy": "Always"}]);
    pod["spec"]["containers"] = json!([{"name": "plain", "image": IMAGE},
        {"name": "own", "image": IMAGE, "command": ["/bin/sleep", "600"]}]);
    cluster.api().create(PODS, &pod);
    let containers = cluster.containers_of(&cluster.wait_for_pods("default", "app=checked", 1)[0]);
    assert_eq!(containers.len(), 3);
    for id in containers {
        assert_eq!(docker.inspect(&id, "{{.Config.User}}"), "1000:33");
        assert!(!docker.inspect(&id, "{{json .State}}").contains("Health"));
    }
}

#[test]
fn replace_and_patch_win_against_controllers() {
    let cluster = Cluster::server();
    let file = |replicas| {
        cluster.file("web.json", &given::deployment("web", replicas, FOREVER).to_string())
    };
    cluster.skiff(&format!("create -f {}", file(1))).ok();
    let replicas = || {
        cluster.api().get("/apis/apps/v1/namespaces/default/deployments/web")["spec"]["replicas"]
            .clone()
    };
    for round in 0..20 {
        let line = match round % 4 {
            0 => format!("replace -f {}", file(round)),
            1 => format!("patch deploy/web -p {}", json!({"spec": {"replicas": round}})),
            2 => {
                format!("patch deploy/web --type=merge -p {}", json!({"spec": {"replicas": round}}))
            }
            _ => format!("scale deploy/web --replicas={round}"),
        };
        cluster.skiff(&line).ok();
        assert_eq!(replicas(), round, "{line}");
    }
    cluster.skiff("scale deploy/web --replicas=0").ok();
    for flag in ["-w", "--watch=false"] {
        let said = cluster.skiff(&format!("rollout status {flag} deploy/web")).ok();
        assert!(said.contains("successfully rolled out"), "{said}");
    }
}

#[test]
fn a_nodes_lease_has_an_owner_and_a_watch_sees_its_renewals() {
    let cluster = Cluster::with_agents(1);
    let api = cluster.api();
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let list = api.get(leases);
    let node = &api.get("/api/v1/nodes")["items"][0]["metadata"];
    let lease = &list["items"][0]["metadata"];
    assert_eq!(lease["ownerReferences"][0]["uid"], node["uid"]);
    for field in ["uid", "resourceVersion", "creationTimestamp"] {
        assert!(lease[field].is_string(), "{field}: {lease}");
    }
    let from = text(&list["metadata"]["resourceVersion"]);
    let watch = Call::get(&format!("{leases}?watch=1&timeoutSeconds=5&resourceVersion={from}"));
    let renewal: Value = wait::until("a watch reports a renewal", PODS_MAX, || {
        let events = api.send(&watch).text();
        serde_json::from_str(events.lines().next().unwrap_or_default()).map_err(|_| events.clone())
    });
    assert_eq!(renewal["type"], "MODIFIED");
    assert_eq!(renewal["object"]["metadata"]["uid"], lease["uid"]);
    let renewed = |lease: &Value| text(&lease["spec"]["renewTime"]);
    assert!(renewed(&renewal["object"]) > renewed(&list["items"][0]));
}

#[test]
fn a_pod_that_its_node_refuses_shows_the_reason() {
    let cluster = Cluster::with_agents(1);
    let mut pod = given::pod("refused", FOREVER);
    pod["spec"]["securityContext"] = json!({"sysctls": [{"name": "kernel.msgmax", "value": "1"}]});
    cluster.api().create(PODS, &pod);
    wait::until("the pod has failed", PODS_MAX, || {
        let table = cluster.skiff("get pod refused").ok();
        table.contains("SysctlForbidden").then_some(()).ok_or(table)
    });
}

#[test]
fn the_version_names_its_commit() {
    let version = Cluster::server().api().get("/version");
    assert!(text(&version["gitVersion"]).contains("+skiff."));
    // Only release builds and CI builds record the commit.
    if std::env::var_os("CI").is_some() && skiff_tests::skiff::root().join(".git").exists() {
        assert_eq!(text(&version["gitCommit"]).len(), 40, "{version}");
        assert_eq!(version["gitTreeState"], "clean");
        assert!(text(&version["buildDate"]).starts_with("20"), "{version}");
    }
}

#[test]
fn the_command_line_explains_and_finds_built_in_and_custom_kinds() {
    let cluster = Cluster::server();
    let version = |name: &str| {
        json!({"name": name, "served": true, "storage": name == "v1", "schema": {"openAPIV3Schema":
            {"type": "object", "properties": {"teeth": {"type": "integer", "description": "How many."}}}}})
    };
    let definition = json!({"metadata": {"name": "gears.shop.test"}, "spec": {"group": "shop.test",
        "scope": "Namespaced", "versions": [version("v1"), version("v2")],
        "names": {"plural": "gears", "kind": "Gear", "categories": ["parts", "all"]}}});
    let api = cluster.api();
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition);
    let gear = json!({"apiVersion": "shop.test/v1", "kind": "Gear", "metadata": {"name": "g"}, "teeth": 12});
    api.create("/apis/shop.test/v1/namespaces/default/gears", &gear);
    let cases = [
        ("explain pods", "  spec\t<PodSpec>\n"),
        ("explain po.spec.containers", "FIELD: containers <[]Container>"),
        ("explain po.spec.containers", "  name\t<string> -required-"),
        ("explain deploy.spec.strategy --recursive", "\n    maxSurge\t<IntOrString>"),
        ("explain gears", "  teeth\t<integer>\n    How many.\n"),
        ("get gear g -o go-template={{.teeth}}", "12"),
        ("get parts -o name", "gear.shop.test/g"),
        ("get all", "gear.shop.test/g"),
        ("get api-extensions -o name", "/gears.shop.test"),
    ];
    for (line, expected) in cases {
        let said = cluster.skiff(line).ok();
        assert_eq!(said.matches(expected).count(), 1, "{line}: {said}");
    }
    let said = cluster.skiff("explain pods.spec.nope").refused();
    assert!(said.contains("field \"nope\" does not exist"), "{said}");
}
