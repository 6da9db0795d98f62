//! Selects the proxy for a host from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, following the rules of Go and kubectl.

use std::net::IpAddr;

use ipnet::IpNet;

use super::{InvalidProxy, Proxy};

/// The proxy variables of a process.
#[derive(Clone, Debug)]
pub struct Environment {
    https: Option<Result<Proxy, InvalidProxy>>,
    http: Option<Result<Proxy, InvalidProxy>>,
    no_proxy: String,
}

impl Environment {
    /// Reads the variables from this process's environment.
    #[must_use]
    pub fn read() -> Self {
        Self::from_variables(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    /// Reads the variables through a lookup function. Upper case wins over lower case, and an empty variable counts as
    /// unset.
    #[must_use]
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let either = |upper: &str| {
            [upper.to_owned(), upper.to_ascii_lowercase()].into_iter().find_map(|name| {
                let value = variable(&name).filter(|value| !value.trim().is_empty())?;
                Some((name, value))
            })
        };
        let proxy = |upper| {
            let (name, url) = either(upper)?;
            Some(url.parse::<Proxy>().map_err(|why| why.in_setting(name)))
        };
        let (_, no_proxy) = either("NO_PROXY").unwrap_or_default();
        Self {
            https: proxy("HTTPS_PROXY"),
            http: proxy("HTTP_PROXY"),
            no_proxy: no_proxy.to_ascii_lowercase(),
        }
    }

    /// The proxy for a host name or an IP address without brackets; `None` for a direct connection.
    ///
    /// # Errors
    /// The variable that applies to this host is invalid.
    pub fn proxy_for(
        &self,
        tls: bool,
        host: &str,
        port: u16,
    ) -> Result<Option<Proxy>, InvalidProxy> {
        let host = host.to_ascii_lowercase();
        let mut entries = self.no_proxy.split(',').map(str::trim);
        let is_direct = host == "localhost"
            || address(&host).is_some_and(|address| address.is_loopback())
            || entries.any(|entry| matches(entry, &host, port));
        let proxy = if tls { &self.https } else { &self.http };
        proxy.clone().filter(|_| !is_direct).transpose()
    }
}

fn address(host: &str) -> Option<IpAddr> {
    let address: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
    Some(address.to_canonical())
}

/// Whether a `NO_PROXY` entry matches the host. Host names are not resolved.
fn matches(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return address(host).is_some_and(|address| network.contains(&address));
    }
    let pattern = match entry.rsplit_once(':').filter(|_| address(entry).is_none()) {
        Some((pattern, only)) if only.is_empty() || only.parse() == Ok(port) => pattern,
        Some(_) => return false,
        None => entry,
    };
    if address(host).is_some() {
        return address(pattern) == address(host);
    }
    // `.example.org` and `*.example.org` cover subdomains only.
    match pattern.strip_prefix("*.").or(pattern.strip_prefix('.')) {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None => !pattern.is_empty() && (host == pattern || host.ends_with(&format!(".{pattern}"))),
    }
}
