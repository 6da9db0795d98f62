//! Routes the requests that arrive on a reverse connection to their handlers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Incoming;
use serde_json::json;
use skiff_api::grace::{PING_MAX, PING_TIMEOUT};
use skiff_api::identity::Refusal;
use skiff_api::{Reason, Status};

use super::admission::Admission;
use super::{Tunnel, heartbeats};
use crate::runtime::RuntimeError;

/// An HTTP response on the reverse connection.
pub(super) type TunnelResponse = Response<UnsyncBoxBody<Bytes, RuntimeError>>;

fn unknown(method: &Method, path: &str) -> Status {
    if method == Method::GET {
        Status::failure(Reason::NotFound, format!("the agent has no endpoint {path}"))
    } else {
        let message = format!("the agent does not support the method {method}");
        Status::failure(Reason::MethodNotAllowed, message)
    }
}

impl Tunnel {
    /// Handles one request. A streaming response continues for as long as the server reads it.
    pub(super) async fn respond(
        self: &Arc<Self>,
        request: Request<Incoming>,
        admission: &Admission,
    ) -> TunnelResponse {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let path: Vec<&str> = uri.path().split('/').skip(1).collect();
        let ok = || Ok(full_response(StatusCode::OK, "text/plain", "ok".into()));
        let result = match (method.as_str(), path.as_slice()) {
            ("GET", ["heartbeats"]) => {
                admission.accept();
                Ok(self.heartbeats())
            }
            ("GET", ["refused", why]) => {
                note_refusal(admission, why);
                ok()
            }
            ("GET", ["welcome"]) => {
                self.mark_accepted();
                ok()
            }
            ("GET", ["lease", sent, pods @ ..]) => {
                self.renew_leases(sent, pods);
                ok()
            }
            ("GET", ["news"]) => {
                self.servers_changed.notify_one();
                ok()
            }
            ("GET", ["disks"]) => Ok(self.health().await),
            ("GET", ["consumers"]) => Ok(self.consumers().await),
            ("POST", ["addresses"]) => self.assign_addresses(request.into_body()).await,
            ("POST", ["replication"]) => self.exchange_replication(request.into_body()).await,
            ("GET", ["healthz"]) => ok(),
            ("GET", ["ping", addresses @ ..]) => ping(addresses).await,
            ("GET", ["stats"]) => Ok(self.stats().await),
            ("GET", ["usage"]) => Ok(self.usage().await),
            ("GET", ["pods", namespace, name, uid, "log"]) => {
                self.with_pods(Box::pin(self.open_log([namespace, name, uid], uri.query()))).await
            }
            ("GET", ["pods", uid, "ports", port]) => self.test_port(uid, port, uri.query()).await,
            ("GET", ["pods", uid, "activity"]) => Box::pin(self.activity(uid)).await,
            ("GET", ["pods", uid, "containers", name]) => self.container_facts(uid, name).await,
            ("GET", ["kept-logs", namespace, uid]) => {
                self.list_kept_logs([namespace, uid], uri.query()).await
            }
            ("POST", ["pods", uid, "session"]) => {
                self.with_pods(Box::pin(self.session(uid, request.into_body()))).await
            }
            ("POST", ["backup", rest @ ..]) => self.backup(rest, request.into_body()),
            (_, ["images", rest @ ..]) => Box::pin(self.image(rest, request)).await,
            (_, ["upgrade", rest @ ..]) => Box::pin(super::upgrade::respond(rest, request)).await,
            (_, ["volumes" | "docker-volumes", ..]) => self.volume(&path, request).await,
            ("CONNECT", _) => self.with_pods(Box::pin(self.connect(request))).await,
            _ => Err(unknown(&method, uri.path())),
        };
        result.unwrap_or_else(|status| error_response(&status))
    }

    fn renew_leases(&self, sent_millis: &str, pods: &[&str]) {
        if let Ok(sent) = sent_millis.parse().map(Duration::from_millis) {
            let pods = pods.iter().map(|uid| (*uid).into()).collect();
            self.fence.renew(&skiff_api::fence::Grant { sent, pods });
        }
    }

    fn mark_accepted(&self) {
        let is_first = self.accepted.send_if_modified(|welcome| !std::mem::replace(welcome, true));
        if is_first {
            skiff_upgrade::switch::rejoined(skiff_upgrade::Role::Agent);
        }
    }

    async fn usage(&self) -> TunnelResponse {
        let observed_pods = Arc::clone(&self.view.borrow().observed_pods);
        let usage = self.meter.measure(&self.runtime, &observed_pods).await;
        json_response(serde_json::to_vec(&usage.unwrap_or_default()).unwrap_or_default())
    }

    fn heartbeats(&self) -> TunnelResponse {
        let applied = self.applied.clone();
        let view = self.view.clone();
        let beats = heartbeats::stream(
            self.agent_id.clone(),
            self.heartbeat,
            applied,
            self.finishing.clone(),
            view,
        );
        let mut answer = Response::new(BodyExt::boxed_unsync(StreamBody::new(beats.boxed())));
        set_type(&mut answer, "application/json");
        answer
    }
}

fn note_refusal(admission: &Admission, why: &str) {
    // Ignore an unknown reason from a newer server, and keep reconnecting.
    Refusal::parse(why).into_iter().for_each(|why| admission.refuse(why));
}

/// Pings addresses on behalf of the leader, and responds with those that replied.
async fn ping(addresses: &[&str]) -> Result<TunnelResponse, Status> {
    let parsed: Option<_> = addresses.iter().map(|address| address.parse().ok()).collect();
    let invalid = || bad_request(format!("expected at most {PING_MAX} IPv4 addresses"));
    let addresses = parsed.filter(|_| addresses.len() <= PING_MAX).ok_or_else(invalid)?;
    let replied = skiff_network::ping::ping(&addresses, PING_TIMEOUT).await;
    let replied = replied
        .map_err(|error| Status::failure(Reason::InternalError, format!("cannot ping: {error}")))?;
    Ok(json_response(json!(replied).to_string()))
}

pub(super) fn bad_request(message: String) -> Status {
    Status::failure(Reason::BadRequest, message)
}

pub(super) fn json_response(body: impl Into<Bytes>) -> TunnelResponse {
    full_response(StatusCode::OK, "application/json", body.into())
}

fn error_response(status: &Status) -> TunnelResponse {
    let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let body = serde_json::to_vec(status).unwrap_or_default();
    full_response(code, "application/json", body.into())
}

fn full_response(code: StatusCode, content_type: &'static str, body: Bytes) -> TunnelResponse {
    let body = Full::new(body).map_err(|never| match never {});
    let mut answer = Response::new(BodyExt::boxed_unsync(body));
    *answer.status_mut() = code;
    set_type(&mut answer, content_type);
    answer
}

pub(super) fn set_type(answer: &mut TunnelResponse, content_type: &'static str) {
    let value = header::HeaderValue::from_static(content_type);
    answer.headers_mut().insert(header::CONTENT_TYPE, value);
}
