//! Tests of APIServices. The extension API server authenticates and authorizes as Kubernetes' library does: by the
//! ConfigMap `extension-apiserver-authentication` and by SubjectAccessReviews.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use serde_json::{Value, json};
use skiff_tests::api::{Api, Call, Identity};
use skiff_tests::cluster::{Cluster, text};
use skiff_tests::process::Process;
use skiff_tests::receiver::Received;
use skiff_tests::{clients, wait};

use super::server::{Handler, Server};
use super::{SETTLED_MAX, assert_prints, output, wait_for};

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const AUTHENTICATION: &str =
    "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
const COWS: &str = "/apis/farm.test/v1/namespaces/farm/cows";
const NAMESPACE: &str = "/api/v1/namespaces/farm";

/// Serves metrics, and stores the cows of the namespace `farm`.
struct Extension {
    kubeconfig: PathBuf,
    /// The ConfigMap's data, as of the latest connection.
    trust: Mutex<Value>,
    cows: Mutex<BTreeMap<String, Value>>,
}

impl Extension {
    fn api(&self) -> Api {
        Api::new(Identity::of(&self.kubeconfig))
    }

    fn setting(&self, name: &str) -> String {
        let list = text(&self.trust.lock().expect("the settings")[format!("requestheader-{name}")]);
        text(&serde_json::from_str::<Value>(&list).expect("a JSON list")[0])
    }

    fn may_list(&self, request: &Received, group: &str, resource: &str) -> bool {
        let header = |name| &request.headers[&self.setting(name).to_lowercase()];
        let groups: Vec<_> = header("group-headers").split(',').collect();
        let spec = json!({"user": header("username-headers"), "groups": groups,
            "resourceAttributes": {"verb": "list", "namespace": "default", "group": group, "resource": resource}});
        let review = self
            .api()
            .create("/apis/authorization.k8s.io/v1/subjectaccessreviews", &json!({"spec": spec}));
        review["status"]["allowed"] == true
    }
}

impl Handler for Extension {
    fn verifier(&self) -> Option<Arc<dyn ClientCertVerifier>> {
        let trust = self.api().try_send(&Call::get(AUTHENTICATION)).ok()?.json()["data"].take();
        let mut roots = rustls::RootCertStore::empty();
        let bundle = trust["requestheader-client-ca-file"].as_str()?;
        roots
            .add_parsable_certificates(CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten());
        *self.trust.lock().ok()? = trust;
        WebPkiClientVerifier::builder(roots.into()).build().ok()
    }

    fn respond(&self, request: &Received, client: &[CertificateDer<'_>]) -> (u16, Value) {
        if !String::from_utf8_lossy(&client[0]).contains(&self.setting("allowed-names")) {
            return (401, json!({}));
        }
        let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
        let parts: Vec<&str> = path.split('/').skip(2).collect();
        let mut cows = self.cows.lock().expect("the cows");
        let body = match (request.method.as_str(), &parts[..]) {
            (_, [group, version]) => {
                let resource = match *group {
                    "farm.test" => {
                        json!({"name": "cows", "namespaced": true, "kind": "Cow", "verbs": ["create", "list", "watch", "delete"]})
                    }
                    _ => {
                        json!({"name": "services/jobs", "namespaced": true, "kind": "MetricValueList", "verbs": ["get"]})
                    }
                };
                json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": format!("{group}/{version}"), "resources": [resource]})
            }
            (_, [group, _, _, "default", resource, ..])
                if !self.may_list(request, group, resource) =>
            {
                return (403, json!({}));
            }
            (_, [.., "default", "queue"]) if query == "labelSelector=name%3Dmilk" => {
                json!({"items": [{"value": "12"}, {"value": "18"}]})
            }
            (_, [.., "services", "extension", "jobs"]) => json!({"items": [{"value": "1500m"}]}),
            (_, [.., "cows", "headers"]) => json!(request.headers),
            (_, [.., "cows", "moved"]) => return (302, json!({})),
            ("GET", [.., "cows"]) if query.contains("watch=true") => {
                json!({"type": "ADDED", "object": cows.values().next()})
            }
            ("GET", [.., "cows"]) => {
                json!({"apiVersion": "farm.test/v1", "kind": "CowList", "metadata": {}, "items": cows.values().collect::<Vec<_>>()})
            }
            ("POST", [.., "cows"]) => {
                cows.insert(text(&request.json()["metadata"]["name"]), request.json());
                return (201, request.json());
            }
            ("DELETE", [.., "farm", "cows", name]) => json!(cows.remove(*name)),
            _ => return (404, json!({})),
        };
        (200, body)
    }
}

/// Starts the extension API server, and waits until the APIServices with these names are available.
fn start(cluster: &Cluster, names: &[&str]) -> Server {
    let (trust, cows) = Default::default();
    let server = Server::start(
        &cluster.api(),
        Arc::new(Extension { kubeconfig: cluster.kubeconfig(), trust, cows }),
    );
    cluster.api().create("/api/v1/namespaces", &json!({"metadata": {"name": "farm"}}));
    for name in names {
        let (version, group) = name.split_once('.').expect("VERSION.GROUP");
        let spec = json!({"group": group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": server.client_config["service"], "caBundle": server.client_config["caBundle"]});
        cluster.api().create(API_SERVICES, &json!({"metadata": {"name": name}, "spec": spec}));
        wait_for(cluster, &format!("{API_SERVICES}/{name}"), "\"status\":\"True\"");
    }
    server
}

/// Stops the server, and changes the APIService so that the leader checks it at once.
fn kill(cluster: &Cluster, server: &Server, name: &str) {
    server.set_alive(false);
    cluster.skiff(&format!("label apiservice {name} changed=yes")).ok();
    wait_for(cluster, &format!("{API_SERVICES}/{name}"), "FailedDiscoveryCheck");
}

fn wait_until_prints(cluster: &Cluster, line: &str, words: &str) {
    wait::until(line, SETTLED_MAX, || {
        let printed = output(cluster, line);
        printed.contains(words).then_some(()).ok_or(printed)
    });
}

#[test]
fn an_autoscaler_scales_on_an_external_metric() {
    let cluster = Cluster::server();
    let external = "v1beta1.external.metrics.k8s.io";
    let server =
        start(&cluster, &[external, "v1beta2.custom.metrics.k8s.io", "v1beta1.metrics.k8s.io"]);
    assert_prints(&cluster, "kubectl create deployment web --image none", "created");
    let target = json!({"type": "AverageValue", "averageValue": "10"});
    let spec = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 9, "metrics": [
        {"type": "External", "external": {"target": target, "metric": {"name": "queue", "selector": {"matchLabels": {"name": "milk"}}}}},
        {"type": "Object", "object": {"target": target, "metric": {"name": "jobs"}, "describedObject": {"kind": "Service", "name": "extension"}}}]});
    let autoscalers = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
    cluster.api().create(autoscalers, &json!({"metadata": {"name": "web"}, "spec": spec}));
    wait_for(
        &cluster,
        "/apis/apps/v1/namespaces/default/deployments/web/scale",
        r#""spec":{"replicas":3}"#,
    );
    // The custom metric is 1500m before the scaling, and 500m per pod after it.
    wait_for(&cluster, autoscalers, "500m\"");

    kill(&cluster, &server, external);
    let changed = json!({"spec": {"metrics": [spec["metrics"][0]]}});
    assert_eq!(
        cluster.api().send(&Call::merge(&format!("{autoscalers}/web"), &changed)).status,
        200
    );
    assert_eq!(cluster.api().send(&Call::delete(NAMESPACE)).status, 200);
    wait_for(&cluster, autoscalers, &format!("APIService {external} is not available"));
    wait_for(&cluster, NAMESPACE, "NotFound");
    assert_eq!(cluster.api().get("/apis/metrics.k8s.io/v1beta1/nodes")["kind"], "NodeMetricsList");
}

#[test]
fn requests_are_authorized_and_forwarded_across_a_ca_rotation() {
    let cluster = Cluster::server();
    let server = start(&cluster, &["v1.farm.test"]);
    let cow = json!({"apiVersion": "farm.test/v1", "kind": "Cow", "metadata": {"name": "bella", "namespace": "farm"}});
    cluster.api().create(COWS, &cow);
    wait_until_prints(&cluster, "kubectl get cows -n farm", "bella");
    wait_until_prints(&cluster, "$SKIFF_BIN get cows -n farm", "bella");
    assert_eq!(cluster.api().get("/apis/farm.test")["preferredVersion"]["version"], "v1");
    assert!(
        cluster.api().send(&Call::get(&format!("{COWS}/moved"))).message().contains("redirect")
    );
    let nobody = Api::new(Identity::anonymous(&cluster.kubeconfig()));
    assert_eq!(nobody.send(&Call::get(COWS)).status, 401);

    let as_ann =
        format!("kubectl --as ann --as-group vets --token secret get --raw {COWS}/headers");
    assert_prints(&cluster, &as_ann, "cannot get resource \"cows\" in API group \"farm.test\"");
    assert_prints(
        &cluster,
        "kubectl -n farm create rolebinding ann --user ann --clusterrole cluster-admin",
        "created",
    );
    let headers = output(&cluster, &as_ann);
    assert!(
        headers.contains(r#""x-remote-group":"vets,system:authenticated","x-remote-user":"ann""#),
        "{headers}"
    );
    assert!(!headers.contains("secret") && !headers.contains("impersonate"), "{headers}");
    let reader = "kubectl -n kube-system create rolebinding ann --user ann --role extension-apiserver-authentication-reader";
    assert_prints(
        &cluster,
        &format!("{reader} && kubectl --as ann get --raw {AUTHENTICATION}"),
        "X-Remote-User",
    );

    let mut kubectl = Command::new(clients::installed("kubectl-1.37/bin/kubectl"));
    kubectl.env("KUBECONFIG", cluster.kubeconfig()).args([
        "--as=ann",
        "get",
        "--raw",
        &format!("{COWS}?watch=true"),
    ]);
    let mut watch = Process::start("watch", &mut kubectl, cluster.temp_dir());
    wait::until("the event is streamed", SETTLED_MAX, || {
        watch.log().contains("bella").then_some(()).ok_or_else(|| watch.log())
    });
    assert!(watch.runs());
    cluster.skiff("delete rolebinding ann -n farm").ok();
    watch.ended(SETTLED_MAX);

    let trusted = || {
        cluster
            .api()
            .try_send(&Call::get(AUTHENTICATION))
            .map(|map| text(&map.json()["data"]["requestheader-client-ca-file"]))
    };
    let old = trusted().expect("the front-proxy CA");
    for (line, count) in [("cluster rotate-ca", 2), ("cluster rotate-ca --finish", 1)] {
        wait::until(line, SETTLED_MAX, || cluster.skiff(line).result());
        wait::until("the CAs are published", SETTLED_MAX, || {
            let bundle = trusted()?;
            (bundle != old && bundle.matches("BEGIN ").count() == count).then_some(()).ok_or(bundle)
        });
        wait_for(&cluster, COWS, "bella");
    }

    kill(&cluster, &server, "v1.farm.test");
    assert_eq!(cluster.api().send(&Call::delete(NAMESPACE)).status, 200);
    assert_eq!(cluster.api().send(&Call::get(COWS)).status, 503);
    assert_prints(
        &cluster,
        "kubectl get apiservices",
        "default/extension   False (FailedDiscoveryCheck)",
    );
    assert_prints(&cluster, "kubectl api-resources", "deployments");
    // At this level, kubectl logs the aggregated discovery document.
    assert_prints(&cluster, "kubectl api-versions -v=10", "Stale");
    wait_until_prints(&cluster, "$SKIFF_BIN status", "skiff delete apiservice/v1.farm.test");
    wait_for(&cluster, NAMESPACE, "APIService v1.farm.test is not available");
    wait_for(&cluster, NAMESPACE, "ContentRemoved");
    server.set_alive(true);
    wait_for(&cluster, NAMESPACE, "NotFound");
    wait_for(&cluster, COWS, "\"items\":[]");
}
