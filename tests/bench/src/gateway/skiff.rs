//! Runs Skiff for the gateway benchmark: a server with a gateway, and Services with manually created endpoints instead
//! of pods.

use std::net::SocketAddr;

use serde_json::{Value, json};
use skiff_tests::cluster::Cluster;

use super::SERVICES;
use super::backends::Backends;
use super::proxy::{self, Proxy};
use super::tls::{HOST, Tls};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SERVICES_PATH: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";

#[expect(
    clippy::unnecessary_wraps,
    reason = "all proxies share this signature, and the others may not be installed"
)]
pub(super) fn start(backends: &Backends, _: usize) -> Option<Proxy> {
    let address = proxy::address();
    let cluster = Cluster::server_with(&[&format!("--gateway={address}")]);
    route(&cluster, backends, &ingress());
    Some(Proxy::skiff(cluster, address))
}

#[expect(clippy::unnecessary_wraps, reason = "all proxies share this signature")]
pub(super) fn start_with_tls(backends: &Backends, tls: &Tls) -> Option<Proxy> {
    let address = proxy::address();
    let cluster = Cluster::server_with(&[&format!("--gateway={address},{}", tls.address)]);
    let files = json!({"tls.crt": tls.certificate, "tls.key": tls.key});
    let secret =
        json!({"metadata": {"name": "shop"}, "type": "kubernetes.io/tls", "stringData": files});
    cluster.api().create(SECRETS, &secret);
    let mut ingress = ingress();
    ingress["spec"]["tls"] = json!([{"hosts": [HOST], "secretName": "shop"}]);
    // One rule for the host with TLS, and one for the plain requests that show when the gateway is ready.
    let plain = ingress["spec"]["rules"][0].take();
    ingress["spec"]["rules"] = json!([{"host": HOST, "http": plain["http"]}, plain]);
    route(&cluster, backends, &ingress);
    Some(Proxy::skiff(cluster, address))
}

fn route(cluster: &Cluster, backends: &Backends, ingress: &Value) {
    let api = cluster.api();
    // Create the Ingress last, so that the endpoints exist from the start and get no slow start.
    for (name, servers) in backends.services() {
        let ports = json!([{"port": 80}]);
        let service = json!({"metadata": {"name": name}, "spec": {"ports": ports}});
        api.create(SERVICES_PATH, &service);
        for (number, server) in servers.iter().enumerate() {
            api.create(SLICES, &slice(name, number, *server));
        }
    }
    api.create(INGRESSES, ingress);
}

/// An EndpointSlice for one backend. Each backend needs its own slice, because their ports differ.
fn slice(service: &str, number: usize, server: SocketAddr) -> Value {
    let labels = json!({"kubernetes.io/service-name": service});
    json!({
        "metadata": {"name": format!("{service}-{number}"), "labels": labels},
        "addressType": "IPv4",
        "ports": [{"name": "", "port": server.port(), "protocol": "TCP"}],
        "endpoints": [{"addresses": [server.ip().to_string()], "conditions": {"ready": true}}],
    })
}

fn ingress() -> Value {
    let paths = SERVICES.map(|name| {
        let service = json!({"name": name, "port": {"number": 80}});
        json!({"path": format!("/{name}"), "pathType": "Prefix", "backend": {"service": service}})
    });
    json!({"metadata": {"name": "shop"}, "spec": {"rules": [{"http": {"paths": paths}}]}})
}
