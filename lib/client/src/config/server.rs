//! The parsed address of an API server.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use http::Uri;

use crate::error::ConfigError;
use crate::proxy::Proxy;

/// The address of an API server: `https://HOST:PORT`, with an optional path before `/api`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Server {
    tls: bool,
    host: String,
    port: u16,
    prefix: String,
    tls_name: Option<String>,
    proxy: Option<Arc<Proxy>>,
}

impl Server {
    /// A TLS server at a host name or IP address.
    #[must_use]
    pub fn at(host: &str, port: u16) -> Self {
        Self {
            tls: true,
            host: host.to_owned(),
            port,
            prefix: String::new(),
            proxy: None,
            tls_name: None,
        }
    }

    /// Overrides the name expected in the server's certificate. The default is the host.
    #[must_use]
    pub fn with_tls_name(mut self, name: Option<String>) -> Self {
        self.tls_name = name;
        self
    }

    /// Sets the proxy; `None` connects directly.
    #[must_use]
    pub fn with_proxy(mut self, proxy: Option<Proxy>) -> Self {
        self.proxy = proxy.map(Arc::new);
        self
    }

    /// The proxy, if any.
    #[must_use]
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_deref()
    }

    /// Whether connections use TLS.
    #[must_use]
    pub fn tls(&self) -> bool {
        self.tls
    }

    /// The host name or IP address, without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The name expected in the server's certificate.
    #[must_use]
    pub fn tls_name(&self) -> &str {
        self.tls_name.as_deref().unwrap_or(&self.host)
    }

    /// `HOST:PORT` as in a `Host` header.
    #[must_use]
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// The absolute URL of `target` (path and query) on this server.
    #[must_use]
    pub fn uri(&self, target: &str) -> String {
        format!("{self}{target}")
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority(), self.prefix)
    }
}

impl FromStr for Server {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let bad = |why| ConfigError::Server { text: text.to_owned(), why };
        let text = text.trim();
        let full = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
        let uri: Uri = full.parse().map_err(|_| bad("it is not a URL"))?;
        let (tls, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(bad("the scheme must be https or http")),
        };
        let authority = uri.authority().ok_or_else(|| bad("it has no host"))?;
        if authority.as_str().contains('@') {
            return Err(bad("it must not contain a user name or password"));
        }
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() {
            return Err(bad("it has no host"));
        }
        Ok(Self {
            tls,
            prefix: uri.path().trim_end_matches('/').to_owned(),
            ..Self::at(host, authority.port_u16().unwrap_or(default_port))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        let cases = [
            ("https://10.0.0.1:6443", Some("https://10.0.0.1:6443")),
            ("https://10.0.0.1:6443/", Some("https://10.0.0.1:6443")),
            ("api.example", Some("https://api.example:443")),
            ("127.0.0.1:6443", Some("https://127.0.0.1:6443")),
            ("https://[::1]:6443", Some("https://[::1]:6443")),
            ("http://localhost", Some("http://localhost:80")),
            ("https://proxy/clusters/a/", Some("https://proxy:443/clusters/a")),
            ("ftp://a", None),
            ("https://me:pw@a", None),
            ("https://", None),
            ("", None),
            ("https://a b", None),
        ];
        for (text, expected) in cases {
            let found = text.parse::<Server>().ok().map(|server| server.to_string());
            assert_eq!(found.as_deref(), expected, "{text:?}");
        }
    }

    #[test]
    fn ipv6_brackets_appear_in_the_uri_but_not_in_the_host() {
        let server: Server = "https://[::1]:6443".parse().unwrap();
        assert_eq!((server.host(), server.port()), ("::1", 6443));
        assert_eq!(server.uri("/api?a=b"), "https://[::1]:6443/api?a=b");
    }
}
