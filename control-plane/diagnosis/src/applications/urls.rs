//! The addresses at which clients reach an Ingress or a LoadBalancer Service.

use serde::{Deserialize, Serialize};
use skiff_api::gateway::Known;
use skiff_api::json;
use skiff_objects::{Ingress, IngressBackend, LoadBalancerStatus, Service, ServicePort};

/// One way into a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// A URL, or `ADDRESS:PORT` for another protocol than HTTP. It has `*` where any host matches.
    pub url: String,
    /// The name of the Service.
    pub service: String,
}

/// The first address of a load balancer, as a part of a URL.
fn address(balancer: &LoadBalancerStatus) -> Option<String> {
    let first = balancer.ingress().first()?;
    let found = [first.hostname(), first.ip()].into_iter().find(|address| !address.is_empty())?;
    Some(if found.contains(':') { format!("[{found}]") } else { found.to_owned() })
}

fn origin(is_secure: bool, host: &str, port: Option<i64>) -> String {
    match (is_secure, port) {
        (true, None | Some(443)) => format!("https://{host}"),
        (true, Some(port)) => format!("https://{host}:{port}"),
        (false, None | Some(80)) => format!("http://{host}"),
        (false, Some(port)) => format!("http://{host}:{port}"),
    }
}

/// Whether a host name of a TLS entry, which may have a wildcard, covers a host.
fn covers(name: &str, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    name == host || name.strip_prefix("*.").is_some_and(|own| Some(own) == parent)
}

/// The routes of an Ingress, with the ports of the first gateway.
#[must_use]
pub fn routes(ingress: &Ingress, gateways: &[Known]) -> Vec<Route> {
    let gateway = gateways.first().map(|known| &known.gateway);
    let any_host = address(ingress.status().load_balancer()).unwrap_or_else(|| "*".into());
    let route = |host: &str, path: &str, backend: &IngressBackend| {
        let mut secured = ingress.spec().tls().iter().flat_map(|tls| tls.hosts().iter());
        let is_secure = secured.any(|name| covers(name, host));
        let listener =
            gateway.and_then(|gateway| if is_secure { gateway.https } else { Some(gateway.http) });
        let host = if host.is_empty() { &any_host } else { host };
        let origin = origin(is_secure, host, listener.map(|address| address.port().into()));
        // Anything else in that place would become a part of the host name.
        let path = Some(path).filter(|path| path.starts_with('/') && path.len() > 1);
        Route { url: origin + path.unwrap_or_default(), service: backend.service().name().into() }
    };
    let mut all = Vec::new();
    for rule in ingress.spec().rules() {
        for path in rule.http().paths() {
            all.push(route(rule.host(), path.path(), path.backend()));
        }
    }
    all.extend(
        ingress
            .pointer("/spec/defaultBackend")
            .map(|backend| route("", "", IngressBackend::of(backend))),
    );
    all
}

/// The ports of a LoadBalancer Service that has an address.
pub(super) fn of_balancer(service: &Service) -> Vec<Route> {
    let Some(host) = address(service.status().load_balancer()) else {
        return Vec::new();
    };
    let route = |port: &ServicePort| {
        let number = port.port();
        let is = |protocol: &str| port.name() == protocol || port.app_protocol() == protocol;
        let url = match number {
            _ if number == 443 || is("https") => origin(true, &host, Some(number)),
            _ if number == 80 || is("http") => origin(false, &host, Some(number)),
            _ => format!("{host}:{number}"),
        };
        Route { url, service: json::name(service).into() }
    };
    service.spec().ports().iter().map(route).collect()
}
