//! `status.loadBalancer`: the external addresses of a Service or an Ingress.

use std::collections::BTreeSet;
use std::net::IpAddr;

use skiff_objects::LoadBalancerStatus;

use super::address;
use crate::object::field::{At, Errors};
use crate::object::names;

/// Validates the IP addresses and host names in `status.loadBalancer`.
pub(super) fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let status = object.field("status");
    let balancer = status.field("loadBalancer");
    for ingress in balancer.field("ingress").each() {
        let (ip, hostname) = (ingress.field("ip"), ingress.field("hostname"));
        if !ip.text().is_empty() {
            address::address(&ip, errors);
        } else {
            errors.forbidden_if_set(
                &ingress.field("ipMode"),
                "may not be specified when `ip` is not set",
            );
        }
        errors.one_of_if_set(&ingress.field("ipMode"), &["Proxy", "VIP"]);
        if hostname.text().is_empty() {
            continue;
        }
        errors.check(&hostname, names::dns_subdomain);
        if hostname.text().parse::<IpAddr>().is_ok() {
            errors.invalid(&hostname, "must be a DNS name, not an IP address");
        }
    }
}

/// The load balancer's addresses, formatted for `kubectl get`.
pub(super) fn addresses(status: &LoadBalancerStatus) -> String {
    let all: BTreeSet<&str> = status
        .ingress()
        .iter()
        .map(|ingress| match ingress.ip() {
            "" => ingress.hostname(),
            ip => ip,
        })
        .filter(|entry| !entry.is_empty())
        .collect();
    all.into_iter().collect::<Vec<_>>().join(",")
}
