//! The HTTP GET handler. Like the kubelet, it follows redirects only on the same host, because another host's response
//! says nothing about the container.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{HOST, LOCATION};
use http::{Request, Response};
use http_body_util::Full;
use rustls::pki_types::ServerName;
use skiff_api::fault::ProbeFault;
use skiff_client::{Trust, tls};
use skiff_util::Chain;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use super::{HandlerError, HandlerSuccess, HandlerTarget, RESPONSE_BYTES_MAX, USER_AGENT, dial};
use crate::servers::https;

/// Maximum number of requests per GET, as in Kubernetes. Stops redirect loops.
const REQUESTS_MAX: usize = 10;

/// The parameters of an HTTP GET handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Get {
    /// Whether to use TLS. The container's certificate is not verified.
    pub tls: bool,
    /// The host to connect to; defaults to the pod's IP address.
    pub host: Option<String>,
    /// The port to connect to.
    pub port: u16,
    /// Path and query.
    pub path: String,
    /// Additional request headers.
    pub headers: Vec<(String, String)>,
    /// Which responses count as success.
    pub success: SuccessCriterion,
}

/// Which HTTP responses count as success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuccessCriterion {
    /// Status 200 to 399. Used for probes.
    Healthy,
    /// Any status. Used for hooks, which only need to be delivered.
    Any,
}

impl Get {
    /// Sends the request and follows redirects.
    pub(super) async fn run(&self, target: &HandlerTarget) -> Result<HandlerSuccess, HandlerError> {
        let first = self.url(target)?;
        let mut headers = self.headers.clone();
        let mut url = first.clone();
        for _ in 0..REQUESTS_MAX {
            let broken = |error: HandlerError| error.during(&format!("Get {:?}", url.as_str()));
            let response = exchange(&url, &headers).await.map_err(broken)?;
            let Some(next) = redirect(&url, &response).map_err(broken)? else {
                return self.evaluate(&response);
            };
            if next.url.host() != first.host() {
                return self.evaluate(&response);
            }
            if next.is_absolute {
                // An absolute redirect specifies its own host, so drop the custom `Host` header.
                headers.retain(|(name, _)| !name.eq_ignore_ascii_case(HOST.as_str()));
            }
            url = next.url;
        }
        Err(HandlerError::other(format!(
            "Get {:?}: stopped after {REQUESTS_MAX} redirects",
            url.as_str()
        )))
    }

    fn url(&self, target: &HandlerTarget) -> Result<Url, HandlerError> {
        let scheme = if self.tls { "https" } else { "http" };
        let authority = target.authority(self.host.as_deref(), self.port)?;
        let url = format!("{scheme}://{authority}{}", self.path);
        Url::parse(&url)
            .map_err(|error| HandlerError::other(format!("invalid URL {url:?}: {error}")))
    }

    fn evaluate(&self, response: &Response<Bytes>) -> Result<HandlerSuccess, HandlerError> {
        let status = response.status();
        if self.success == SuccessCriterion::Any || status.is_success() {
            return Ok(HandlerSuccess::Good);
        }
        if status.is_redirection() {
            let message = format!("Probe terminated redirects, at {status}");
            return Ok(HandlerSuccess::Warning(message));
        }
        let code = status.as_u16();
        let message = format!("HTTP probe failed with statuscode: {code}");
        Err(HandlerError::Failed(ProbeFault::Status(code), message))
    }
}

/// The target of a redirect.
struct Redirect {
    url: Url,
    /// Whether `Location` was an absolute URL.
    is_absolute: bool,
}

/// The redirect in a response, if it has one that can be followed.
fn redirect(from: &Url, response: &Response<Bytes>) -> Result<Option<Redirect>, HandlerError> {
    let is_followed = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    if !is_followed {
        return Ok(None);
    }
    let Some(location) = response.headers().get(LOCATION) else {
        return Ok(None);
    };
    let shown = String::from_utf8_lossy(location.as_bytes());
    let url = from.join(&shown);
    let url = url.map_err(|error| {
        HandlerError::other(format!("failed to parse Location header {shown:?}: {error}"))
    })?;
    Ok(Some(Redirect { url, is_absolute: Url::parse(&shown).is_ok() }))
}

/// Sends one request on a new connection.
async fn exchange(
    url: &Url,
    headers: &[(String, String)],
) -> Result<Response<Bytes>, HandlerError> {
    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or_default();
    let stream = dial(&format!("{host}:{port}")).await?;
    let request = request(url, headers)?;
    if url.scheme() != "https" {
        let response = https::exchange(stream, request, RESPONSE_BYTES_MAX).await;
        return response.map_err(|error| HandlerError::protocol(&error));
    }
    let config = tls::client_config(&Trust::Anything, None, &[]);
    let config = config.map_err(|error| HandlerError::other(Chain(&error).to_string()))?;
    let name = host.trim_matches(['[', ']']).to_owned();
    let name =
        ServerName::try_from(name).map_err(|error| HandlerError::other(error.to_string()))?;
    let connected = TlsConnector::from(Arc::new(config)).connect(name, stream);
    let stream = connected.await.map_err(|error| HandlerError::protocol(&error))?;
    let response = https::exchange(stream, request, RESPONSE_BYTES_MAX).await;
    response.map_err(|error| HandlerError::protocol(&error))
}

fn request(url: &Url, headers: &[(String, String)]) -> Result<Request<Full<Bytes>>, HandlerError> {
    let mut request = Request::get(&url[Position::BeforePath..Position::AfterQuery]);
    let defaults = [
        ("user-agent", USER_AGENT),
        ("host", &url[Position::BeforeHost..Position::AfterPort]),
        ("accept", "*/*"),
    ];
    let is_given = |name: &str| headers.iter().any(|(key, _)| key.eq_ignore_ascii_case(name));
    for (name, value) in defaults.into_iter().filter(|(name, _)| !is_given(name)) {
        request = request.header(name, value);
    }
    for (name, value) in headers {
        request = request.header(name, value);
    }
    request.body(Full::default()).map_err(|error| HandlerError::other(error.to_string()))
}

#[cfg(test)]
mod tests;
