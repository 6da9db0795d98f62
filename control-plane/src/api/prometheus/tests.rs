use serde_json::{Value, json};
use skiff_api::stats::NodeStats;
use skiff_api::usage::NodeUsage;
use skiff_api::{Key, Kind, Object, Revision};
use skiff_engine::State;

use super::page::{Labels, Page};
use super::report::Report;
use super::{kubelet, objects};

fn pod(name: &str, node: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "uid": name},
        "spec": {"nodeName": node, "containers": [{"name": "main", "image": "web:1"}]},
    })
}

fn state(pods: &[Value]) -> State {
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "uid": "n1"}});
    let all = pods.iter().chain([&node]);
    State::restore(Revision(1), all.map(|value| Object::from_value(value.clone()).unwrap()))
}

/// The lines of a page that start with `prefix`.
fn series(page: Page, prefix: &str) -> Vec<String> {
    let text = page.text().unwrap();
    text.lines().filter(|line| line.starts_with(prefix)).map(str::to_owned).collect()
}

fn report(state: &State, stats: NodeStats) -> Report {
    Report::new(state, state.get(&Key::cluster(Kind::Node, "n1")).unwrap(), stats)
}

#[test]
fn a_node_reports_only_on_the_containers_of_its_own_pods() {
    let state = state(&[pod("own", "n1"), pod("foreign", "n2")]);
    let claimed = json!({
        "containers": {"main": {"cpuNanos": 1_500_000_000}, "invented": {"cpuNanos": 1}},
        "interfaces": {"eth0\n": {}, "longer-than-linux-allows": {}},
    });
    let stats = json!({"pods": {"own": claimed, "foreign": claimed, "unknown": claimed}});
    let mut page = Page::default();
    kubelet::cadvisor(&mut page, &report(&state, serde_json::from_value(stats).unwrap()));
    let expected = r#"container_cpu_usage_seconds_total{container="main",image="web:1",namespace="shop",pod="own"} 1.5"#;
    assert_eq!(series(page, "container_"), [expected]);
}

#[test]
fn an_older_agent_provides_cpu_and_memory_only() {
    let usage = json!({"cpuNanocores": 1, "cpuTotalNanos": 500_000_000, "memoryBytes": 7});
    let usage = json!({"windowMillis": 500, "node": usage, "pods": {"own": {"main": usage}}});
    let usage: NodeUsage = serde_json::from_value(usage).unwrap();
    let mut page = Page::default();
    kubelet::cadvisor(&mut page, &report(&state(&[pod("own", "n1")]), usage.into()));
    let labels = r#"{container="main",image="web:1",namespace="shop",pod="own"}"#;
    let expected = [
        format!("container_cpu_usage_seconds_total{labels} 0.5"),
        format!("container_memory_working_set_bytes{labels} 7"),
    ];
    assert_eq!(series(page, "container_"), expected);
}

#[test]
fn a_node_without_counters_has_a_scrape_error() {
    let (mut page, labels) = (Page::default(), Labels::of([("node", "n1")]));
    kubelet::resource(&mut page, &labels, &report(&state(&[]), NodeStats::default()));
    assert_eq!(series(page, "resource_"), [r#"resource_scrape_error{node="n1"} 1"#]);
}

#[test]
fn labels_and_statuses_cannot_add_or_repeat_series() {
    let mut odd = pod("p", "n1");
    odd["metadata"]["labels"] = json!({"a.b/partOf": "first", "a_b_part_of": "second"});
    let status = json!({"name": "main", "state": {"waiting": {"reason": "a\"} 1\nup 0\\"}}});
    odd["status"] = json!({"containerStatuses": [status, status, {"name": "invented"}]});
    let state = state(&[odd]);
    for (name, labels) in [
        ("kube_pod_labels", r#"label_a_b_part_of="first",namespace="shop",pod="p",uid="p""#),
        (
            "kube_pod_container_status_waiting_reason",
            r#"container="main",namespace="shop",pod="p",reason="a\"} 1\nup 0\\",uid="p""#,
        ),
    ] {
        assert_eq!(series(objects::page(&state), name), [format!("{name}{{{labels}}} 1")]);
    }
}
