//! Tests which images are needed, copied and dropped.

use skiff_api::Revision;
use skiff_api::image::record::Blob;

use super::*;

fn record(name: &str) -> Record {
    let config = Blob { digest: [1; 32].into(), size: 1 };
    Record { name: name.into(), platform: "linux/amd64".into(), config, layers: Vec::new() }
}

fn stored(name: &str, text: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"record": text},
        "metadata": {"namespace": NAMESPACE, "name": format!("{PREFIX}{name}")}})
}

fn state(values: impl IntoIterator<Item = Value>) -> State {
    State::restore(Revision(1), values.into_iter().map(|value| Object::from_value(value).unwrap()))
}

#[test]
fn pods_and_workloads_need_the_images_that_they_can_go_back_to() {
    let spec = |image: &str| {
        json!({"containers": [{"name": "c", "image": image}],
        "initContainers": [{"name": "i", "image": "tool:1"}],
        "volumes": [{"name": "v", "image": {"reference": "model:1"}}]})
    };
    let meta = json!({"namespace": "shop", "name": "web"});
    let workload = |kind: &str, image: &str| json!({"apiVersion": "apps/v1", "kind": kind, "metadata": meta, "spec": {"template": {"spec": spec(image)}}});
    let state = state([
        workload("Deployment", "web:2"),
        workload("ReplicaSet", "docker.io/library/web:1"),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec("bare")}),
    ]);
    let expected = ["bare:latest", "model:1", "tool:1", "web:1", "web:2"]
        .map(|name| format!("docker.io/{name}"));
    assert_eq!(needed(&state, crate::kinds::pod_template), expected.into());
}

#[test]
fn ready_nodes_with_room_replace_missing_copies() {
    let record = record("web:1");
    // `c` has a copy, `d` has one and is down, `f` has a full disk, and `-` is empty.
    for (nodes, expected) in [("ccc-", "012"), ("---c", "013"), ("dcc--", "0123"), ("fcc-", "123")]
    {
        let node = |(name, kind): (usize, char)| {
            let condition = |name: &str, is_true: bool| json!({"type": name, "status": if is_true { "True" } else { "False" }});
            let names: Vec<_> =
                "cd".contains(kind).then(|| record.copy_mark()).into_iter().collect();
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name.to_string()},
                "status": {"images": [{"names": names}], "conditions": [condition("Ready", kind != 'd'), condition("DiskPressure", kind == 'f')]}})
        };
        let state =
            state(nodes.char_indices().map(node).chain([stored("a", &json!(record).to_string())]));
        let names = (0..nodes.len()).map(|name| name.to_string());
        let assigned: String =
            names.filter(|name| !assignment(&state, name).records.is_empty()).collect();
        assert_eq!(assigned, expected, "{nodes}");
    }
}

#[test]
fn a_damaged_record_stops_deletions() {
    assert!(assignment(&state([]), "0").is_complete);
    assert!(!assignment(&state([stored("a", "{")]), "0").is_complete);
}
