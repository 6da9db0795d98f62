//! The testbed for the rollout and outage benchmarks: three hosts, each with Docker, an agent and a standalone pod, and
//! a Service behind an Ingress. The server runs on the first host. Gateway clients run on the real machine, and cluster
//! IP clients in the first host's pod.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::api::Call;
use skiff_tests::cluster::{condition, text};
use skiff_tests::given::SHOP;
use skiff_tests::hosts::Hosts;
use skiff_tests::steady::{Steady, Stream, StreamStats};
use skiff_tests::world::{Pod, World};
use skiff_tests::{netns, wait};

const NODES: usize = 3;
/// The node that fails. It runs neither the server nor any client.
const LOST: usize = NODES - 1;
const GATEWAY: &str = "--gateway=0.0.0.0:8090";
const GATEWAY_PORT: u16 = 8090;
const PATH: &str = "/users";
/// The number of clients per load stream.
const CLIENTS: usize = 2;
const READY_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for a request to a replica, after which it is retried.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);
const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/default/deployments/web";

/// The running testbed.
pub(crate) struct Testbed {
    world: World,
    replicas: usize,
    gateway: String,
    service: String,
    inside: Pod,
}

/// A running load on both the gateway and the cluster IP.
pub(crate) struct Load {
    outside: Steady,
    inside: Steady,
}

impl Load {
    /// Stops the load and returns the results per stream.
    pub(crate) fn stop(self) -> BTreeMap<String, StreamStats> {
        let mut accounts = self.outside.stop();
        accounts.extend(self.inside.stop());
        accounts
    }
}

impl Testbed {
    /// Builds the testbed with this many replicas, and waits until the Service is reachable on every path.
    pub(crate) fn start(replicas: usize) -> Self {
        let world = World::new(Hosts::new(NODES), NODES, &[GATEWAY]);
        let image = world.cluster.file("shop.tar", "");
        let save = ["save", "--output", &image, SHOP];
        world.cluster.docker.invoke(&save).ok();
        for node in 0..NODES {
            world.docker(node).invoke(&["load", "--input", &image]).ok();
        }
        let api = world.cluster.api();
        api.create("/apis/apps/v1/namespaces/default/deployments", &deployment(replicas));
        let service = api.create("/api/v1/namespaces/default/services", &service());
        api.create("/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress());
        let testbed = Self {
            gateway: format!("{}:{GATEWAY_PORT}", world.hosts().address(0)),
            service: format!("{}:80", text(&service["spec"]["clusterIP"])),
            inside: world.pod("default", "p0"),
            replicas,
            world,
        };
        testbed.wait_until_rolled_out();
        testbed.wait_until_reached();
        testbed
    }

    /// Starts the load: eight clients, each of which sends one request per `interval`.
    pub(crate) fn load(&self, interval: Duration) -> Load {
        let streams = |what: &str, address: &String| {
            [("kept", true), ("new", false)].map(|(how, keep)| Stream {
                name: format!("{what} over {how} connections"),
                keep,
                address: address.clone(),
                path: PATH.to_owned(),
                host: None,
            })
        };
        let (gateway, service) = (&self.gateway, &self.service);
        let outside = |program: &Path| Command::new(program);
        let inside = |program: &Path| self.inside.command(&program.display().to_string());
        Load {
            outside: Steady::start(outside, &streams("gateway", gateway), CLIENTS, interval),
            inside: Steady::start(inside, &streams("ClusterIP", service), CLIENTS, interval),
        }
    }

    /// Waits until one second of load passes without a failure.
    fn wait_until_reached(&self) {
        wait::until("the service is reachable on every path", READY_TIMEOUT, || {
            let load = self.load(Duration::from_millis(10));
            wait::pause(Duration::from_secs(1));
            let accounts = load.stop();
            let failed: u64 = accounts.values().map(|account| account.failed).sum();
            let why = || {
                accounts
                    .iter()
                    .flat_map(|(name, account)| {
                        let first = account.failures.first();
                        first.map(|failure| format!("{name}: {}", failure.why))
                    })
                    .next()
                    .unwrap_or_default()
            };
            if failed == 0 { Ok(()) } else { Err(why()) }
        });
    }

    /// Triggers a rolling update and waits for it to complete.
    pub(crate) fn roll_out(&self, number: usize) {
        let annotations = json!({"bench.skiff.io/update": number.to_string()});
        self.patch(&json!({"template": {"metadata": {"annotations": annotations}}}));
        self.wait_until_rolled_out();
    }

    fn patch(&self, spec: &Value) {
        let patch = Call::merge(DEPLOYMENT, &json!({"spec": spec}));
        let answer = self.world.cluster.api().send(&patch);
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    /// Waits until all replicas are updated and ready, and no old pods remain.
    pub(crate) fn wait_until_rolled_out(&self) {
        let api = self.world.cluster.api();
        wait::until("all replicas are new and ready", READY_TIMEOUT, || {
            let deployment = api.get(DEPLOYMENT);
            let status = &deployment["status"];
            let seen = status["observedGeneration"] == deployment["metadata"]["generation"];
            let all = ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"];
            let whole = all.iter().all(|field| status[field] == self.replicas);
            let pods = self.pods();
            if seen && whole && pods.len() == self.replicas {
                return Ok(());
            }
            Err(format!("{} pods; {status}", pods.len()))
        });
    }

    fn pods(&self) -> Vec<Value> {
        self.world.cluster.pods("default", "app=web")
    }

    /// Simulates a crash by killing one ready pod's container. Picks the pod with the fewest restarts, because repeated
    /// crashes increase its back-off.
    pub(crate) fn kill_a_pod(&self) {
        let pods = self.pods();
        let ready = pods.iter().filter(|pod| condition(pod, "Ready") == "True");
        let restarts =
            |pod: &&Value| pod["status"]["containerStatuses"][0]["restartCount"].as_u64();
        let pod = ready.min_by_key(restarts).expect("a pod is ready");
        let id = text(&pod["status"]["containerStatuses"][0]["containerID"]);
        let id = id.trim_start_matches("docker://").to_owned();
        self.world.docker(node_of(pod)).kill(&[id]);
    }

    /// Simulates a power cut on the last node: its link goes down and its agent is killed without a shutdown notice.
    /// Its containers are killed only when it returns, so that this takes no CPU time from the other hosts now.
    pub(crate) fn lose_a_node(&mut self) {
        self.world.hosts().plug(LOST, "down");
        self.world.cluster.agent(&format!("n{LOST}")).kill();
    }

    /// The number of replicas on the node that will fail.
    pub(crate) fn replicas_at_stake(&self) -> usize {
        let pods = self.pods();
        pods.iter().filter(|pod| node_of(pod) == LOST).count()
    }

    /// Waits until all replicas are ready on the remaining nodes, and each has responded through the cluster IP.
    pub(crate) fn wait_until_served_elsewhere(&self) {
        let namespace = self.inside.namespace();
        let mut pending = wait::until("all replicas are ready elsewhere", READY_TIMEOUT, || {
            let ready = self
                .pods()
                .into_iter()
                .filter(|pod| condition(pod, "Ready") == "True" && node_of(pod) != LOST);
            let names: BTreeSet<_> = ready.map(|pod| text(&pod["metadata"]["name"])).collect();
            let count = names.len();
            (count >= self.replicas).then_some(names).ok_or(format!("only {count} are ready"))
        });
        let service = &self.service;
        netns::inside(&namespace, || {
            wait::closely("each replica has responded", READY_TIMEOUT, || {
                for _ in 0..self.replicas {
                    pending.remove(&replica_behind(service).map_err(|why| why.to_string())?);
                }
                pending.is_empty().then_some(()).ok_or(format!("no response from {pending:?}"))
            });
        });
    }

    /// Restarts the failed node and recreates the replicas, so that it gets its share again.
    pub(crate) fn restore_the_node(&mut self) {
        let docker = self.world.docker(LOST);
        docker.kill(&docker.containers(&[], false));
        self.patch(&json!({"replicas": 0}));
        self.world.hosts().plug(LOST, "up");
        self.world.start_agent(LOST, &[GATEWAY]);
        self.world.cluster.wait_for_nodes(NODES);
        self.world.cluster.wait_for_pods("default", "app=web", 0);
        self.patch(&json!({"replicas": self.replicas}));
        self.wait_until_rolled_out();
    }
}

/// The number of the node to which a pod is bound.
fn node_of(pod: &Value) -> usize {
    let name = text(&pod["spec"]["nodeName"]);
    let number = name.trim_start_matches('n').parse();
    number.expect("the number of a node")
}

/// The name of the replica that serves a new connection to `address`.
fn replica_behind(address: &str) -> Result<String, Box<dyn Error>> {
    let mut stream = TcpStream::connect_timeout(&address.parse()?, RESPONSE_TIMEOUT)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(b"GET /version HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (_, body) = answer.split_once("\r\n\r\n").ok_or("no body")?;
    Ok(text(&serde_json::from_str::<Value>(body)?["instance"]))
}

fn deployment(replicas: usize) -> Value {
    let probe = json!({"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1});
    let labels = json!({"app": "web"});
    json!({
        "metadata": {"name": "web"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {
                    "terminationGracePeriodSeconds": 15,
                    "containers": [{"name": "main", "image": SHOP, "args": ["user"],
                        "ports": [{"containerPort": 8080}], "readinessProbe": probe}],
                },
            },
        },
    })
}

fn service() -> Value {
    json!({"metadata": {"name": "web"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}})
}

fn ingress() -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    json!({"metadata": {"name": "web"}, "spec": {"ingressClassName": "skiff", "rules": [
        {"http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}]}})
}

/// Logs the first few failed requests to stderr.
pub(crate) fn log_failures(name: &str, account: &StreamStats) {
    for failure in account.failures.iter().take(5) {
        eprintln!("{name}: failed after {} ms: {}", failure.took_ms, failure.why);
    }
}

/// Converts a count to `f64` for a result row.
pub(crate) fn count(number: u64) -> f64 {
    u32::try_from(number).map_or(f64::NAN, f64::from)
}
