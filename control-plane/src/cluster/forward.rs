//! Forwards writes from a follower to the leader, over at most one hop, and relays the response. A request is resent
//! only if it is certain that the first attempt had no effect.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode};
use skiff_api::{Reason, Status};
use skiff_engine::policy::extension::ExtensionApi;
use skiff_store::Store;
use tokio::time::Instant;

use crate::cluster::pause::WritePause;
use crate::cluster::peers::{ForwardError, Peers};
use crate::http::body;
use crate::http::handler::Handler;
use crate::http::response::{self, Refused, bad_request, refuse, unavailable};
use crate::identity::audit::Entry;
use crate::identity::auth::{Identity, Origin};
use crate::identity::authn::Authentication;
use crate::identity::credentials::KeyHash;
use headers::Forwarded;
use skiff_api::{Subresource, protocol};

pub(crate) mod headers;

/// How long a request waits for a leader. This is enough for an election.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// Interval at which a waiting request checks for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for the leader's response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Routes whose data exists only in the leader's memory, so even reads are forwarded.
const LEADER_ONLY_PATHS: [&str; 8] = [
    protocol::APPLICATIONS,
    protocol::WHY,
    protocol::JOURNAL_COMMANDS,
    protocol::JOURNAL_CHANGES,
    protocol::USAGE_HISTORY,
    skiff_api::gateway::PATH,
    protocol::STATUS,
    protocol::BACKUP_SCHEDULES,
];

/// Middleware that forwards leader-only requests.
pub(crate) struct Forwarder {
    /// Source of the current leader.
    pub(crate) store: Store,
    /// Connections to the other servers.
    pub(crate) peers: Peers,
    /// Holds back writes during a leadership transfer.
    pub(crate) pause: WritePause,
}

impl Forwarder {
    /// Puts this middleware in front of a handler.
    pub(crate) fn before(self, handler: Handler) -> Handler {
        let (forwarder, local) = (Arc::new(self), handler.clone());
        let store = forwarder.store.clone();
        let on_leader = Handler::new(move |request| {
            let (forwarder, local) = (Arc::clone(&forwarder), local.clone());
            async move {
                let routed = forwarder.route(request, &local).await;
                routed.unwrap_or_else(|refused| response::status(&refused))
            }
        });
        handler.or(move |request| needs_leader(request, &store), on_leader)
    }
}

fn needs_leader(request: &Request, store: &Store) -> bool {
    let has_identity = request.extensions().get::<Identity>().is_some();
    let path = request.uri().path();
    !is_served_locally(request.method(), path, has_identity)
        && ExtensionApi::serving(path, || store.state()).is_none()
}

/// This server's current Raft role.
#[derive(Clone, Copy, Debug)]
struct Role {
    member: u64,
    /// Whether this server is the leader and has applied all acknowledged writes.
    leads: bool,
    /// The elected leader, as far as this server knows.
    leader: Option<u64>,
}

impl Role {
    /// The role of a leader that is ready for writes. `member` and `leader` are placeholders: they are ignored when
    /// `leads` is true.
    const LEADS: Self = Self { member: 0, leads: true, leader: None };
}

/// What to do with a leader-only request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Routing {
    Here,
    To(u64),
    /// No leader is ready yet.
    Wait,
    /// Reject the request, because it was already forwarded once.
    SendBack,
}

const fn step(role: Role, forwarded: bool) -> Routing {
    match role.leader {
        _ if role.leads => Routing::Here,
        // This server was elected, but has not yet applied all writes of the previous leader.
        Some(leader) if leader == role.member => Routing::Wait,
        Some(_) | None if forwarded => Routing::SendBack,
        Some(leader) => Routing::To(leader),
        None => Routing::Wait,
    }
}

/// The result of an attempt to forward a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Relay the response to the client.
    Respond,
    /// The request had no effect, so find the leader and retry.
    Retry,
    /// The request may have taken effect, so it must not be retried.
    Lost,
}

fn verdict(attempt: &Result<Response, ForwardError>) -> Verdict {
    match attempt {
        Ok(response)
            if response.status() == StatusCode::SERVICE_UNAVAILABLE
                && headers::is_not_leader(response) =>
        {
            Verdict::Retry
        }
        Ok(_) => Verdict::Respond,
        Err(ForwardError::Unreachable { .. }) => Verdict::Retry,
        Err(ForwardError::Lost { .. }) => Verdict::Lost,
    }
}

/// Whether a follower may handle the request itself: reads of replicated state, connections to pods, and requests that
/// will be rejected as unauthenticated.
fn is_served_locally(method: &Method, path: &str, has_identity: bool) -> bool {
    let read = matches!(*method, Method::GET | Method::HEAD) && !LEADER_ONLY_PATHS.contains(&path);
    let needs_no_leader =
        [protocol::SERVER_LOCATE, protocol::SERVER_ERASE, protocol::BACKUP_REPOSITORY]
            .contains(&path)
            || is_pod_connection(path);
    read || needs_no_leader || (!has_identity && !path.starts_with(protocol::PREFIX))
}

/// Builds the 503 with which a server that is not the leader rejects a forwarded request.
pub(crate) fn not_leader(why: &str) -> Response {
    let mut response = response::status(&Status::failure(Reason::ServiceUnavailable, why));
    headers::mark_not_leader(response.headers_mut());
    response
}

impl Forwarder {
    fn role(&self) -> Role {
        if self.store.is_leader() {
            return Role::LEADS;
        }
        let status = self.store.status();
        Role { member: status.member, leads: false, leader: status.leader }
    }

    /// Waits for a leader, and has it handle the request.
    async fn route(&self, request: Request, local: &Handler) -> Result<Response, Refused> {
        let (parts, body) = request.into_parts();
        let forwarded = parts.extensions.get::<Forwarded>().is_some();
        let entry = Entry::of(&parts.extensions);
        // Buffer the body, because it may have to be sent more than once.
        let body = body::read(body).await?;
        let mut begun = None;
        let mut why = Cow::from("no server was elected");
        loop {
            // Check the role after a pause, during which it may change.
            let in_progress = self.pause.enter(parts.uri.path()).await;
            let step = step(self.role(), forwarded);
            entry.set_forwarded(step != Routing::Here);
            if step == Routing::Here
                && let Some(response) = self.lead(local, &parts, &body).await
            {
                return Ok(response);
            }
            drop(in_progress);
            let begun = *begun.get_or_insert_with(Instant::now);
            match step {
                Routing::SendBack => return Ok(send_back()),
                Routing::Here | Routing::Wait => {}
                Routing::To(leader) => {
                    let sent = Box::pin(self.peers.forward(leader, to_leader(&parts, &body)?));
                    let sent = tokio::time::timeout_at(begun + RESPONSE_TIMEOUT, sent).await;
                    match outcome(leader, sent.map_err(|_| lost())?)? {
                        Ok(response) => return Ok(response),
                        Err(again) => why = again.into(),
                    }
                }
            }
            if begun.elapsed() >= LEADER_WAIT {
                let message = format!("there is no leader: {why}; nothing was changed, try again");
                return Err(unavailable(message).into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Handles a request as the leader. `None` if it had no effect because the term has ended.
    async fn lead(&self, local: &Handler, parts: &Parts, body: &Bytes) -> Option<Response> {
        let term = self.store.leads_in();
        let response = local.handle(Request::from_parts(parts.clone(), body.clone().into())).await;
        // Skiff's own routes may have done a part of their work.
        let is_repeatable = response.status() == StatusCode::SERVICE_UNAVAILABLE
            && !parts.uri.path().starts_with(protocol::PREFIX);
        let is_deposed = || term.is_none() || self.store.leads_in() != term;
        (!is_repeatable || !is_deposed()).then_some(response)
    }
}

/// Returns the response for the client, or the reason for retrying with another leader.
fn outcome(
    leader: u64,
    attempt: Result<Response, ForwardError>,
) -> Result<Result<Response, String>, Refused> {
    match (verdict(&attempt), attempt) {
        (Verdict::Respond, Ok(mut response)) => {
            headers::strip(response.headers_mut());
            Ok(Ok(response))
        }
        (Verdict::Retry, Ok(_)) => Ok(Err(format!("server {leader} is no longer the leader"))),
        (Verdict::Retry, Err(err)) => Ok(Err(err.to_string())),
        (Verdict::Lost | Verdict::Respond, _) => Err(lost()),
    }
}

fn to_leader(parts: &Parts, body: &Bytes) -> Result<http::Request<Bytes>, Refused> {
    // Forward the original credentials: the leader checks tokens, user records and impersonation against its own
    // state.
    let shown = match parts.extensions.get::<Authentication>() {
        Some(caller) => caller.shown.as_ref(),
        None => parts.extensions.get(),
    };
    let headers = headers::outgoing(&parts.headers, shown);
    let Some(mut headers) = headers else {
        let message =
            "the name in the client certificate contains characters that cannot be forwarded";
        return Err(bad_request(message));
    };
    if let Some(origin) = parts.extensions.get::<Origin>() {
        headers::add_origin(&mut headers, *origin);
    }
    if let Some(key) = parts.extensions.get::<KeyHash>() {
        headers::add_key(&mut headers, key);
    }
    let mut request = http::Request::new(body.clone());
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    *request.headers_mut() = headers;
    Ok(request)
}

fn send_back() -> Response {
    not_leader("this server is not the leader")
}

fn lost() -> Refused {
    let message = "lost the connection to the leader; the request may have taken effect";
    refuse(Reason::Timeout, message)
}

/// Whether the path is a subresource that connects to a pod, such as exec. These need no leader, because every server
/// has its own connection to each agent.
pub(crate) fn is_pod_connection(path: &str) -> bool {
    let part = path.strip_prefix("/api/v1/namespaces/").and_then(|rest| rest.split('/').nth(3));
    part.is_some_and(|part| {
        Subresource::CONNECTING.iter().any(|subresource| subresource.path() == part)
    })
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn a_request_is_forwarded_to_the_current_leader() {
        use Routing::{Here, SendBack, To, Wait};
        let cases = [
            ("the leader", true, Some(1), false, Here),
            ("the leader, forwarded to", true, Some(1), true, Here),
            ("a follower", false, Some(2), false, To(2)),
            ("a follower, forwarded to", false, Some(2), true, SendBack),
            ("nobody leads", false, None, false, Wait),
            ("nobody leads, forwarded to", false, None, true, SendBack),
            ("elected just now", false, Some(1), false, Wait),
            ("elected just now, forwarded to", false, Some(1), true, Wait),
        ];
        for (name, leads, leader, forwarded, expected) in cases {
            let role = Role { member: 1, leads, leader };
            assert_eq!(step(role, forwarded), expected, "{name}");
        }
    }

    #[test]
    fn only_requests_that_had_no_effect_are_retried() {
        let response = |code: StatusCode| {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = code;
            response
        };
        let why = String::new;
        let cases = [
            ("done", Ok(response(StatusCode::CREATED)), Verdict::Respond),
            ("refused", Ok(response(StatusCode::CONFLICT)), Verdict::Respond),
            (
                "unavailable, for another reason",
                Ok(response(StatusCode::SERVICE_UNAVAILABLE)),
                Verdict::Respond,
            ),
            ("not the leader", Ok(send_back()), Verdict::Retry),
            (
                "not dialled",
                Err(ForwardError::Unreachable { member: 1, why: why() }),
                Verdict::Retry,
            ),
            ("broken off", Err(ForwardError::Lost { member: 1, why: why() }), Verdict::Lost),
        ];
        for (name, attempt, expected) in cases {
            assert_eq!(verdict(&attempt), expected, "{name}");
        }
    }

    #[test]
    fn reads_and_anonymous_requests_are_not_forwarded() {
        let cases = [
            ("GET", "/api/v1/pods", true, true),
            ("HEAD", "/skiff/v1/ca", false, true),
            ("POST", "/api/v1/pods", true, false),
            ("POST", "/api/v1/pods", false, true),
            ("POST", "/skiff/v1/join", false, false),
            ("DELETE", "/api/v1/namespaces/a", true, false),
        ];
        for (method, path, has_identity, expected) in cases {
            let method = method.parse().unwrap();
            let found = is_served_locally(&method, path, has_identity);
            assert_eq!(found, expected, "{method} {path}");
        }
    }
}
