//! Determines a server's identity at startup: its member record, its advertised address, and the names that its
//! certificate must cover.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use skiff_util::dial::host_of;
use skiff_util::route;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::{ServerConfig, ServerError};
use crate::cluster::joining;
use crate::cluster::members::admission::{self, ServerJoinRequest};
use crate::cluster::members::record::Record;
use crate::cluster::members::{FORMAT, Formats, Member, host_name};
use crate::identity::join;
use crate::identity::pki::{AlternativeName, ServerNames};

/// Timeout for resolving the advertised host name. Startup waits for it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the server's member record, from the data directory or by joining, the member entry that it should have now,
/// and the one that it had.
pub(super) async fn resolve_identity(
    config: &ServerConfig,
    address: SocketAddr,
) -> Result<(Record, Member, Option<Member>), ServerError> {
    let applicant = ServerJoinRequest {
        name: config.name.clone().unwrap_or_else(host_name),
        address: advertised(config, address),
        formats: Formats::default(),
    };
    join::check_name("server", &applicant.name).map_err(|no| ServerError::Name(no.message))?;
    admission::check_address(&applicant.address).map_err(ServerError::Name)?;
    let mut record =
        joining::resolve_membership(&config.data_dir, &config.join, &applicant).await?;
    let me = Member {
        id: record.id,
        name: config.name.clone().unwrap_or_else(|| record.name.clone()),
        address: applicant.address,
        format: FORMAT,
    };
    // Refresh this server's own entry in the record's member list. The entry is missing if this server creates the
    // cluster, and outdated if its address has changed.
    let former = record.members.iter().find(|member| member.id == me.id).cloned();
    record.members.retain(|member| member.id != me.id);
    record.members.push(me.clone());
    Ok((record, me, former))
}

/// `HOST:PORT` at which others reach this server.
pub(super) fn advertised(config: &ServerConfig, address: SocketAddr) -> String {
    let port = address.port();
    match &config.advertise {
        Some(host) if has_port(host) => host.clone(),
        Some(host) => format!("{host}:{port}"),
        None if address.ip().is_unspecified() => {
            let ip = route::default_source().unwrap_or(Ipv4Addr::LOCALHOST.into());
            SocketAddr::new(ip, port).to_string()
        }
        None => address.to_string(),
    }
}

fn has_port(host: &str) -> bool {
    let port = host.rsplit_once(':').map(|(_, port)| port);
    port.is_some_and(|port| !port.contains(']'))
}

/// The server URL for the admin kubeconfig. This is the advertised address if it resolves to this server's own
/// listener, because people copy the file to other machines. Otherwise it is the URL passed as `local`.
pub(super) async fn kubeconfig_url(
    config: &ServerConfig,
    address: SocketAddr,
    local: &str,
) -> String {
    let advertised = advertised(config, address);
    if config.advertise.is_none() {
        return local.to_owned();
    }
    let found = timeout(LOOKUP_TIMEOUT, lookup_host(&advertised)).await;
    let found: Vec<SocketAddr> = found.into_iter().flatten().flatten().collect();
    let ip = address.ip();
    let is_own = |to: &SocketAddr| {
        let is_listening = ip == to.ip() || (ip.is_unspecified() && ip.is_ipv4() == to.is_ipv4());
        is_listening && to.port() == address.port() && route::is_own(to.ip())
    };
    if !found.is_empty() && found.iter().all(is_own) {
        format!("https://{advertised}")
    } else {
        local.to_owned()
    }
}

/// All names and addresses at which clients may reach this server.
pub(super) fn names(config: &ServerConfig, address: SocketAddr) -> ServerNames {
    let mut dns = vec!["localhost".to_owned(), "kubernetes".to_owned()];
    let mut ips: Vec<IpAddr> = vec![Ipv4Addr::LOCALHOST.into()];
    let uname = rustix::system::uname();
    if let Ok(name) = uname.nodename().to_str() {
        dns.push(name.to_lowercase());
    }
    if address.ip().is_unspecified() {
        ips.extend(route::default_source());
    } else {
        ips.push(address.ip());
    }
    let advertised = advertised(config, address);
    match host_of(&advertised).parse() {
        Ok(ip) => ips.push(ip),
        Err(_) => dns.push(host_of(&advertised).to_owned()),
    }
    if config.listen_v6.is_some() {
        ips.extend(route::to(route::ANYWHERE_V6).map(|route| route.from));
    }
    ips.extend(config.virtual_ip.map(IpAddr::V4));
    for name in &config.tls_sans {
        match name {
            AlternativeName::Dns(name) => dns.push(name.clone()),
            AlternativeName::Ip(ip) => ips.push(*ip),
        }
    }
    dns.sort();
    dns.dedup();
    ips.sort();
    ips.dedup();
    ServerNames { dns, ips }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn kubeconfigs_use_the_advertised_address() {
        let local = "https://127.0.0.1:7000";
        let cases = [
            ("0.0.0.0:7000", None, local),
            ("0.0.0.0:7000", Some("127.0.0.2"), "https://127.0.0.2:7000"),
            // The advertised address belongs to another machine, such as a NAT router.
            ("0.0.0.0:7000", Some("198.51.100.7"), local),
            ("0.0.0.0:7000", Some("127.0.0.2:443"), local),
            ("127.0.0.1:7000", Some("127.0.0.2"), local),
        ];
        for (listen, advertise, expected) in cases {
            let address: SocketAddr = listen.parse().unwrap();
            let mut config = ServerConfig::new("D".into(), address);
            config.advertise = advertise.map(str::to_owned);
            let found = kubeconfig_url(&config, address, local).await;
            assert_eq!(found, expected, "{listen} {advertise:?}");
        }
    }

    #[test]
    fn the_address_of_a_server_is_the_one_that_others_use() {
        let cases = [
            ("127.0.0.1:7000", None, "127.0.0.1:7000"),
            ("127.0.0.1:7000", Some("first:6443"), "first:6443"),
            ("127.0.0.1:7000", Some("first"), "first:7000"),
            ("127.0.0.1:7000", Some("[fd00::1]"), "[fd00::1]:7000"),
            ("127.0.0.1:7000", Some("[fd00::1]:1"), "[fd00::1]:1"),
            ("[::1]:7000", None, "[::1]:7000"),
        ];
        for (listen, advertise, expected) in cases {
            let address: SocketAddr = listen.parse().unwrap();
            let mut config = ServerConfig::new("D".into(), address);
            config.advertise = advertise.map(str::to_owned);
            assert_eq!(advertised(&config, address), expected);
            let names = names(&config, address);
            let host = host_of(expected).to_owned();
            let covered = names.dns.contains(&host)
                || host.parse().is_ok_and(|ip: IpAddr| names.ips.contains(&ip));
            assert!(covered, "{host}: {names:?}");
        }
    }
}
