//! Tests that a one-replica Deployment on a ReadWriteOnce claim or a host path never has two writers, under any node
//! fault. Each container keeps appending its own ID to a file in the volume, so an overlap shows in the data.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, PODS_MAX, condition, summary, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::world::World;
use skiff_tests::{given, wait};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
/// The writer's script. It ignores SIGTERM, like a database that is slow to shut down.
const WRITER: &str =
    "read me </proc/sys/kernel/random/uuid; while echo $me >>/data/log; do sleep 0.1; done";
const WRITERS: [&str; 3] = ["recreate", "rolling", "host-path"];
/// The node with the data. The server is on the host of `n0`.
const NODE: usize = 1;
const NAME: &str = "n1";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Power,
    /// The network link goes down, but the containers keep running.
    Cable,
    DockerStopped,
}

/// What happens to the pods while their node is unreachable.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Pods {
    Stay,
    /// The pods are deleted, as when their toleration of an unreachable node expires.
    Deleted,
    ForceDeleted,
}

mod full {
    use super::*;

    #[test]
    fn twenty_power_cuts_never_give_two_writers() {
        let mut site = Site::new();
        // Replace the pod after every second power cut, to keep the restart backoff short.
        for pods in [Pods::Stay, Pods::Deleted, Pods::Stay, Pods::ForceDeleted].repeat(5) {
            site.survive(Fault::Power, pods);
        }
    }

    #[test]
    fn a_stopped_docker_or_an_eviction_never_gives_two_writers() {
        let mut site = Site::new();
        site.survive(Fault::DockerStopped, Pods::Stay);
        site.survive(Fault::Cable, Pods::Deleted);
    }

    #[test]
    fn two_power_cuts_and_a_cable_pull_never_give_two_writers() {
        let mut site = Site::new();
        site.survive(Fault::Power, Pods::Stay);
        site.survive(Fault::Power, Pods::Deleted);
        site.survive(Fault::Cable, Pods::ForceDeleted);
        site.a_restore_brings_the_workload_to_another_node();
    }
}

struct Site {
    world: World,
    /// The file that each of the [`WRITERS`] appends to.
    logs: Vec<PathBuf>,
}

impl Site {
    fn new() -> Self {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(2)), 2);
        world.start_agent(0, &[]);
        world.start_agent(NODE, &[]);
        let (cluster, api) = (&world.cluster, world.cluster.api());
        cluster.wait_for_nodes(2);
        cluster.skiff("cordon n0").ok();
        for (name, strategy) in [("recreate", "Recreate"), ("rolling", "RollingUpdate")] {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            api.create(CLAIMS, &json!({"metadata": {"name": name}, "spec": spec}));
            let mut set = writer(name, json!({"persistentVolumeClaim": {"claimName": name}}));
            set["spec"]["strategy"] = json!({"type": strategy});
            api.create(DEPLOYMENTS, &set);
        }
        let dir = cluster.temp_dir().join("host-path");
        let volume = json!({"hostPath": {"path": dir, "type": "DirectoryOrCreate"}});
        let mut pinned = writer("host-path", volume);
        pinned["spec"]["template"]["spec"]["nodeSelector"] =
            json!({"kubernetes.io/hostname": NAME});
        api.create(DEPLOYMENTS, &pinned);
        let mut reader = writer("reader", json!({"hostPath": {"path": cluster.temp_dir()}}));
        let container = &mut reader["spec"]["template"]["spec"]["containers"][0];
        container["command"][2] = given::FOREVER.into();
        container["volumeMounts"][0]["readOnly"] = true.into();
        api.create(DEPLOYMENTS, &reader);
        for app in WRITERS.into_iter().chain(["reader"]) {
            cluster.wait_for_pods("default", &format!("app={app}"), 1);
        }
        cluster.skiff("uncordon n0").ok();
        let dirs = [directory(cluster, NAME, "recreate"), directory(cluster, NAME, "rolling"), dir];
        let logs = dirs.map(|dir| dir.join("log")).to_vec();
        Self { world, logs }
    }

    fn survive(&mut self, fault: Fault, pods: Pods) {
        let before: Vec<String> = self
            .logs
            .iter()
            .map(|log| {
                wait::until("the pod writes", PODS_MAX, || turns(log).pop().ok_or_else(String::new))
            })
            .collect();
        self.fail(fault);
        let delete = "delete pods -l role=writer --wait=false";
        match pods {
            Pods::Stay => self.is_ready_on_the_other_node("reader"),
            Pods::Deleted => drop(self.world.cluster.skiff(delete).ok()),
            Pods::ForceDeleted => {
                let force = format!("{delete} --force --grace-period 0");
                self.world.cluster.skiff(&force).ok();
            }
        }
        self.repair(fault);
        for ((app, log), before) in WRITERS.iter().zip(&self.logs).zip(before) {
            wait::until(&format!("{app} writes again"), PODS_MAX, || {
                let is_new = turns(log).last() != Some(&before);
                is_new.then_some(()).ok_or_else(|| before.clone())
            });
            let cluster = &self.world.cluster;
            cluster.wait_for_pods("default", &format!("app={app}"), 1);
            assert_one_writer(log);
        }
        // Check Docker directly: a force-deleted pod no longer appears in the API but could still be writing.
        let docker = self.world.docker(NODE);
        for (app, log) in WRITERS.iter().zip(&self.logs) {
            wait::until(&format!("{app} has one container"), PODS_MAX, || {
                let ps = ["ps", "--filter", "label=io.skiff.container", "--format", "{{.Names}}"];
                let names = docker.invoke(&ps).result()?;
                let count = names.lines().filter(|name| name.contains(app)).count();
                (count == 1).then_some(()).ok_or(names)
            });
            assert_one_writer(log);
        }
        println!("{fault:?}, {pods:?}: one writer at a time");
    }

    /// Injects a fault on the node, and waits until the controllers have reacted to the loss of all writer pods.
    fn fail(&mut self, fault: Fault) {
        match fault {
            Fault::Cable => self.world.hosts().plug(NODE, "down"),
            Fault::Power => {
                self.world.hosts().plug(NODE, "down");
                self.world.cluster.agent(NAME).kill();
                let docker = self.world.docker(NODE);
                docker.kill(&docker.containers(&[], false));
            }
            Fault::DockerStopped => self.world.dockerd(NODE).stop(),
        }
        let cluster = &self.world.cluster;
        for app in WRITERS {
            wait::until(&format!("{app} waits, or is replaced"), PODS_MAX, || {
                let set = cluster.api().get(&format!("{DEPLOYMENTS}/{app}"));
                let pods = cluster.pods("default", &format!("app={app}"));
                let has_reacted = condition(&set, "ReplacementWaiting") == "True" || pods.len() > 1;
                has_reacted.then_some(()).ok_or_else(|| pods.iter().map(summary).collect())
            });
        }
    }

    fn repair(&mut self, fault: Fault) {
        match fault {
            Fault::Cable => self.world.hosts().plug(NODE, "up"),
            Fault::Power => {
                self.world.hosts().plug(NODE, "up");
                self.world.start_agent(NODE, &[]);
            }
            Fault::DockerStopped => self.world.dockerd(NODE).start_again(),
        }
        self.world.cluster.wait_for_nodes(2);
    }

    fn is_ready_on_the_other_node(&self, app: &str) {
        wait::until(&format!("{app} is ready on n0"), PODS_MAX, || {
            let pods = self.world.cluster.pods("default", &format!("app={app}"));
            let serves =
                |pod: &Value| pod["spec"]["nodeName"] == "n0" && condition(pod, "Ready") == "True";
            let found = pods.iter().any(serves).then_some(());
            found.ok_or_else(|| pods.iter().map(summary).collect())
        });
    }

    fn a_restore_brings_the_workload_to_another_node(&mut self) {
        let backup = "volume backup recreate --to node/n0";
        self.world.cluster.skiff(backup).ok();
        self.fail(Fault::Power);
        let cluster = &self.world.cluster;
        let events = cluster.skiff("get events").ok();
        assert!(events.contains("skiff volume restore recreate -n default"), "{events}");
        cluster.skiff("volume restore recreate -n default").ok();
        self.is_ready_on_the_other_node("recreate");
        let restored = directory(cluster, "n0", "recreate").join("log");
        assert_eq!(turns(&restored)[0], turns(&self.logs[0])[0]);
    }
}

fn writer(name: &str, mut volume: Value) -> Value {
    volume["name"] = "data".into();
    let mut set = given::deployment(name, 1, WRITER);
    let template = &mut set["spec"]["template"];
    if WRITERS.contains(&name) {
        template["metadata"]["labels"]["role"] = "writer".into();
    }
    let spec = &mut template["spec"];
    spec["terminationGracePeriodSeconds"] = 3.into();
    spec["volumes"] = json!([volume]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    set
}

/// The host directory that holds a claim's data.
fn directory(cluster: &Cluster, node: &str, claim: &str) -> PathBuf {
    let name = text(&cluster.api().get(&format!("{CLAIMS}/{claim}"))["spec"]["volumeName"]);
    let volume = cluster.api().get(&format!("/api/v1/persistentvolumes/{name}"));
    cluster.temp_dir().join(node).join(text(&volume["spec"]["local"]["path"]))
}

/// The IDs of the containers that wrote to a file, in order, with consecutive duplicates removed.
fn turns(log: &std::path::Path) -> Vec<String> {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let mut turns: Vec<String> = lines.map(str::to_owned).collect();
    turns.dedup();
    turns
}

fn assert_one_writer(log: &std::path::Path) {
    let turns = turns(log);
    let writers: BTreeSet<_> = turns.iter().collect();
    assert_eq!(turns.len(), writers.len(), "two containers wrote to {} at once", log.display());
}
