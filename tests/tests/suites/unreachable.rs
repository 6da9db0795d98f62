//! Tests of temporarily unreachable nodes: an agent that is stopped gracefully, an agent that is killed, and a link
//! failure. The original containers must keep running, and any replacement pods must be removed within a minute of the
//! node's return.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, condition, summary, text};
use skiff_tests::given::{self, FOREVER};
use skiff_tests::hosts::Hosts;
use skiff_tests::wait;
use skiff_tests::world::{World, echo};

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const NODES: usize = 3;
const REPLICAS: u32 = 6;

/// How long a gracefully stopped agent stays down. This exceeds the heartbeat timeout.
const UPGRADE: Duration = Duration::from_secs(7);

/// Timeout for pods to be replaced: three seconds of missed heartbeats, plus container startup.
const REPLACED_MAX: Duration = Duration::from_secs(60);

/// Timeout for replacement pods to be removed after the node returns.
const TIDY_MAX: Duration = Duration::from_secs(60);

struct Fixture {
    world: World,
    /// The containers that were running before any fault, with their start times.
    before: BTreeMap<String, String>,
}

impl Fixture {
    fn new() -> Self {
        let world = World::new(Hosts::new(NODES), NODES, &[]);
        let web = given::deployment("web", REPLICAS, FOREVER);
        world.cluster.api().create(DEPLOYMENTS, &web);
        world.cluster.wait_for_pods("default", "app=web", REPLICAS as usize);
        // Each node also starts with one pod that has no owner.
        assert_eq!(world.pods().len(), NODES);
        let before = running(&world);
        assert_eq!(before.len(), REPLICAS as usize + NODES);
        Self { world, before }
    }

    fn an_agent_is_stopped_and_nothing_happens(&mut self) {
        let status = self.world.cluster.agent("n1").terminate(UPGRADE);
        assert!(status.success(), "{status}");
        let cluster = &self.world.cluster;
        wait::until("the node's agent is expected back", UPGRADE, || {
            let ready = ready_of(&self.world, 1);
            let told = ready["reason"] == "AgentStopped";
            told.then_some(()).ok_or(ready.to_string())
        });
        wait::throughout("all pods serve, and no other is made", UPGRADE, || {
            let pods = cluster.pods("default", "");
            let ready = pods.iter().filter(|pod| condition(pod, "Ready") == "True");
            let all = REPLICAS as usize + NODES;
            let whole = pods.len() == all && ready.count() == all;
            whole.then_some(()).ok_or_else(|| said(&pods))
        });
        self.start_agent(1);
    }

    fn an_agent_is_killed_and_its_pods_are_replaced(&mut self) {
        self.world.cluster.agent("n2").kill();
        self.wait_until_replaced(2);
        self.start_agent(2);
        // Wait until these replacement pods are gone, or they would be mistaken for replacements in the next fault.
        self.all_is_as_before();
    }

    fn a_cable_is_out_and_pods_are_replaced(&mut self) {
        self.world.hosts().plug(1, "down");
        self.wait_until_replaced(1);
        let said = self.world.cluster.skiff("describe node n1").ok();
        assert!(said.contains("No heartbeat from the agent since"), "{said}");
        assert!(said.contains("will be deleted if"), "{said}");
        self.world.hosts().plug(1, "up");
        self.world.cluster.wait_for_nodes(NODES);
    }

    fn start_agent(&mut self, node: usize) {
        self.world.start_agent(node, &[]);
        self.world.cluster.wait_for_nodes(NODES);
    }

    /// Waits until the desired number of pods is ready on other nodes. The original pods do not have to be deleted for
    /// that.
    fn wait_until_replaced(&self, node: usize) {
        let name = format!("n{node}");
        wait::until("all replicas serve elsewhere", REPLACED_MAX, || {
            let pods = self.world.cluster.pods("default", "app=web");
            let serves = |pod: &&Value| {
                text(&pod["spec"]["nodeName"]) != name && condition(pod, "Ready") == "True"
            };
            let whole = pods.iter().filter(serves).count() >= REPLICAS as usize;
            whole.then_some(()).ok_or_else(|| said(&pods))
        });
    }

    fn all_is_as_before(&self) {
        wait::until("the replacements are gone", TIDY_MAX, || {
            let now = running(&self.world);
            let same = |pod: &(&String, &String)| now.get(pod.0) == Some(pod.1);
            let lost: Vec<_> = self.before.iter().filter(|pod| !same(pod)).collect();
            assert_eq!(lost, [], "stopped or started anew");
            let pods = self.world.cluster.pods("default", "");
            let whole = now.len() == self.before.len() && pods.len() == REPLICAS as usize + NODES;
            whole.then_some(()).ok_or_else(|| said(&pods))
        });
        for pod in self.world.cluster.pods("default", "") {
            let restarts = &pod["status"]["containerStatuses"][0]["restartCount"];
            assert_eq!(*restarts, json!(0), "{}", summary(&pod));
            assert_eq!(condition(&pod, "Ready"), "True", "{}", summary(&pod));
        }
    }
}

/// The running containers on all hosts, with their start times.
fn running(world: &World) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for node in 0..NODES {
        let docker = world.docker(node);
        for id in docker.containers(&[], false) {
            let since = docker.invoke(&["inspect", "--format", "{{.State.StartedAt}}", &id]);
            // A terminating container may have been removed since it was listed.
            if since.code == 0 {
                all.insert(id, since.out);
            }
        }
    }
    all
}

fn ready_of(world: &World, node: usize) -> Value {
    let node = world.cluster.api().get(&format!("/api/v1/nodes/n{node}"));
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == "Ready").cloned().unwrap_or_default()
}

fn said(pods: &[Value]) -> String {
    pods.iter().map(summary).collect::<Vec<_>>().join("; ")
}

mod full {
    use super::*;

    /// How long an unreachable node is observed: several heartbeat timeouts.
    const OBSERVED: Duration = Duration::from_secs(15);

    #[test]
    fn a_node_that_reaches_only_followers_stays_unreachable_until_its_link_returns() {
        let world = three_servers_with_pods();
        let cluster = &world.cluster;
        let leader = cluster.leader();
        // The test reads from the first server, so that one is never cut off.
        let node = if leader == 1 { 2 } else { 1 };
        let pod_path = format!("/api/v1/namespaces/default/pods/p{node}");
        let observe = || {
            let pod = cluster.api().get(&pod_path);
            json!({"node": ready_of(&world, node), "pod": pod["status"]})
        };

        world.hosts().cut(leader, node);
        let marked = wait::until("the node's pod is lost", REPLACED_MAX, || {
            let seen = observe();
            let is_lost =
                seen["node"]["status"] == "Unknown" && seen["pod"]["reason"] == "NodeLost";
            is_lost.then(|| seen.clone()).ok_or(seen.to_string())
        });
        wait::throughout("the node and its pod stay marked", OBSERVED, || {
            let seen = observe();
            (seen == marked).then_some(()).ok_or(seen.to_string())
        });

        world.hosts().mend(leader, node);
        cluster.wait_for_nodes(NODES);
        cluster.wait_for_pods("default", "", NODES);
    }

    /// Starts a server, an agent and a pod on each host.
    fn three_servers_with_pods() -> World {
        let mut cluster = Cluster::server_on(Hosts::new(NODES));
        cluster.join_server();
        cluster.join_server();
        cluster.wait_for_servers(NODES);
        let mut world = World::without_nodes(cluster, NODES);
        (0..NODES).for_each(|node| world.start_agent(node, &[]));
        world.cluster.wait_for_nodes(NODES);
        for node in 0..NODES {
            world.create_pod("default", node, echo(&format!("p{node}")));
        }
        world.cluster.wait_for_pods("default", "", NODES);
        world
    }

    #[test]
    fn pods_of_an_unreachable_node_keep_running_and_their_replacements_are_deleted() {
        let mut fixture = Fixture::new();
        fixture.an_agent_is_stopped_and_nothing_happens();
        fixture.an_agent_is_killed_and_its_pods_are_replaced();
        fixture.a_cable_is_out_and_pods_are_replaced();
        fixture.all_is_as_before();
    }
}
