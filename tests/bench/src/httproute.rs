//! Benchmarks creating an HTTPRoute, whose CRD has many CEL rules, on Skiff and on kube-apiserver with etcd.

use std::path::Path;
use std::time::Duration;

use rustix::process::Pid;
use serde_json::{Value, json};
use skiff_tests::api::{Api, Call, Identity};
use skiff_tests::cluster::Cluster;
use skiff_tests::kube_apiserver::KubeApiserver;
use skiff_tests::wait;

use crate::api::result_rows;
use crate::load::{self, Until};
use crate::machine;
use crate::report::Row;

const ROUTES: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes";
const CONNECTIONS: usize = 16;
const ROUND: Until = Until::Elapsed(Duration::from_secs(4));

/// Runs the benchmark. `bundle` is a YAML file that contains Gateway API's CRD for HTTPRoutes.
pub(crate) fn rows(bundle: Option<&Path>) -> Vec<Row> {
    let Some(bundle) = bundle else {
        return vec![Row::absent("create HTTPRoute", "needs --bundle FILE")];
    };
    let text = std::fs::read_to_string(bundle).expect("read the bundle");
    let definition = text
        .split("\n---")
        .filter_map(|part| serde_yaml::from_str::<Value>(part).ok())
        .find(|definition| definition["spec"]["names"]["kind"] == "HTTPRoute")
        .expect("the bundle defines HTTPRoute");
    let skiff = Cluster::server();
    let mut rows = measure("Skiff", skiff.identity_of(0), &[skiff.server.pid()], &definition);
    drop(skiff);
    let reference = KubeApiserver::start();
    let processes = [reference.server.pid(), reference.etcd.pid()];
    rows.extend(measure(
        "kube-apiserver and etcd",
        Identity::of(&reference.kubeconfig()),
        &processes,
        &definition,
    ));
    rows
}

fn measure(name: &str, identity: Identity, processes: &[Pid], definition: &Value) -> Vec<Row> {
    let api = Api::new(identity.clone());
    api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition);
    wait::until("a CEL rule refuses a relative path", Duration::from_secs(60), || {
        let response = api.try_send(&create("invalid", "api"))?;
        (response.status == 422).then_some(()).ok_or_else(|| response.text())
    });
    let servers = [identity];
    let round = |round: usize| {
        let before = machine::cpu_of(processes);
        let call = move |number| create(&format!("r{round}-{number}"), "/api");
        let result = load::drive(&servers, CONNECTIONS, ROUND, 201, call);
        (result, machine::cpu_of(processes).saturating_sub(before))
    };
    // Warm up. kube-apiserver also delays creates during the first seconds of a CRD.
    round(0);
    result_rows(&format!("create HTTPRoute, {name}"), &[1, 2, 3].map(round), None)
}

fn create(name: &str, path: &str) -> Call {
    let header = json!({"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "x-tier", "value": "api"}]}});
    let route = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": {"name": name},
        "spec": {"parentRefs": [{"name": "public"}], "hostnames": ["shop.example.com"], "rules": [
            {"matches": [{"path": {"value": path}}], "filters": [header], "backendRefs": [{"name": "api", "port": 80}]},
            {"backendRefs": [{"name": "front", "port": 80}]},
        ]},
    });
    Call::post(ROUTES, &route)
}
