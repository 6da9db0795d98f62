//! Tests of the gateway on a server without nodes, using Services with manually created endpoints.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_tests::api::{ApiResponse, Call, Connection};
use skiff_tests::cluster::{Cluster, UP_MAX, free_address};
use skiff_tests::kubectl::Kubectl;
use skiff_tests::{upstream, wait};
use tokio::runtime::Runtime;

const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";

/// Timeout for a canary to reach its verdict: three one-second steps, on a loaded machine.
const JUDGED_MAX: Duration = Duration::from_secs(60);

struct Fixture {
    cluster: Cluster,
    gateway: String,
    admin: String,
    access_log: PathBuf,
    runtime: Runtime,
    // Declared last so that it is dropped last: the gateway writes its access log to this directory.
    _folder: tempfile::TempDir,
}

impl Fixture {
    /// Starts a server with a gateway, and creates one Service for each (name, backend address) pair.
    fn start(services: &[(&str, SocketAddr)]) -> Self {
        let (gateway, secure, admin) = (free_address(), free_address(), free_address());
        let folder = tempfile::tempdir().expect("a temporary folder");
        let access_log = folder.path().join("access.log");
        let cluster = Cluster::server_with(&[
            &format!("--gateway={gateway},{secure}"),
            &format!("--gateway-admin={admin}"),
            &format!("--gateway-access-log={}", access_log.display()),
        ]);
        let api = cluster.api();
        for (name, server) in services {
            let port = json!({"name": "web", "port": 80, "targetPort": "http"});
            let service = json!({"metadata": {"name": name}, "spec": {"ports": [port]}});
            api.create(SERVICES, &service);
            api.create(SLICES, &slice(name, *server));
        }
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        Self { cluster, gateway, admin, access_log, runtime, _folder: folder }
    }

    fn ask(&self, path: &str) -> Result<ApiResponse, String> {
        self.ask_at(&self.gateway, path)
    }

    fn ask_at(&self, address: &str, path: &str) -> Result<ApiResponse, String> {
        self.runtime.block_on(async {
            let mut connection = Connection::plain(address).await?;
            connection.send(&Call::get(path)).await
        })
    }

    /// Fetches `path` from the gateway's admin port.
    fn told(&self, path: &str) -> String {
        let answer = self.ask_at(&self.admin, path).expect("an answer");
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        answer.text()
    }

    /// Waits for the access log line of a request for `path`, and returns it.
    fn logged(&self, path: &str) -> Value {
        wait::until(&format!("{path} is in the log"), UP_MAX, || {
            let log = fs::read_to_string(&self.access_log).map_err(|why| why.to_string())?;
            // Ignore a partially written last line.
            let whole = log.rfind('\n').map_or("", |end| &log[..end]);
            let lines: Result<Vec<_>, _> =
                whole.lines().map(serde_json::from_str::<Value>).collect();
            let mut lines = lines.map_err(|why| why.to_string())?.into_iter();
            lines.find(|line| line["path"] == path).ok_or(log)
        })
    }

    fn until_says(&self, path: &str, text: &str) {
        wait::until("the gateway leads there", UP_MAX, || {
            let answer = self.ask(path)?;
            if answer.text() == text {
                Ok(())
            } else {
                Err(format!("{} {}", answer.status, answer.text()))
            }
        });
    }

    /// Sends requests through the gateway until the canary status starts with `phase`.
    fn until_judged(&self, phase: &str) {
        let path = format!("{INGRESSES}/web");
        wait::until("the canary is judged", JUDGED_MAX, || {
            for _ in 0..50 {
                self.ask("/")?;
            }
            let ingress = self.cluster.api().get(&path);
            let status = &ingress["metadata"]["annotations"]["gateway.skiff.io/canary-status"];
            let status = status.as_str().unwrap_or_default();
            if status.starts_with(phase) {
                Ok(())
            } else {
                Err(format!("its status is {status:?}"))
            }
        });
    }
}

fn slice(service: &str, server: SocketAddr) -> Value {
    json!({
        "metadata": {"name": service, "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "ports": [{"name": "web", "port": server.port(), "protocol": "TCP"}],
        "endpoints": [{"addresses": [server.ip().to_string()], "conditions": {"ready": true}}],
    })
}

fn ingress(annotations: &Value, paths: &[(&str, &str)]) -> Value {
    let path = |(path, service): &(&str, &str)| {
        json!({"path": path, "pathType": "Prefix",
            "backend": {"service": {"name": service, "port": {"number": 80}}}})
    };
    let paths: Vec<Value> = paths.iter().map(path).collect();
    json!({"metadata": {"name": "web", "annotations": annotations},
        "spec": {"rules": [{"http": {"paths": paths}}]}})
}

#[test]
fn a_server_without_nodes_serves_an_ingress_and_ends_when_told_to() {
    let services = ["old", "new"].map(|name| (name, upstream::fixed_response(200, name)));
    let mut fixture = Fixture::start(&services);
    let paths = [("/", "old"), ("/new", "new"), ("/lost", "nobody"), ("/named", "new")];
    let mut web = ingress(&json!({}), &paths);
    web["spec"]["rules"][0]["http"]["paths"][3]["backend"]["service"]["port"] =
        json!({"name": "web"});
    fixture.cluster.api().create(INGRESSES, &web);
    fixture.until_says("/", "old");
    fixture.until_says("/new/1", "new");
    fixture.until_says("/named/1", "new");
    let lost = fixture.ask("/lost").expect("an answer");
    assert_eq!(lost.status, 503, "{}", lost.text());
    assert!(lost.headers.contains_key("x-skiff-reason"), "{:?}", lost.headers);
    assert_eq!(fixture.told("/healthz"), "ok\n");
    let metrics = fixture.told("/metrics");
    let count = "skiff_gateway_requests_total{ingress=\"default/web\",host=\"*\",path=\"/named\",\
        kind=\"Prefix\",service=\"default/new:web\",version=\"stable\",code=\"2xx\"} 1\n";
    assert!(metrics.contains(count), "{metrics}");
    let address = services[1].1.to_string();
    for (path, status, endpoint, tries, reason) in [
        ("/named/1", 200, json!(address), 1, json!(null)),
        ("/lost", 503, json!(null), 0, json!("service-not-found")),
    ] {
        let line = fixture.logged(path);
        let found = (&line["status"], &line["endpoint"], &line["tries"]);
        assert_eq!(found, (&json!(status), &endpoint, &json!(tries)), "{line}");
        assert_eq!(line["reason"], reason, "{line}");
        assert_eq!(line["route"], "default/web", "{line}");
    }
    let status = fixture.cluster.server.terminate(UP_MAX);
    assert!(status.success(), "{}", fixture.cluster.server.log());
}

#[test]
fn a_healthy_canary_is_promoted_and_a_failing_one_is_rolled_back() {
    let services = [
        ("old", upstream::fixed_response(200, "old")),
        ("new", upstream::fixed_response(200, "new")),
        ("bad", upstream::fixed_response(500, "bad")),
    ];
    let fixture = Fixture::start(&services);
    let annotations = json!({
        "gateway.skiff.io/canary-service": "new",
        "gateway.skiff.io/canary-auto": "true",
        "gateway.skiff.io/canary-auto-step": "50",
        "gateway.skiff.io/canary-auto-interval": "1s",
        "gateway.skiff.io/canary-auto-requests": "20",
    });
    let api = fixture.cluster.api();
    api.create(INGRESSES, &ingress(&annotations, &[("/", "old")]));
    fixture.until_judged("promoted: new ");
    fixture.until_says("/", "new");

    let kubectl = Kubectl::all(&fixture.cluster.kubeconfig()).pop().expect("there is one");
    let next = "annotate ingress web --overwrite gateway.skiff.io/canary-service=bad";
    let said = kubectl.run(next);
    assert_eq!(said.code, 0, "{}", said.err);
    fixture.until_judged("rolled back: bad ");
    fixture.until_says("/", "old");
    let described = kubectl.run("describe ingress web");
    for reason in ["CanaryStarted", "CanaryAdvanced", "CanaryPromoted", "CanaryRolledBack"] {
        assert!(described.out.contains(reason), "{reason} is not in\n{}", described.out);
    }
}

#[test]
fn writing_an_ingress_warns_about_annotations_that_are_not_honoured() {
    let fixture = Fixture::start(&[]);
    let write = |class: &str| {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let ingress = json!({"metadata": {"name": class}, "spec": {"ingressClassName": class, "defaultBackend": backend}});
        fixture.cluster.api().create(INGRESSES, &ingress);
        let annotation = "nginx.ingress.kubernetes.io/auth-url=https://sso.test";
        fixture.cluster.skiff(&format!("annotate ingress {class} {annotation}")).err
    };
    assert_eq!(write("other"), "");
    let warning = write("skiff");
    assert!(warning.contains("auth-url") && warning.contains("not served"), "{warning}");
}
