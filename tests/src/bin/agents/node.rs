//! One simulated agent: its Node, and the watches and polls that a real agent keeps.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::{condition, text};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::client::{Client, random};

/// The time in all statuses. The servers do not rely on the clocks of agents.
pub(crate) const TIME: &str = "2026-01-01T00:00:00Z";
/// What every agent watches for its routes, DNS and firewall rules.
const SHARED: [&str; 4] = [
    "/api/v1/nodes?view=routing",
    "/api/v1/services?",
    "/apis/discovery.k8s.io/v1/endpointslices?",
    "/apis/networking.k8s.io/v1/networkpolicies?",
];

pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    pub(crate) client: Client,
    pub(crate) welcomed: Notify,
    pub(crate) servers_changed: Notify,
    /// The first three bytes of the pod range, once the Node is ready.
    pub(crate) range: watch::Sender<String>,
    /// The uids of the pods that were started.
    pub(crate) pods: Mutex<BTreeSet<String>>,
    node_changed: Notify,
}

impl Agent {
    pub(crate) fn new(name: String, number: u16, client: Client) -> Self {
        let [high, low] = number.to_be_bytes();
        Self {
            name,
            address: Ipv4Addr::new(127, 1, high, low),
            client,
            welcomed: Notify::new(),
            servers_changed: Notify::new(),
            range: watch::Sender::default(),
            pods: Mutex::default(),
            node_changed: Notify::new(),
        }
    }

    /// Starts the agent's tasks, and waits until it has registered and has its lists.
    pub(crate) async fn start(self: Arc<Self>) {
        let agent = Arc::clone(&self);
        tokio::spawn(async move {
            let own = format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}", agent.name);
            let watch = agent.client.follow(&own, |lines| {
                if !lines.starts_with(br#"{"type":"BOOKMARK""#) {
                    agent.node_changed.notify_one();
                }
            });
            tokio::join!(watch, agent.maintain_node(), agent.run_pods());
        });
        for path in SHARED {
            let (agent, (listed, is_listed)) =
                (Arc::clone(&self), tokio::sync::oneshot::channel::<()>());
            let mut listed = Some(listed);
            tokio::spawn(async move { agent.client.follow(path, |_| drop(listed.take())).await });
            is_listed.await.unwrap_or_default();
        }
        drop(self.range.subscribe().wait_for(|range| !range.is_empty()).await);
    }

    /// Passes the address of each server to `connect`, again and again.
    pub(crate) async fn poll_servers(&self, mut connect: impl FnMut(String)) {
        loop {
            let list = self.client.json(&Call::get("/skiff/v1/servers")).await;
            for server in list["servers"].as_array().expect("servers") {
                connect(text(&server["address"]));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            let interval = Duration::from_secs(30).mul_f64(0.75 + random() / 2.0);
            timeout(interval, self.servers_changed.notified()).await.unwrap_or_default();
        }
    }

    async fn maintain_node(&self) {
        let (name, [.., high, low]) = (&self.name, self.address.octets());
        let path = format!("/api/v1/nodes/{name}");
        let metadata = json!({"metadata": {
            "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64"},
            "annotations": {"network.skiff.io/mode": "auto", "network.skiff.io/vtep": format!("02:00:00:00:{high:02x}:{low:02x}")},
        }});
        self.client
            .send(&Call::merge(&format!("{path}?fieldManager=skiff-agent"), &metadata))
            .await;
        loop {
            let node = self.client.json(&Call::get(&path)).await;
            if let Some(range) =
                node["spec"]["podCIDR"].as_str().and_then(|range| range.strip_suffix(".0/24"))
                && condition(&node, "Ready") != "True"
            {
                self.range.send_replace(range.to_owned());
                let call = Call::merge(
                    &format!("{path}/status?fieldManager=skiff-agent"),
                    &self.status(range),
                );
                self.client.send(&call).await;
            }
            drop(node);
            timeout(Duration::from_secs(60), self.node_changed.notified())
                .await
                .unwrap_or_default();
        }
    }

    fn status(&self, range: &str) -> Value {
        let kinds = [
            "MemoryPressure",
            "DiskPressure",
            "PIDPressure",
            "Ready",
            "NetworkUnavailable",
            "NetworkDegraded",
        ];
        let conditions = kinds.map(|kind| json!({
            "type": kind, "status": if kind == "Ready" { "True" } else { "False" }, "reason": "SimulatedAgentIsHealthy",
            "message": "the simulated agent has no problems", "lastHeartbeatTime": TIME, "lastTransitionTime": TIME,
        }));
        let resources =
            json!({"cpu": "8", "memory": "32Gi", "pods": "110", "ephemeral-storage": "100Gi"});
        let id = format!("{:032x}", self.address.to_bits());
        json!({"status": {
            "conditions": conditions, "capacity": resources, "allocatable": resources,
            "addresses": [
                {"type": "InternalIP", "address": self.address},
                {"type": "Hostname", "address": self.name},
                {"type": "PodNetworkProbe", "address": format!("{range}.254")},
            ],
            "nodeInfo": {
                "machineID": id, "systemUUID": id, "bootID": id, "kernelVersion": "6.1.0", "osImage": "Debian GNU/Linux 12",
                "containerRuntimeVersion": "simulated://1", "kubeletVersion": "v1.34.0", "kubeProxyVersion": "",
                "operatingSystem": "linux", "architecture": "amd64",
            },
        }})
    }
}
