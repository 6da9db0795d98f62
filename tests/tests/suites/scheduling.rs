//! Scheduler tests on three hosts: a gang with anti-affinity, preemption within a disruption budget, and rebalancing
//! onto a new node.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::api::{Api, Call};
use skiff_tests::cluster::{Cluster, condition, text};
use skiff_tests::hosts::Hosts;
use skiff_tests::world::World;
use skiff_tests::{given, wait};

const PODS: &str = "/api/v1/namespaces/default/pods";
const EVENTS: &str = "/api/v1/namespaces/default/events";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
const GROUPS: &str = "/apis/scheduling.k8s.io/v1beta1/namespaces/default/podgroups";
const WAIT_MAX: Duration = Duration::from_secs(60);

fn wrong_objects_are_refused(api: &Api) {
    wait_for(api, CLASSES, "system-node-critical");
    api.create(CLASSES, &json!({"metadata": {"name": "usual"}, "globalDefault": true}));
    let cases = [
        (PODS, json!({"spec": {"priorityClassName": "x"}}), "no PriorityClass with name x"),
        (PODS, json!({"spec": {"topologySpreadConstraints": [{}]}}), "maxSkew"),
        (CLASSES, json!({"globalDefault": true}), "usual is already marked"),
        (GROUPS, json!({"spec": {}}), "exactly one of"),
        (GROUPS, json!({"spec": {"schedulingPolicy": {"gang": {}}}}), "minCount"),
        (GROUPS, json!({"spec": {"disruptionMode": {"all": {}}}}), "not supported"),
    ];
    for (path, mut object, words) in cases {
        object["metadata"]["name"] = "wrong".into();
        let said = api.send(&Call::post(path, &object)).message();
        assert!(said.contains(words), "{words} in {said}");
    }
}

fn away_from_the_gang() -> Value {
    json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
        [{"labelSelector": {"matchLabels": {"app": "gang"}}, "topologyKey": "kubernetes.io/hostname"}]}})
}

fn nodes(pods: &[Value]) -> Vec<String> {
    let mut nodes: Vec<_> = pods.iter().map(|pod| text(&pod["spec"]["nodeName"])).collect();
    nodes.sort();
    nodes
}

fn wait_for(api: &Api, path: &str, words: &str) {
    wait::until(words, WAIT_MAX, || {
        let all = api.get(path).to_string();
        all.contains(words).then_some(()).ok_or(all)
    });
}

mod full {
    use super::*;

    #[test]
    fn pods_are_placed_by_their_groups_terms_and_priorities() {
        let mut world = World::without_nodes(Cluster::server_on(Hosts::new(3)), 3);
        world.start_agent(0, &[]);
        let (cluster, api) = (&world.cluster, world.cluster.api());
        wrong_objects_are_refused(&api);
        let mut web = given::deployment("web", 3, given::FOREVER);
        web["metadata"]["annotations"] = json!({"skiff.io/rebalance": "true"});
        api.create(DEPLOYMENTS, &web);
        cluster.wait_for_pods("default", "app=web", 3);

        let mut gang = given::deployment("gang", 2, given::FOREVER);
        let spec = &mut gang["spec"]["template"]["spec"];
        spec["schedulingGroup"] = json!({"podGroupName": "gang"});
        spec["affinity"] = away_from_the_gang();
        api.create(DEPLOYMENTS, &gang);
        wait_for(&api, PODS, "not found");
        api.create(GROUPS, &json!({"metadata": {"name": "gang"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 2}}}}));
        wait_for(&api, GROUPS, "but only 1 fit");
        assert_eq!(nodes(&cluster.pods("default", "app=gang")), ["", ""]);
        world.start_agent(1, &[]);
        let both = nodes(&world.cluster.wait_for_pods("default", "app=gang", 2));
        assert_eq!(both, ["n0", "n1"]);
        assert_eq!(
            condition(&api.get(&format!("{GROUPS}/gang")), "PodGroupInitiallyScheduled"),
            "True"
        );

        let budget = json!({"minAvailable": 2, "selector": {"matchLabels": {"app": "gang"}}});
        api.create(BUDGETS, &json!({"metadata": {"name": "gang"}, "spec": budget}));
        api.create(CLASSES, &json!({"metadata": {"name": "high"}, "value": 9}));
        let mut urgent = given::pod("urgent", given::FOREVER);
        urgent["spec"]["priorityClassName"] = "high".into();
        urgent["spec"]["affinity"] = away_from_the_gang();
        assert_eq!(api.create(PODS, &urgent)["spec"]["priority"], 9);
        wait_for(&api, PODS, "No preemption: The disruption budget gang");
        let relax = Call::merge(&format!("{BUDGETS}/gang"), &json!({"spec": {"minAvailable": 1}}));
        assert_eq!(api.send(&relax).status, 200);
        world.cluster.wait_for_pods("default", "app=urgent", 1);
        wait_for(&api, EVENTS, "Preempted by pod");

        world.start_agent(2, &[]);
        wait_for(&api, EVENTS, "Rebalanced");
        wait::until("each node has a replica", WAIT_MAX, || {
            let found = nodes(&world.cluster.pods("default", "app=web"));
            (found == ["n0", "n1", "n2"]).then_some(()).ok_or(format!("{found:?}"))
        });
    }
}
