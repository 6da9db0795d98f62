//! Sends requests to extension API servers, with the front-proxy certificate and a user's identity in `X-Remote-*`
//! headers. No such header is ever passed on from a client. Each request has its own connection.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::{ACCEPT, HOST};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde_json::{Value, json};
use skiff_api::json::{entries, text, texts};
use skiff_engine::policy::backends::backends;
use skiff_engine::policy::extension::ExtensionApi;
use skiff_store::Store;
use skiff_util::dial;

use crate::api::backend::{DEADLINE_EXCEEDED, Dialer, Failed};
use crate::identity::auth::{AUTHENTICATED, MASTERS};
use crate::identity::pki::{Authorities, front_proxy_tls};
use crate::nodes::{Caller, Nodes};

/// Timeout for connecting to one of a Service's endpoints.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout of a discovery request, as in Kubernetes.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of Skiff's other requests: for metrics, and for deleting a namespace's objects.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit of a response that Skiff reads itself. A metrics adapter may list tens of thousands of resources.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Maximum length of an extension API server's error message, which ends up in conditions.
const MESSAGE_CHARACTERS_MAX: usize = 300;

/// Percent-encodes a path segment, a query value or a part of a header name.
pub(crate) fn escape(text: &str) -> PercentEncode<'_> {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*');
    utf8_percent_encode(text, ESCAPED)
}

/// The `UserInfo` for discovery and namespace deletion. Kubernetes checks availability as the same user.
pub(crate) fn aggregator() -> Value {
    json!({"username": "system:kube-aggregator", "groups": [MASTERS, AUTHENTICATED]})
}

/// A client for all extension APIs. It holds the CAs of the time at which it was created, so do not keep it.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) store: Store,
    pub(crate) nodes: Nodes,
    pub(crate) authorities: Arc<Authorities>,
}

impl Client {
    /// Sends a request as `user`, a Kubernetes `UserInfo`. The caller limits the time until the response.
    pub(super) async fn send(
        &self,
        api: &ExtensionApi,
        caller: Caller<'_>,
        user: &Value,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Failed> {
        let backends = backends(&self.store.state(), &api.service, api.port)?;
        let host = format!("{}.{}.svc", api.service.name, api.service.namespace);
        set_identity(request.headers_mut(), user)?;
        request.headers_mut().insert(HOST, format!("{host}:{}", api.port).try_into()?);
        let tls = Arc::new(front_proxy_tls(self.authorities.serving(), api.ca_bundle.as_deref())?);
        let dialer = Dialer { nodes: &self.nodes, caller, tls, host: &host };
        let (_, stream) = Box::pin(dialer.any(backends, CONNECT_TIMEOUT)).await?;
        let mut sender = dial::http1(stream).await?;
        Ok(sender.send_request(request).await?)
    }

    /// Reads an API's `APIResourceList`, whether or not it is known to be available.
    pub(crate) async fn discover(&self, api: &ExtensionApi) -> Result<Value, String> {
        self.within(DISCOVERY_TIMEOUT, api, &aggregator(), Method::GET, "").await
    }

    /// Sends a request without a body to a path below the API's version, and reads the response.
    pub(crate) async fn json(
        &self,
        api: &ExtensionApi,
        user: &Value,
        method: Method,
        path: &str,
    ) -> Result<Value, String> {
        self.within(TIMEOUT, api, user, method, path).await
    }

    async fn within(
        &self,
        timeout: Duration,
        api: &ExtensionApi,
        user: &Value,
        method: Method,
        path: &str,
    ) -> Result<Value, String> {
        let exchange =
            tokio::time::timeout(timeout, Box::pin(self.exchange(api, user, method, path)));
        let response =
            exchange.await.map_err(|_| DEADLINE_EXCEEDED)?.map_err(|err| err.to_string())?;
        let value = serde_json::from_slice::<Value>(response.body());
        if response.status().is_success() {
            return value.map_err(|err| format!("the response is not JSON: {err}"));
        }
        let status = value.unwrap_or_default();
        let message: String = text(&status, "/message")
            .chars()
            .filter(|character| !character.is_control())
            .take(MESSAGE_CHARACTERS_MAX)
            .collect();
        let colon = if message.is_empty() { "" } else { ": " };
        Err(format!("the server returned {}{colon}{message}", response.status()))
    }

    async fn exchange(
        &self,
        api: &ExtensionApi,
        user: &Value,
        method: Method,
        path: &str,
    ) -> Result<Response<Bytes>, Failed> {
        let request = Request::builder()
            .method(method)
            .uri(api.path() + path)
            .header(ACCEPT, "application/json")
            .body(Body::empty())?;
        let (head, body) = self.send(api, Caller::Server, user, request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

/// Replaces all `X-Remote-*` headers with the identity of `user`.
fn set_identity(headers: &mut HeaderMap, user: &Value) -> Result<(), Failed> {
    // Some web frameworks do not distinguish `_` from `-` in header names.
    let is_claim = |name: &&HeaderName| name.as_str().replace('_', "-").starts_with("x-remote-");
    let claims: Vec<HeaderName> = headers.keys().filter(is_claim).cloned().collect();
    for name in claims {
        headers.remove(name);
    }
    let mut add = |name: &str, value: &str| -> Result<(), Failed> {
        // The receiver would trim the value, and so read another user's or group's name.
        if value.trim() != value {
            return Err(format!("cannot send {value:?} in the header {name}").into());
        }
        headers
            .try_append(HeaderName::try_from(name)?, HeaderValue::from_bytes(value.as_bytes())?)?;
        Ok(())
    };
    add("x-remote-user", text(user, "/username"))?;
    if let Some(uid) = user.get("uid").and_then(Value::as_str) {
        add("x-remote-uid", uid)?;
    }
    texts(user, "/groups").try_for_each(|group| add("x-remote-group", group))?;
    for (key, values) in entries(user, "/extra") {
        let name = format!("x-remote-extra-{}", escape(key));
        let mut values = values.as_array().into_iter().flatten().filter_map(Value::as_str);
        values.try_for_each(|value| add(&name, value))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authenticated_identity_replaces_what_a_client_claims() {
        let sent = [
            "X-Remote-User",
            "x-remote-group",
            "x_remote_group",
            "x-remote-extra-a",
            "x-remote-uid",
            "accept",
        ];
        let mut headers: HeaderMap =
            sent.map(|name| (name.parse().unwrap(), "sent".parse().unwrap())).into_iter().collect();
        let user = json!({"username": "ann", "groups": ["a", "b"], "extra": {"k8s.io/pod": ["p"]}});
        set_identity(&mut headers, &user).unwrap();
        let mut lines: Vec<_> = headers
            .iter()
            .map(|(name, value)| format!("{name}={}", value.to_str().unwrap()))
            .collect();
        lines.sort();
        assert_eq!(
            lines.join(" "),
            "accept=sent x-remote-extra-k8s.io%2fpod=p x-remote-group=a x-remote-group=b x-remote-user=ann"
        );
        for group in [" system:masters", "a\r\nb"] {
            assert!(
                set_identity(&mut headers, &json!({"username": "ann", "groups": [group]})).is_err()
            );
        }
    }
}
