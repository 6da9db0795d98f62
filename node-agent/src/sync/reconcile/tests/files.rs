//! Tests of the files that the agent generates for pods, and of eviction when a pod exceeds its storage limit.

use std::time::Duration;

use serde_json::{Value, json};

use super::rig::{Rig, pod};
use crate::runtime::simulated::Images;
use crate::runtime::{LogStream, Runtime as _, RuntimeOperation};

fn with(mut pod: Value, spec: Value) -> Value {
    let fields = spec.as_object().unwrap().clone();
    pod["spec"].as_object_mut().unwrap().extend(fields);
    pod
}

#[tokio::test(start_paused = true)]
async fn labels_in_a_volume_follow_those_of_the_pod() {
    let rig = Rig::new(Images::All);
    let labelled = |value: &str| {
        let item = json!({"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}});
        let single = json!({"path": "k", "fieldRef": {"fieldPath": "metadata.labels['k']"}});
        let volumes = json!([{"name": "info", "downwardAPI": {"items": [item, single]}},
            {"name": "all", "projected": {"sources": [{"downwardAPI": {"items": [item]}}]}}]);
        let mut pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
        pod["metadata"]["labels"] = json!({"k": value});
        with(pod, json!({"volumes": volumes}))
    };
    rig.apply(labelled("one"));
    rig.until_status("web", "Running", |_| true).await;
    assert_eq!(rig.file("web", "volumes/info/labels"), "k=\"one\"");
    rig.apply(labelled("two"));
    let files = ["volumes/info/labels", "volumes/info/k", "volumes/all/labels"];
    let changed = || files.map(|file| rig.file("web", file)) == ["k=\"two\"", "two", "k=\"two\""];
    rig.until("the file has the new label", changed).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_knows_its_names_and_its_newest_address() {
    let rig = Rig::new(Images::All);
    let container = json!([{"name": "a", "image": "shop:1"}]);
    rig.apply(pod("first", container.clone()));
    rig.until_status("first", "Running", |_| true).await;
    rig.apply(with(pod("rabbit-0", container), json!({"subdomain": "mq"})));
    rig.until_status("rabbit-0", "Running", |_| true).await;
    let line = |address: &Value| {
        let address = address.as_str().unwrap();
        format!("{address}\trabbit-0.mq.shop.svc.cluster.local\trabbit-0\n")
    };
    let first = rig.status("rabbit-0")["podIP"].clone();
    assert!(rig.file("rabbit-0", "hosts").contains(&line(&first)));
    // Deleting the first pod frees its IP address for the next sandbox.
    rig.delete("first");
    rig.until("the first pod is gone", || !rig.servers.has("first")).await;
    rig.kill_sandbox().await;
    rig.until_status("rabbit-0", "Running", |status| {
        status["podIP"] != first && status["containerStatuses"][0]["ready"] == true
    })
    .await;
    let second = rig.status("rabbit-0")["podIP"].clone();
    let hosts = rig.file("rabbit-0", "hosts");
    assert!(hosts.contains(&line(&second)) && !hosts.contains(&line(&first)));
}

#[tokio::test(start_paused = true)]
async fn a_path_without_its_variable_is_a_fault_of_the_container() {
    let cases = [
        ("$(NOPE)", "missing value for NOPE"),
        ("$(UP)", "unable to provision SubPath `../x`: must not contain '..'"),
        ("$(ROOT)", "error SubPath `/x` must not be an absolute path"),
    ];
    let env = json!([{"name": "UP", "value": "../x"}, {"name": "ROOT", "value": "/x"}]);
    for (path, why) in cases {
        let rig = Rig::new(Images::All);
        let mount = json!({"name": "v", "mountPath": "/v", "subPathExpr": path});
        let container =
            json!({"name": "a", "env": env, "image": "shop:1", "volumeMounts": [mount]});
        let volumes = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
        rig.apply(with(pod("web", json!([container])), volumes));
        rig.until_status("web", "Pending", |status| {
            let waiting = &status["containerStatuses"][0]["state"]["waiting"];
            waiting["reason"] == "CreateContainerConfigError" && waiting["message"] == why
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_fills_the_disk_is_evicted() {
    let rig = Rig::new(Images::All);
    let limits = json!({"limits": {"ephemeral-storage": "1Ki"}});
    let container = json!({"name": "a", "image": "shop:1", "resources": limits});
    rig.apply(pod("web", json!([container])));
    rig.until_status("web", "Running", |_| true).await;
    let id = rig.sim.list().await.unwrap().containers.remove(0).id;
    rig.sim.write(&id, LogStream::Stdout, &"x".repeat(2000));
    rig.until_status("web", "Failed", |status| status["reason"] == "Evicted").await;
    let why = "Pod ephemeral local storage usage exceeds the total limit of containers 1Ki. ";
    assert_eq!(rig.status("web")["message"], why);
    rig.until_event("Evicted", why).await;
    // The evicted pod's containers and files are removed, but its status still shows how it terminated.
    rig.until_nothing_exists().await;
    rig.until("its files are gone", || rig.file("web", "hosts").is_empty()).await;
    rig.after(Duration::from_secs(60)).await;
    let status = rig.status("web");
    assert_eq!(status["reason"], "Evicted");
    let state = &status["containerStatuses"][0]["state"];
    assert!(state["terminated"].is_object(), "{state}");
}

#[tokio::test(start_paused = true)]
async fn a_volume_has_the_files_of_its_image() {
    let rig = Rig::new(Images::remote(["shop:1", "model:1"]));
    let volume = |image: &str| json!([{"name": "v", "image": {"reference": image}}]);
    let mount = json!([{"name": "v", "mountPath": "/v"}]);
    let container = json!([{"name": "a", "image": "shop:1", "volumeMounts": mount}]);
    let with_image = |name: &str, image: &str| {
        with(pod(name, container.clone()), json!({"volumes": volume(image)}))
    };
    rig.apply(with_image("web", "model:1"));
    rig.apply(with_image("lost", "gone:1"));
    rig.until_status("web", "Running", |_| true).await;
    assert_eq!(rig.file("web", "volumes/v/name"), "model:1");
    rig.until_status("lost", "Pending", |status| {
        let waiting = &status["containerStatuses"][0]["state"]["waiting"];
        waiting["reason"] == "ImagePullBackOff"
    })
    .await;
    rig.until_event("Failed", "Failed to pull image \"gone:1\"").await;
}

#[tokio::test(start_paused = true)]
async fn a_token_is_renewed_in_place_when_it_is_old_or_the_ca_changes() {
    let rig = Rig::new(Images::All);
    let trust = |ca: &str| {
        rig.servers.put("configmaps/shop/kube-root-ca.crt", json!({"data": {"ca.crt": ca}}))
    };
    let file = |name: &str| rig.file("web", &format!("volumes/kube.api-access/{name}"));
    trust("first");
    let pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
    rig.apply(with(pod, json!({"automountServiceAccountToken": null})));
    rig.until_status("web", "Running", |_| true).await;
    assert_eq!([file("ca.crt"), file("namespace")], ["first", "shop"]);
    let first = file("token");
    rig.after(Duration::from_secs(600)).await;
    assert_eq!(file("token"), first);
    trust("second");
    rig.until("the CA is new", || file("ca.crt") == "second").await;
    let second = file("token");
    assert_ne!(second, first);
    rig.servers.go_away();
    rig.after(Duration::from_secs(3700)).await;
    assert_eq!(file("token"), second);
    rig.servers.come_back();
    rig.until("the token is new", || file("token") != second).await;
}

#[tokio::test(start_paused = true)]
async fn binary_data_makes_files_and_no_variables() {
    for prefix in ["", "P_"] {
        let rig = Rig::new(Images::All);
        let map = json!({"data": {"T": "text"}, "binaryData": {"raw": "/w==", "word": "aGk="}});
        rig.servers.put("configmaps/shop/bin", map);
        let from = json!([{"prefix": prefix, "configMapRef": {"name": "bin"}}]);
        let container = json!({"name": "a", "image": "shop:1", "envFrom": from});
        let volumes = json!({"volumes": [{"name": "v", "configMap": {"name": "bin"}}]});
        rig.apply(with(pod("web", json!([container])), volumes));
        rig.until_status("web", "Running", |_| true).await;
        assert_eq!(rig.file("web", "volumes/v/word"), "hi");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_that_finds_its_pod_busy_follows_when_the_pod_is_idle() {
    let rig = Rig::new(Images::All);
    rig.sim.hold(RuntimeOperation::StartContainer);
    let secret = json!({"secretName": "tls", "optional": true});
    let volumes = json!({"volumes": [{"name": "v", "secret": secret}]});
    let pod = pod("web", json!([{"name": "a", "image": "shop:1"}]));
    rig.apply(with(pod, volumes));
    rig.until("the start is under way", || rig.sim.calls(RuntimeOperation::StartContainer) > 0)
        .await;
    rig.servers.put("secrets/shop/tls", json!({"data": {"key": "aGk="}}));
    // One refresh is due in this time, and the next is not before the check.
    rig.after(Duration::from_secs(45)).await;
    rig.sim.release(RuntimeOperation::StartContainer);
    rig.after(Duration::from_secs(5)).await;
    assert_eq!(rig.file("web", "volumes/v/key"), "hi");
}
