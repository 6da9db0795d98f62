//! Sends what a real agent sends for a pod's start: a token request, two statuses and three Events. Pods never end.

use std::sync::Arc;

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::given::BUSYBOX;

use crate::node::{Agent, TIME};

/// A list, or a watch event.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Pods {
    items: Vec<Pod>,
    object: Pod,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    namespace: String,
    name: String,
    uid: String,
}

impl Agent {
    pub(crate) async fn run_pods(self: &Arc<Self>) {
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", self.name);
        let take = |lines: &[u8]| {
            let all = serde_json::Deserializer::from_slice(lines)
                .into_iter::<Pods>()
                .map(|pods| pods.expect("pods"))
                .flat_map(|pods| pods.items.into_iter().chain([pods.object]));
            for Pod { metadata } in all.filter(|pod| !pod.metadata.uid.is_empty()) {
                let mut known = self.pods.lock().expect("a lock");
                if known.insert(metadata.uid.clone()) {
                    let ip = format!("{}.{}", *self.range.borrow(), known.len() + 1);
                    tokio::spawn(Arc::clone(self).start_pod(metadata, ip));
                }
            }
        };
        self.client.follow(&path, take).await;
    }

    async fn start_pod(self: Arc<Self>, pod: Metadata, ip: String) {
        let Metadata { namespace, name, uid } = &pod;
        let base = format!("/api/v1/namespaces/{namespace}");
        let report = |ip: Option<&str>| {
            let path = format!("{base}/pods/{name}/status?fieldManager=skiff-agent");
            let patch = json!({"metadata": {"uid": uid}, "status": self.pod_status(uid, ip)});
            Call::with(
                Method::PATCH,
                &path,
                "application/strategic-merge-patch+json",
                patch.to_string(),
            )
        };
        let event = |number: u8, reason: &str, message: &str| {
            let event = json!({
                "metadata": {"name": format!("{name}.{number:016x}"), "namespace": namespace},
                "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": name, "uid": uid,
                    "fieldPath": "spec.containers{main}"},
                "type": "Normal", "reason": reason, "message": message, "source": {"component": "kubelet", "host": self.name},
                "reportingComponent": "kubelet", "reportingInstance": self.name,
                "firstTimestamp": TIME, "lastTimestamp": TIME, "count": 1,
            });
            Call::post(&format!("{base}/events?fieldManager=skiff-agent"), &event)
        };
        let token = json!({"spec": {"expirationSeconds": 3607,
            "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid}}});
        let calls = [
            report(None),
            Call::post(&format!("{base}/serviceaccounts/default/token"), &token),
            Call::get(&format!("{base}/configmaps/kube-root-ca.crt")),
            event(1, "Pulled", &format!("Container image {BUSYBOX:?} already present on machine")),
            event(2, "Created", "Created container: main"),
            event(3, "Started", "Started container main"),
            report(Some(&ip)),
        ];
        for call in calls {
            self.client.send(&call).await;
        }
    }

    /// The status of a running pod, or without an address that of a starting one.
    fn pod_status(&self, uid: &str, ip: Option<&str>) -> Value {
        let runs = ip.is_some();
        let conditions = [
            ("Initialized", true),
            ("Ready", runs),
            ("ContainersReady", runs),
            ("PodScheduled", true),
        ];
        let conditions = conditions.map(|(kind, holds)| json!({
            "type": kind, "status": if holds { "True" } else { "False" }, "lastTransitionTime": TIME,
            "reason": (!holds).then_some("ContainersNotReady"),
        }));
        let mut container = json!({"name": "main", "image": BUSYBOX, "imageID": "", "ready": runs, "started": runs,
            "restartCount": 0, "lastState": {}, "state": {"waiting": {"reason": "ContainerCreating"}}});
        if runs {
            container["state"] = json!({"running": {"startedAt": TIME}});
            container["containerID"] = json!(format!("docker://{uid:0>64}"));
            container["imageID"] = json!(format!("docker://sha256:{:064}", 1));
            container["resources"] = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
        }
        json!({
            "phase": if runs { "Running" } else { "Pending" }, "conditions": conditions, "containerStatuses": [container],
            "hostIP": self.address, "hostIPs": [{"ip": self.address}], "startTime": TIME, "qosClass": "Burstable",
            "podIP": ip, "podIPs": ip.map(|ip| json!([{"ip": ip}])),
        })
    }

    /// The answer to the leader's request for resource usage.
    pub(crate) fn usage(&self) -> String {
        const USAGE: &str =
            r#"{"cpuNanocores":1000000,"cpuTotalNanos":1000000000,"memoryBytes":10000000}"#;
        let pods = self.pods.lock().expect("a lock");
        let pods = pods
            .iter()
            .map(|uid| format!(r#""{uid}":{{"main":{USAGE}}}"#))
            .collect::<Vec<_>>()
            .join(",");
        format!(r#"{{"windowMillis":15000,"node":{USAGE},"pods":{{{pods}}}}}"#)
    }
}
