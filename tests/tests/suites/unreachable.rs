//! Nodes of which nothing is heard for a while: an agent that was stopped in order, one that was
//! killed, a cable that was out. Whatever ran before runs on as it was, and what was started in its
//! place is gone within a minute.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::cluster::{condition, summary, text};
use skiff_tests::given::{self, FOREVER};
use skiff_tests::hosts::Hosts;
use skiff_tests::wait;
use skiff_tests::world::World;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const NODES: usize = 3;
const REPLICAS: u32 = 6;

/// An agent that was stopped in order is away for longer than a node may be silent.
const UPGRADE: Duration = Duration::from_secs(7);

/// Three seconds of silence, and the start of some containers.
const REPLACED_MAX: Duration = Duration::from_secs(20);

/// Until what was started in the place of others is gone.
const TIDY_MAX: Duration = Duration::from_secs(60);

struct Town {
    world: World,
    /// The containers that ran before anything happened, and since when.
    before: BTreeMap<String, String>,
}

#[test]
fn pods_of_an_unreachable_node_keep_running_and_their_replacements_are_deleted() {
    let mut town = Town::new();
    town.an_agent_is_stopped_and_nothing_happens();
    town.an_agent_is_killed_and_its_pods_are_replaced();
    town.a_cable_is_out_and_pods_are_replaced();
    town.all_is_as_before();
}

impl Town {
    fn new() -> Self {
        let world = World::new(Hosts::new(NODES), NODES, &[]);
        let web = given::deployment("web", REPLICAS, FOREVER);
        world.cluster.api().create(DEPLOYMENTS, &web);
        world
            .cluster
            .wait_for_pods("default", "app=web", REPLICAS as usize);
        // Nobody owns the pods that are on each node from the start.
        assert_eq!(world.pods().len(), NODES);
        let before = running(&world);
        assert_eq!(
            before.len(),
            2 * (REPLICAS as usize + NODES),
            "and sandboxes"
        );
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
        // Else these replacements would pass for those of the next node.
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

    /// Waits until as many pods as are wanted serve elsewhere. Nothing may be deleted for that.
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
            let same = |one: &(&String, &String)| now.get(one.0) == Some(one.1);
            let lost: Vec<_> = self.before.iter().filter(|one| !same(one)).collect();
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

/// All containers of all hosts that run, and since when.
fn running(world: &World) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for node in 0..NODES {
        let engine = world.docker(node);
        for id in engine.containers(&[], false) {
            let since = engine.invoke(&["inspect", "--format", "{{.State.StartedAt}}", &id]);
            // One that is on its way out may be gone by now.
            if since.code == 0 {
                all.insert(id, since.out);
            }
        }
    }
    all
}

fn ready_of(world: &World, node: usize) -> Value {
    let node = world.cluster.api().get(&format!("/api/v1/nodes/n{node}"));
    let conditions = node["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    let mut ready = conditions.filter(|condition| condition["type"] == "Ready");
    ready.next().cloned().unwrap_or_default()
}

fn said(pods: &[Value]) -> String {
    pods.iter().map(summary).collect::<Vec<_>>().join("; ")
}
