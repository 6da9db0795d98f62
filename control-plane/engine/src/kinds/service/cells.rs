//! The `kubectl get` cells of a Service.

use skiff_api::replicas;
use skiff_objects::{Service, ServicePort};

use crate::kinds::balancer;
use crate::kinds::column::or_none;

pub(super) fn address(service: &Service) -> &str {
    let of_replicas = service.metadata().annotations().get(replicas::ADDRESSES);
    of_replicas.unwrap_or_else(|| or_none(service.spec().cluster_ip()))
}

/// The `Port(s)` cell: `80/TCP`, or `80:30080/TCP` with a node port.
pub(super) fn ports(service: &Service) -> String {
    let port = |port: &ServicePort| {
        let inner = port.port();
        let outer = match port.node_port() {
            0 => String::new(),
            outer => format!(":{outer}"),
        };
        format!("{inner}{outer}/{}", port.protocol())
    };
    let ports: Vec<String> = service.spec().ports().iter().map(port).collect();
    or_none(&ports.join(",")).to_owned()
}

pub(super) fn selector(service: &Service) -> String {
    let pairs = service.spec().selector().iter().map(|(key, value)| format!("{key}={value}"));
    or_none(&pairs.collect::<Vec<_>>().join(",")).to_owned()
}

/// The `External-IP` cell.
pub(super) fn external(service: &Service) -> String {
    let own: Vec<_> = service.spec().external_ips().iter().collect();
    match service.spec().type_() {
        "ExternalName" => service.spec().external_name().to_owned(),
        "LoadBalancer" => {
            let given = balancer::addresses(service.status().load_balancer());
            let both = [given, own.join(",")];
            let both: Vec<String> = both.into_iter().filter(|cell| !cell.is_empty()).collect();
            if both.is_empty() {
                return "<pending>".to_owned();
            }
            both.join(",")
        }
        _ => or_none(&own.join(",")).to_owned(),
    }
}
