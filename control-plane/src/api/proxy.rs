//! `pods/proxy` and `services/proxy`: forwards one HTTP request to a pod through the pod's agent. Never connects to a
//! user-supplied address, and never passes the client's credentials to the pod.

mod links;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::header::{self, HeaderValue};
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use skiff_api::Reason;
use skiff_api::json::text;
use skiff_engine::policy::proxy;
use skiff_node_contract::answer::VISITED_ORIGIN;
use skiff_util::dial::{self, Stream};
use tokio::io::copy_bidirectional;

use super::backend::Failed;
use super::request::Call;
use super::session;
use super::socket::Upgrade;
use crate::cluster::forward::headers::strip;
use crate::http::response::{Refused, bad_request, refuse};
use crate::nodes::{Caller, Pipe};

/// Timeout for the pod's response headers. Generous, because a Go CPU profile takes 30 seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of slashes in `/api/v1/namespaces/NAMESPACE/pods/NAME/proxy`.
const PREFIX_SLASHES: usize = 7;
/// Content-Security-Policy for pages served by a pod. It puts them in a separate origin, so that their scripts cannot
/// call the API with the viewer's credentials.
pub(super) const SANDBOX: HeaderValue =
    HeaderValue::from_static("sandbox allow-scripts allow-forms allow-downloads");

/// Forwards the request to the pod and returns its response.
///
/// # Errors
/// 404 if the pod or Service does not exist, 503 if no pod responds, or a webhook's denial.
pub(super) async fn response(
    call: &Call,
    method: Method,
    uri: &Uri,
    body: Body,
    upgrade: Option<Upgrade>,
) -> Result<Response, Refused> {
    let slash = uri.path().match_indices('/').nth(PREFIX_SLASHES);
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if slash.is_none() && upgrade.is_none() && matches!(method, Method::GET | Method::HEAD) {
        // Without the slash, a page's relative links would point outside the proxy.
        return moved(&format!("{}/{query}", uri.path()));
    }
    let (prefix, path) = slash.map_or((uri.path(), "/"), |(at, _)| uri.path().split_at(at));
    let options: Value = session::admit(call, json!({"path": path})).await?;
    let to = proxy::destination(&call.api.store.state(), &call.key()?, rand::random())?;
    let visited = call.query.get(VISITED_ORIGIN).and_then(|origin| origin.split_once("://"));
    let query = if visited.is_some() { "" } else { &query };
    let request =
        Request::builder().method(method).uri(format!("{}{query}", text(&options, "/path")));
    let mut request = request.body(body).map_err(|err| bad_request(err.to_string()))?;
    let headers = request.headers_mut();
    *headers = without_credentials(&call.headers);
    links::request_uncompressed(headers);
    let host = visited.map_or(to.host.as_str(), |(_, host)| host);
    headers.extend(HeaderValue::try_from(host).map(|host| (header::HOST, host)));
    if let Some(Ok(scheme)) = visited.map(|(scheme, _)| HeaderValue::try_from(scheme)) {
        headers.insert("x-forwarded-proto", scheme);
    }
    if let Some(upgrade) = &upgrade {
        upgrade.announce(headers);
    }
    let (nodes, caller) = (&call.api.nodes, Caller::Client(&call.who.user));
    let pipe = nodes.connect(&to.node, caller, &to.uid, to.port).await?;
    let exchange = Box::pin(exchange(pipe, to.is_tls, request));
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await;
    let mut answer = answer.map_err(unreachable)?.map_err(unreachable)?;
    sanitize_response_headers(answer.headers_mut(), prefix, &to.host);
    relay_upgrade(&mut answer, upgrade).await.map_err(unreachable)?;
    let answer = answer.map(|body| Body::from_stream(body.into_data_stream()));
    Ok(links::rewrite(answer, prefix, &to.host))
}

/// A permanent redirect to `location`.
fn moved(location: &str) -> Result<Response, Refused> {
    let response = Response::builder()
        .status(StatusCode::MOVED_PERMANENTLY)
        .header(header::LOCATION, location)
        .body(Body::empty());
    response.map_err(|err| bad_request(err.to_string()))
}

/// If the backend switches protocols, copies data between its connection and the client's.
pub(super) async fn relay_upgrade(
    answer: &mut Response<Incoming>,
    upgrade: Option<Upgrade>,
) -> Result<(), Failed> {
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upgrade = upgrade.ok_or("it switched protocols without an upgrade request")?;
        let mut backend = TokioIo::new(hyper::upgrade::on(&mut *answer).await?);
        upgrade.announce(answer.headers_mut());
        upgrade.start(|mut client| async move {
            copy_bidirectional(&mut client, &mut backend).await.map(drop)
        });
    }
    Ok(())
}

async fn exchange(
    pipe: Pipe,
    is_tls: bool,
    request: Request<Body>,
) -> Result<Response<Incoming>, Failed> {
    let stream: Box<dyn Stream> = if is_tls {
        let tls = tokio_rustls::TlsConnector::from(Arc::new(crate::identity::pki::pod_tls()?));
        // Pass an IP address as the server name, so that no SNI is sent.
        let name = std::net::Ipv4Addr::LOCALHOST.into();
        Box::new(tls.connect(name, pipe).await?)
    } else {
        Box::new(pipe)
    };
    let mut sender = dial::http1(stream).await?;
    Ok(sender.send_request(request).await?)
}

pub(super) fn without_credentials(sent: &HeaderMap) -> HeaderMap {
    let harmless = sent.iter().filter(|(name, value)| {
        // Browsers send their bearer token as a WebSocket subprotocol.
        let has_token =
            String::from_utf8_lossy(value.as_bytes()).contains("bearer.authorization.k8s.io");
        *name != header::AUTHORIZATION && !name.as_str().starts_with("impersonate-") && !has_token
    });
    let mut headers = harmless.map(|(name, value)| (name.clone(), value.clone())).collect();
    strip(&mut headers);
    headers
}

/// Sanitizes the pod's response headers. A redirect is rewritten to stay under the proxy path, or dropped if that is
/// impossible. Otherwise a pod could make the client send its credentials to any URL.
fn sanitize_response_headers(headers: &mut HeaderMap, prefix: &str, host: &str) {
    strip(headers);
    headers.append(header::CONTENT_SECURITY_POLICY, SANDBOX);
    let location = headers.remove(header::LOCATION).and_then(|location| {
        let location = location.to_str().ok()?;
        let own = location.split_once("://").and_then(|(_, rest)| rest.strip_prefix(host));
        let location = own.unwrap_or(location);
        let path = crate::http::query::percent_decode(location.split('?').next()?)?;
        if path.contains("..") || path.contains(['\\', '\t']) {
            return None;
        }
        if location.starts_with('/') {
            format!("{prefix}{location}").try_into().ok()
        } else {
            location.try_into().ok().filter(|_| !path.contains(':'))
        }
    });
    headers.extend(location.map(|location: HeaderValue| (header::LOCATION, location)));
}

fn unreachable(why: impl std::fmt::Display) -> Refused {
    refuse(Reason::ServiceUnavailable, format!("error trying to reach the pod: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_sees_no_credentials() {
        let sent = [
            ("authorization", "Bearer x"),
            ("proxy-authorization", "Bearer x"),
            ("impersonate-user", "x"),
            ("impersonate-extra-scopes", "x"),
            ("sec-websocket-protocol", "chat, base64url.bearer.authorization.k8s.io.eA"),
            ("accept", "*/*"),
        ];
        let sent = sent.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let left = without_credentials(&sent.into_iter().collect::<HeaderMap>());
        assert_eq!(left.keys().collect::<Vec<_>>(), ["accept"]);
    }

    #[test]
    fn redirects_stay_below_the_proxy() {
        let cases = [
            ("/login?next=..", Some("/proxy/login?next=..")),
            ("http://10.0.0.1:80/a", Some("/proxy/a")),
            ("docs/", Some("docs/")),
            ("//evil/a", Some("/proxy//evil/a")),
            ("https://skiff:6443/api/v1/secrets", None),
            ("../../../secrets", None),
            ("/%2e%2E/secrets", None),
        ];
        for (said, expected) in cases {
            let mut headers: HeaderMap =
                [(header::LOCATION, said.parse().unwrap())].into_iter().collect();
            sanitize_response_headers(&mut headers, "/proxy", "10.0.0.1:80");
            assert_eq!(
                headers.get(header::LOCATION).map(|to| to.to_str().unwrap()),
                expected,
                "{said}"
            );
            assert_eq!(headers[header::CONTENT_SECURITY_POLICY], SANDBOX);
        }
    }
}
