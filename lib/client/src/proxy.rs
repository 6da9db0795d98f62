//! Forward proxies: parses proxy URLs and connects through them. A proxy is only used where one is passed explicitly,
//! so traffic within a cluster stays direct regardless of environment variables.

mod environment;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::future::{Ready, ready};
use std::str::FromStr;
use std::task::{Context, Poll};
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{HeaderValue, PROXY_AUTHORIZATION};
use http::{Request, Uri};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tower_service::Service;
use url::Url;

pub use environment::Environment;

/// An HTTP or SOCKS5 proxy. `Debug` and `Display` leave out its credentials.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proxy {
    is_socks: bool,
    /// `HOST:PORT`.
    address: String,
    credentials: Option<(String, String)>,
}

/// Why a proxy URL is invalid. The message omits the URL, which may contain a password.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{setting} {why}; write http://[USER:PASSWORD@]HOST:PORT or socks5://HOST:PORT")]
pub struct InvalidProxy {
    setting: String,
    why: &'static str,
}

impl InvalidProxy {
    /// Sets the name of the variable or field that held the URL, for the message.
    pub(crate) fn in_setting(self, setting: String) -> Self {
        Self { setting, ..self }
    }
}

impl FromStr for Proxy {
    type Err = InvalidProxy;

    fn from_str(text: &str) -> Result<Self, InvalidProxy> {
        let invalid = |why| InvalidProxy { setting: "the proxy".to_owned(), why };
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{}", text.trim()));
        let url = url.map_err(|_| invalid("is not a valid URL"))?;
        let (is_socks, default_port) = match url.scheme() {
            "http" => (false, 80),
            "socks5" | "socks5h" => (true, 1080),
            _ => return Err(invalid("has an unsupported scheme")),
        };
        let host = url.host_str().ok_or_else(|| invalid("has no host"))?;
        let decode = |part| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        Ok(Self {
            is_socks,
            address: format!("{host}:{}", url.port().unwrap_or(default_port)),
            credentials: has_credentials
                .then(|| (decode(url.username()), decode(url.password().unwrap_or("")))),
        })
    }
}

impl Proxy {
    /// Opens a connection through the proxy for requests to `authority` (`HOST:PORT`). The proxy resolves the host
    /// name. If `tls` is false, pass each request to [`Self::forward`] before sending it. The caller must apply a
    /// timeout.
    ///
    /// # Errors
    /// The proxy is unreachable or refuses the connection; the error names the proxy.
    pub async fn connect(&self, authority: &str, tls: bool) -> io::Result<TcpStream> {
        let connected = Box::pin(self.tunnel(authority, tls)).await;
        connected.map_err(|why| io::Error::other(format!("proxy {self}: {why}")))
    }

    async fn tunnel(
        &self,
        authority: &str,
        tls: bool,
    ) -> Result<TcpStream, Box<dyn Error + Send + Sync>> {
        let stream = TcpStream::connect(&self.address).await?;
        // Send plain HTTP to the proxy without a tunnel, because most HTTP proxies allow CONNECT only to port 443.
        if !tls && !self.is_socks {
            return Ok(stream);
        }
        let target: Uri = format!("https://{authority}").parse()?;
        let connected = Connected(Some(stream));
        if self.is_socks {
            let mut socks = SocksV5::new(Uri::default(), connected);
            if let Some((user, password)) = self.credentials.clone() {
                socks = socks.with_auth(user, password);
            }
            return Ok(socks.call(target).await?.into_inner());
        }
        let mut tunnel = Tunnel::new(Uri::default(), connected);
        if let Some(authorization) = self.authorization() {
            tunnel = tunnel.with_auth(authorization);
        }
        Ok(tunnel.call(target).await?.into_inner())
    }

    /// Prepares a request to be sent on a connection from [`Self::connect`], adding the proxy's credentials if needed.
    /// Returns true if the proxy parses the request instead of tunneling it. In that case the request must keep its
    /// absolute URL (RFC 9112, 3.2.2).
    pub fn forward<B>(&self, request: &mut Request<B>) -> bool {
        let is_read = !self.is_socks && request.uri().scheme_str() == Some("http");
        if is_read && let Some(authorization) = self.authorization() {
            let headers = request.headers_mut();
            headers.insert(PROXY_AUTHORIZATION, authorization);
        }
        is_read
    }

    fn authorization(&self) -> Option<HeaderValue> {
        let (user, password) = self.credentials.as_ref()?;
        let encoded = STANDARD.encode(format!("{user}:{password}"));
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_socks { "socks5" } else { "http" };
        write!(f, "{scheme}://{}", self.address)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A connector that hands an already open proxy connection to hyper-util. The connector built into hyper-util would
/// hide why a proxy is unreachable.
struct Connected(Option<TcpStream>);

impl Service<Uri> for Connected {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let stream = self.0.take().map(TokioIo::new);
        ready(stream.ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}
