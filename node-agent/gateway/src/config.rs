//! Startup configuration of a gateway.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use skiff_api::gateway::Report;
use skiff_api::observation::GatewayReport;

use crate::route::AddressRules;

/// Where a gateway listens: `HTTP_ADDR[,HTTPS_ADDR]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listen {
    /// The HTTP address.
    pub http: SocketAddr,
    /// The HTTPS address, if HTTPS is enabled.
    pub https: Option<SocketAddr>,
    /// Whether the same ports are also served on all IPv6 addresses. True if the user named no address.
    pub adds_ipv6: bool,
}

impl Default for Listen {
    fn default() -> Self {
        let all = std::net::Ipv4Addr::UNSPECIFIED;
        Self { http: (all, 80).into(), https: Some((all, 443).into()), adds_ipv6: true }
    }
}

impl Listen {
    /// The IPv6 address that is served beside `address`.
    pub(crate) fn beside(&self, address: SocketAddr) -> Option<SocketAddr> {
        self.adds_ipv6.then_some((Ipv6Addr::UNSPECIFIED, address.port()).into())
    }
}

impl FromStr for Listen {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let address = |text: &str| {
            let wrong =
                |_| format!("{text:?} is not a valid listen address; expected IP:PORT[,IP:PORT]");
            text.trim().parse::<SocketAddr>().map_err(wrong)
        };
        let mut parts = text.splitn(2, ',');
        Ok(Self {
            http: address(parts.next().unwrap_or_default())?,
            https: parts.next().map(address).transpose()?,
            adds_ipv6: false,
        })
    }
}

/// Formats the addresses in the syntax that `from_str` parses.
impl std::fmt::Display for Listen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.http)?;
        match self.https {
            Some(https) => write!(f, ",{https}"),
            None => Ok(()),
        }
    }
}

/// The CDNs and load balancers that may say who their clients are.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies {
    /// Their addresses.
    pub ranges: AddressRules,
    /// Whether their connections begin with a header of the PROXY protocol.
    pub use_proxy_protocol: bool,
}

/// The configuration of a gateway.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name of the node or server that runs the gateway. Used as the source of Events.
    pub name: String,
    /// The addresses on which clients connect.
    pub listen: Listen,
    /// The proxies in front of the gateway.
    pub proxies: TrustedProxies,
    /// The address of the metrics and status endpoints. Meant for the local host only.
    pub admin: Option<SocketAddr>,
    /// The access log file, or `-` for standard output.
    pub access_log: Option<PathBuf>,
    /// Number of worker threads. Defaults to the number of CPUs.
    pub workers: Option<usize>,
    /// Maximum number of client connections; see [`CONNECTIONS_MAX`].
    pub connections_max: usize,
    /// How long requests in flight may continue at shutdown.
    pub drain: Duration,
}

/// Default limit on client connections. It is more than the services of one host can serve, and needs about 64 MB if
/// all connections are idle.
pub const CONNECTIONS_MAX: usize = 20_000;

/// Default time that requests in flight get to finish at shutdown.
pub const DRAIN: Duration = Duration::from_secs(10);

impl Config {
    /// The addresses on which the gateway serves clients.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let named = [self.listen.http].into_iter().chain(self.listen.https);
        named.flat_map(|address| [address].into_iter().chain(self.listen.beside(address)))
    }

    /// A configuration with default values for all other fields.
    #[must_use]
    pub fn new(name: String, listen: Listen) -> Self {
        Self {
            name,
            listen,
            proxies: TrustedProxies::default(),
            admin: None,
            access_log: None,
            workers: None,
            connections_max: CONNECTIONS_MAX,
            drain: DRAIN,
        }
    }

    /// The initial status report for the servers, with all counters at zero.
    #[must_use]
    pub fn report(&self) -> GatewayReport {
        GatewayReport {
            report: Report::new(&self.name, self.listen.http, self.listen.https),
            failures: Vec::new(),
            requests: Vec::new(),
            services: std::collections::BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        let cases = [
            ("", "0.0.0.0:80,0.0.0.0:443"),
            ("127.0.0.1:8080", "127.0.0.1:8080"),
            ("127.0.0.1:8080,127.0.0.1:8443", "127.0.0.1:8080,127.0.0.1:8443"),
            ("[::1]:80, [::]:443", "[::1]:80,[::]:443"),
        ];
        for (text, expected) in cases {
            let listen: Listen = text.parse().unwrap();
            assert_eq!(listen.to_string(), expected, "{text:?}");
        }
        for text in ["8080", "a:80", "1.2.3.4:80,", "1.2.3.4:80;1.2.3.4:443", ","] {
            assert!(text.parse::<Listen>().is_err(), "{text:?}");
        }
    }
}
