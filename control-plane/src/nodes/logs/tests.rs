use serde_json::{Value, json};
use skiff_api::Revision;

use super::*;
use crate::identity::pki::Pki;

fn object(version: &str, kind: &str, metadata: &Value, spec: &Value) -> Object {
    let value = json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec});
    Object::from_value(value).unwrap()
}

fn namespace(uid: &str) -> Object {
    let metadata = json!({"name": "shop", "uid": uid});
    object("v1", "Namespace", &metadata, &json!({}))
}

fn owned_by(kind: &str, name: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true}])
}

fn pod() -> Object {
    let metadata = json!({"namespace": "shop", "name": "web-1-a", "uid": "p1",
        "labels": {"app": "web"}, "ownerReferences": owned_by("ReplicaSet", "web-1")});
    let spec = json!({"nodeName": "n1", "containers": [{"name": "main", "image": "i"}]});
    object("v1", "Pod", &metadata, &spec)
}

fn described() -> LoggedPod {
    let metadata = json!({"namespace": "shop", "name": "web-1", "uid": "web-1",
        "ownerReferences": owned_by("Deployment", "web")});
    let set = object("apps/v1", "ReplicaSet", &metadata, &json!({}));
    describe(&pod(), &State::restore(Revision(1), [namespace("s1"), set])).unwrap()
}

#[test]
fn a_receipt_names_the_node_and_the_workload() {
    let pod = described();
    assert_eq!(pod.owners, ["ReplicaSet/web-1", "Deployment/web"]);
    assert_eq!((&*pod.node, &*pod.default_container), ("n1", "main"));
}

#[test]
fn a_node_supplies_logs_only_of_pods_that_were_its_own() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [ours, foreign] = dirs.each_ref().map(|dir| {
        let pki = Pki::open(dir.path(), &Default::default());
        pki.unwrap().authorities()
    });
    let valid = receipt::sign(&described(), ours.signing()).unwrap();
    let of_other_ca = receipt::sign(&described(), foreign.signing()).unwrap();
    let mut moved = described();
    moved.node = "n2".into();
    let moved = receipt::sign(&moved, foreign.signing()).unwrap();
    let (claims, signature) = (moved.rsplit_once('.').unwrap().0, valid.rsplit('.').next());
    let edited = format!("{claims}.{}", signature.unwrap());
    let deleted = State::restore(Revision(1), [namespace("s1")]);
    let recreated = State::restore(Revision(1), [namespace("s2")]);
    let existing = State::restore(Revision(1), [namespace("s1"), pod()]);
    let cases = [
        ("its own pod", "n1", &*valid, &deleted, 1),
        ("another node's receipt", "n2", &valid, &deleted, 0),
        ("an edited receipt", "n2", &edited, &deleted, 0),
        ("another cluster's receipt", "n1", &of_other_ca, &deleted, 0),
        ("no receipt", "n1", "", &deleted, 0),
        ("a new namespace of that name", "n1", &valid, &recreated, 0),
        ("a pod that still exists", "n1", &valid, &existing, 0),
    ];
    for (case, node, receipt, state, expected) in cases {
        let search = Search {
            state,
            authorities: &ours,
            namespace: "shop",
            name: None,
            uid: None,
            owner: Some("Deployment/web"),
            selector: None,
            since: None,
        };
        let runs = ["main", "x&y"]
            .map(|container| KeptRun { container: container.into(), restart_count: 0 });
        let (receipt, runs) = (receipt.to_owned(), runs.to_vec());
        let found = search.verified(node, vec![KeptPod { receipt, runs }]);
        assert_eq!(found.len(), expected, "{case}");
        assert!(found.iter().all(|pod| pod.runs.len() == 1), "{case}");
    }
}

#[test]
fn a_period_has_the_runs_of_an_existing_pod_before_its_current_one() {
    let dir = tempfile::tempdir().unwrap();
    let authorities = Pki::open(dir.path(), &Default::default()).unwrap().authorities();
    let mut restarted = pod().to_value();
    restarted["status"]["containerStatuses"] = json!([{"name": "main", "restartCount": 3,
        "lastState": {"terminated": {"finishedAt": "1970-01-01T00:01:00Z"}}}]);
    let state =
        State::restore(Revision(1), [namespace("s1"), Object::from_value(restarted).unwrap()]);
    let run =
        |restart_count: &u32| KeptRun { container: "main".into(), restart_count: *restart_count };
    // Columns: the period's start in seconds, the runs that the node lists, the result.
    let cases: [(i64, &[u32], &[u32]); 3] =
        [(0, &[], &[2]), (0, &[1, 2, 3], &[1, 2]), (90, &[], &[])];
    for (since, kept, expected) in cases {
        let search = Search {
            state: &state,
            authorities: &authorities,
            namespace: "shop",
            name: None,
            uid: None,
            owner: None,
            selector: None,
            since: Some(Millis(since * 1000)),
        };
        let mut found = vec![DeletedPod { pod: described(), runs: kept.iter().map(run).collect() }];
        search.add_existing(&mut found);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].runs, expected.iter().map(run).collect::<Vec<_>>());
    }
}
