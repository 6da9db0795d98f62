//! Generates a pod's `/etc/resolv.conf` from its `dnsPolicy` and `dnsConfig`. Pure.

use std::net::IpAddr;

use skiff_api::k8s_openapi::api::core::v1::PodSpec;
use skiff_network::dns::resolv_conf::ResolvConf;

/// Maximum number of name servers, as in Kubernetes. Resolvers ignore further ones.
const SERVERS_MAX: usize = 3;

/// Maximum number of search domains, as in Kubernetes.
const SEARCHES_MAX: usize = 32;

/// Kubernetes' default resolver option: names with fewer than five dots are tried with the search domains first. Five
/// covers `cart.shop.svc` (two dots) and the SRV names of ports (four).
const NDOTS: &str = "ndots:5";

/// The pod needs the node's DNS server, whose address is not known yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's DNS server has no address yet")]
pub struct NoDnsServer;

/// Generates the file for a pod in `namespace`. `host` is the host's own `resolv.conf`.
///
/// # Errors
/// [`NoDnsServer`] if the pod needs the node's DNS server and `cluster` is `None`.
pub fn of_pod(
    spec: &PodSpec,
    namespace: &str,
    host: &ResolvConf,
    cluster: Option<&ClusterDns>,
) -> Result<ResolvConf, NoDnsServer> {
    let host_network = spec.host_network.unwrap_or(false);
    let mut file = match spec.dns_policy.as_deref() {
        Some("None") => ResolvConf::default(),
        Some("Default") => of_host(host, host_network, cluster)?,
        Some("ClusterFirstWithHostNet") => of_cluster(namespace, host, cluster)?,
        // A `hostNetwork` pod uses the host's DNS, unless its policy is `ClusterFirstWithHostNet`.
        _ if host_network => of_host(host, host_network, cluster)?,
        _ => of_cluster(namespace, host, cluster)?,
    };
    let config = spec.dns_config.clone().unwrap_or_default();
    let servers = config.nameservers.unwrap_or_default();
    for server in servers.iter().filter_map(|server| server.parse().ok()) {
        push_new(&mut file.servers, server);
    }
    for search in config.searches.unwrap_or_default() {
        push_new(&mut file.searches, search);
    }
    for option in config.options.unwrap_or_default() {
        let name = option.name.unwrap_or_default();
        let value = option.value.filter(|value| !value.is_empty());
        file.set_option(&value.map_or(name.clone(), |value| format!("{name}:{value}")));
    }
    file.servers.truncate(SERVERS_MAX);
    file.searches.truncate(SEARCHES_MAX);
    Ok(file)
}

fn of_cluster(
    namespace: &str,
    host: &ResolvConf,
    cluster: Option<&ClusterDns>,
) -> Result<ResolvConf, NoDnsServer> {
    let ClusterDns { address, domain } = cluster.ok_or(NoDnsServer)?;
    let mut searches =
        vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone()];
    for search in &host.searches {
        push_new(&mut searches, search.clone());
    }
    Ok(ResolvConf { servers: vec![*address], searches, options: vec![NDOTS.to_owned()] })
}

/// The host's `resolv.conf`, adapted for a pod. Loopback name servers are unreachable from the pod network, so they are
/// replaced by the node's DNS server, which forwards to them.
fn of_host(
    host: &ResolvConf,
    host_network: bool,
    cluster: Option<&ClusterDns>,
) -> Result<ResolvConf, NoDnsServer> {
    let mut file = host.clone();
    if !host_network && file.servers.iter().any(IpAddr::is_loopback) {
        let resolver = cluster.ok_or(NoDnsServer)?.address;
        file.servers.retain(|server| !server.is_loopback());
        file.servers.insert(0, resolver);
    }
    Ok(file)
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}

/// The DNS settings that pods need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDns {
    /// The IP address of the node's DNS server.
    pub address: IpAddr,
    /// The cluster's DNS domain.
    pub domain: String,
}

#[cfg(test)]
mod tests;
