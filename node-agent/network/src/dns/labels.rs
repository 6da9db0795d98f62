//! Classifies a DNS name by its labels. Pure.

use std::net::IpAddr;

use hickory_proto::rr::Name;

use super::Settings;

/// What a queried name refers to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ParsedName {
    /// The cluster's domain itself.
    Apex,
    /// `dns-version`: the version of the DNS schema.
    Version,
    /// The zone's name server.
    NameServer,
    /// An empty non-terminal such as `svc`: it has subdomains but no records.
    EmptyNonTerminal,
    /// `NAMESPACE.svc`.
    Namespace(String),
    /// A service: namespace and name.
    Service(String, String),
    /// One label under a service: an endpoint, or the `_PROTOCOL` part of an SRV name.
    Below(String, String, String),
    /// The SRV name of a service port: `_PORT._PROTOCOL.SERVICE.NAMESPACE.svc`.
    Port { namespace: String, service: String, protocol: String, port: String },
    /// A name in a namespace that can only be a service's alias: namespace and alias.
    Alias(String, String),
    /// A short name that services of other projects have on a network of the client, with their addresses.
    Shared(Vec<IpAddr>),
    /// A pod's name, which encodes its address: `10-42-0-5.NAMESPACE.pod`.
    Pod(IpAddr),
    /// A name in the cluster domain that can never exist.
    Nonexistent,
    /// A reverse lookup of this address.
    Reverse(IpAddr),
    /// A name outside the cluster domain.
    External,
}

/// Classifies `name`.
pub(super) fn read(name: &Name, settings: &Settings) -> ParsedName {
    let labels: Vec<String> =
        name.iter().map(|label| String::from_utf8_lossy(label).to_lowercase()).collect();
    let domain: Vec<&str> = settings.domain.split('.').collect();
    let mut rest: Vec<&str> = labels.iter().map(String::as_str).collect();
    if rest.ends_with(&domain) {
        rest.truncate(rest.len() - domain.len());
        rest.reverse();
        return inside(&rest);
    }
    match name.parse_arpa_name() {
        Ok(net) if net.prefix_len() == net.max_prefix_len() => ParsedName::Reverse(net.addr()),
        Ok(_) | Err(_) => ParsedName::External,
    }
}

/// Classifies a name in the cluster domain. `labels` excludes the domain and is in reverse order.
fn inside(labels: &[&str]) -> ParsedName {
    let own = |text: &str| text.to_owned();
    match *labels {
        [] => ParsedName::Apex,
        ["dns-version"] => ParsedName::Version,
        ["dns", "ns"] => ParsedName::NameServer,
        ["dns" | "svc" | "pod"] | ["pod", _] => ParsedName::EmptyNonTerminal,
        ["svc", namespace] => ParsedName::Namespace(own(namespace)),
        ["svc", namespace, service] => ParsedName::Service(own(namespace), own(service)),
        ["svc", namespace, service, below] => {
            ParsedName::Below(own(namespace), own(service), own(below))
        }
        ["svc", namespace, service, protocol, port]
            if protocol.starts_with('_') && port.starts_with('_') =>
        {
            let word = |label: &str| own(label.strip_prefix('_').unwrap_or(label));
            ParsedName::Port {
                namespace: own(namespace),
                service: own(service),
                protocol: word(protocol),
                port: word(port),
            }
        }
        ["svc", namespace, ref alias @ ..] => {
            let alias: Vec<&str> = alias.iter().rev().copied().collect();
            ParsedName::Alias(own(namespace), alias.join("."))
        }
        ["pod", _, address] => undashed(address).map_or(ParsedName::Nonexistent, ParsedName::Pod),
        _ => ParsedName::Nonexistent,
    }
}

/// Parses an address written with dashes, such as `10-42-0-5`.
pub(super) fn undashed(label: &str) -> Option<IpAddr> {
    let as_v4 = label.replace('-', ".").parse().ok().map(IpAddr::V4);
    as_v4.or_else(|| label.replace('-', ":").parse().ok().map(IpAddr::V6))
}
