//! The slow path for Ingresses with optional features: redirects, access control, CORS, rewrites and session cookies.
//! The decisions are made in `route` and `login`.

use http::header::{self, HeaderMap, HeaderValue};
use http::request::Parts;
use http::uri::Authority;
use http::{Method, StatusCode, Uri};
use hyper::body::Incoming;

use super::attempt::ProxiedResponse;
use super::{Connection, LocalResponse, RequestRecord, Routed, clean_path, forward};
use crate::balance::affinity::{Affinity, hash};
use crate::live::LiveRoute;
use crate::login::Denied;
use crate::route::{Extras, PathKind, RequestContext, Rewritten};

/// Applies the route's optional features and forwards the request. Headers for the response are collected in `added`;
/// they also apply to a response that the gateway generates itself.
pub(super) async fn serve(
    connection: &Connection,
    routed: &Routed,
    (mut head, body): (Parts, Incoming),
    record: &mut RequestRecord,
    added: &mut HeaderMap,
) -> Result<ProxiedResponse, LocalResponse> {
    let route = &routed.live.route;
    let extras = route.settings.extras.as_deref();
    let request = context(connection, &routed.live, &routed.host, &head);
    let overrides = extras.map(|extras| prepare(extras, &request, added)).transpose()?;
    let changed = match route.rewrite.as_ref().map(|rewrite| rewrite.of(&request)) {
        Some(Rewritten::Redirect(to)) => return Err(moved(StatusCode::FOUND, to)),
        Some(Rewritten::Path(changed)) => Some(changed),
        None => None,
    };
    if let Some(extras) = extras {
        admit(connection, &routed.live, extras, &mut head).await?;
    }
    if let Some(changed) = changed {
        head.uri = changed.parse::<Uri>().map_err(|_| LocalResponse::Path)?;
        // Capture groups that are harmless separately can combine into `..` and escape the rewrite target.
        let rewritten = head.uri.clone();
        clean_path(&mut head.uri)?;
        if head.uri != rewritten {
            return Err(LocalResponse::Path);
        }
    }
    let proxied = forward(connection, routed, (head, body), overrides.as_ref(), record).await?;
    if let Some(session) = extras.and_then(|extras| extras.session.as_ref()) {
        let endpoint = proxied.lease.endpoint.address;
        let is_pinned = |affinity: Affinity| affinity.refers_to(endpoint);
        if !routed.affinity.is_some_and(is_pinned) {
            let path = match route.kind {
                PathKind::Exact | PathKind::Prefix if route.pattern.is_none() => &*route.path,
                PathKind::Exact | PathKind::Prefix | PathKind::Pattern | PathKind::Default => "/",
            };
            if let Some(cookie) = session.cookie(endpoint, path, connection.via.tls) {
                added.append(header::SET_COOKIE, cookie);
            }
        }
    }
    Ok(proxied)
}

fn context<'a>(
    connection: &Connection,
    live: &'a LiveRoute,
    host: &'a HeaderValue,
    head: &'a Parts,
) -> RequestContext<'a> {
    RequestContext {
        head,
        host: host.to_str().unwrap_or_default(),
        tls: connection.via.tls,
        client: connection.client,
        route: &live.route,
    }
}

fn moved(code: StatusCode, to: String) -> LocalResponse {
    to.try_into().map_or(LocalResponse::Path, |to| LocalResponse::Moved(code, to))
}

/// Applies `app-root`, CORS and redirects. As in nginx they come in this order, and before access control. Returns the
/// request headers that annotations set; `Err` is the response to send instead of forwarding.
fn prepare(
    extras: &Extras,
    request: &RequestContext<'_>,
    added: &mut HeaderMap,
) -> Result<HeaderMap, LocalResponse> {
    let head = request.head;
    if let Some(to) = extras.app_root.as_ref()
        && head.uri.path() == "/"
    {
        return Err(moved(StatusCode::FOUND, to.expand(request)));
    }
    if let Some(cors) = &extras.cors {
        let is_allowed = cors.add_headers(head.headers.get(header::ORIGIN), added);
        let is_preflight = head.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        if head.method == Method::OPTIONS && (is_allowed || is_preflight) {
            return Err(LocalResponse::Preflight);
        }
    }
    if let Some((code, to)) = &extras.redirect {
        return Err(moved(*code, to.expand(request)));
    }
    let mut overrides = HeaderMap::new();
    if let Some(host) = &extras.host {
        let host = host.header(request).filter(|host| Authority::try_from(host.as_bytes()).is_ok());
        overrides.insert(header::HOST, host.ok_or(LocalResponse::Host)?);
    }
    if let Some(prefix) = extras.prefix.as_ref()
        && request.route.rewrite.is_some()
    {
        overrides.insert("x-forwarded-prefix", prefix.header(request).ok_or(LocalResponse::Path)?);
    }
    Ok(overrides)
}

/// Applies address rules and authentication. `Err` is the response to send instead of forwarding.
async fn admit(
    connection: &Connection,
    live: &LiveRoute,
    extras: &Extras,
    head: &mut Parts,
) -> Result<(), LocalResponse> {
    let either_suffices = extras.satisfy_any && extras.login.is_some();
    if !either_suffices && !extras.sources.admit(connection.client) {
        return Err(LocalResponse::Source);
    }
    let Some(login) = &extras.login else {
        return Ok(());
    };
    if !(either_suffices && extras.sources.lists(connection.client)) {
        let name = (live.route.ingress.namespace.clone(), login.secret.clone());
        let logins = &connection.worker.shared.logins;
        let checked = logins.check(&name, &head.headers).await;
        checked.map_err(|denied| match denied {
            Denied::BadCredentials => LocalResponse::Login(login.challenge.clone()),
            Denied::Busy => LocalResponse::LoginBusy,
            Denied::NoAccounts => LocalResponse::NoAccounts,
        })?;
    }
    // The credentials are for the gateway and must not reach the pod.
    head.headers.remove(header::AUTHORIZATION);
    Ok(())
}

/// The request's affinity: its session cookie if it has one, otherwise its `upstream-hash-by` hash.
pub(super) fn affinity(
    connection: &Connection,
    live: &LiveRoute,
    host: &HeaderValue,
    head: &Parts,
) -> Option<Affinity> {
    let extras = live.route.settings.extras.as_ref()?;
    let named = extras.session.as_ref().and_then(|session| {
        let name = session.read(&head.headers)?;
        let seed = session.seed();
        Some(Affinity::Cookie { seed, name })
    });
    named.or_else(|| {
        let key = extras.grouping.as_ref()?.expand(&context(connection, live, host, head));
        (!key.is_empty()).then(|| Affinity::Group(hash(key.as_bytes())))
    })
}

/// Merges `added` into the response headers. `Set-Cookie` and `Vary` are appended. The CORS headers replace the
/// service's own, which could contradict them.
pub(super) fn add(headers: &mut HeaderMap, added: HeaderMap) {
    for (name, value) in &added {
        if name == header::SET_COOKIE || name == header::VARY {
            headers.append(name, value.clone());
        } else {
            headers.insert(name, value.clone());
        }
    }
}
