//! The slow path for Ingresses with optional features: redirects, access control, CORS, rewrites and session cookies.
//! The decisions are made in `route` and `login`.

use std::net::IpAddr;

use http::header::{self, HeaderMap};
use http::request::Parts;
use http::{Method, Uri};
use hyper::body::Incoming;

use super::attempt::Passing;
use super::{Account, Connection, Refusal, Routed, clean_path, forward};
use crate::balance::again::Again;
use crate::live::LiveRoute;
use crate::login::Denied;
use crate::route::{Extras, PathKind};

/// Applies the route's optional features and forwards the request. `added` receives the headers that the response must
/// have, even if the gateway generates it.
pub(super) async fn serve(
    connection: &Connection,
    routed: &Routed,
    (mut head, body): (Parts, Incoming),
    account: &mut Account,
    added: &mut HeaderMap,
) -> Result<Passing, Refusal> {
    let route = &routed.live.route;
    let extras = route.settings.extras.as_deref();
    if let Some(extras) = extras {
        admit(connection, &routed.live, extras, &mut head, added).await?;
    }
    if let Some(rewrite) = &route.rewrite
        && let Some(changed) = rewrite.of(head.uri.path(), head.uri.query())
    {
        head.uri = changed.parse::<Uri>().map_err(|_| Refusal::Path)?;
        // Capture groups that are harmless separately can combine into `..` and escape the rewrite target.
        let made = head.uri.clone();
        clean_path(&mut head.uri)?;
        if head.uri != made {
            return Err(Refusal::Path);
        }
    }
    let passing = forward(connection, routed, head, body, account).await?;
    if let Some(session) = extras.and_then(|extras| extras.session.as_ref()) {
        let endpoint = passing.lease.endpoint.address;
        if !routed.again.is_some_and(|again| again.names(endpoint)) {
            let path = match route.kind {
                PathKind::Exact | PathKind::Prefix => &*route.path,
                PathKind::Pattern | PathKind::Default => "/",
            };
            if let Some(cookie) = session.cookie(endpoint, path, connection.via.tls) {
                added.append(header::SET_COOKIE, cookie);
            }
        }
    }
    Ok(passing)
}

/// Applies redirects, address rules, CORS and authentication. `Err` is the response to send instead of forwarding.
async fn admit(
    connection: &Connection,
    live: &LiveRoute,
    extras: &Extras,
    head: &mut Parts,
    added: &mut HeaderMap,
) -> Result<(), Refusal> {
    if let Some((code, to)) = &extras.redirect {
        return Err(Refusal::Moved(*code, to.clone()));
    }
    if let Some(to) = extras.app_root.as_ref().filter(|_| head.uri.path() == "/") {
        return Err(Refusal::Moved(http::StatusCode::FOUND, to.clone()));
    }
    if !extras.sources.admit(connection.client) {
        return Err(Refusal::Source);
    }
    if let (Some(cors), Some(origin)) = (&extras.cors, head.headers.get(header::ORIGIN)) {
        cors.answer(origin, added);
        let asks = head
            .headers
            .contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        // Respond before authentication: browsers send preflight requests without credentials.
        if head.method == Method::OPTIONS && asks {
            return Err(Refusal::Preflight);
        }
    }
    if let Some(login) = &extras.login {
        let name = (live.route.ingress.namespace.clone(), login.secret.clone());
        let logins = &connection.worker.shared.logins;
        let checked = logins.check(&name, &head.headers).await;
        checked.map_err(|denied| match denied {
            Denied::Unknown => Refusal::Login(login.challenge.clone()),
            Denied::Busy => Refusal::LoginBusy,
            Denied::NoAccounts => Refusal::NoAccounts,
        })?;
        // The credentials are for the gateway and must not reach the pod.
        head.headers.remove(header::AUTHORIZATION);
    }
    Ok(())
}

/// The request's affinity: its session cookie if it has one, otherwise its `upstream-hash-by` hash.
pub(super) fn again(client: IpAddr, live: &LiveRoute, head: &Parts) -> Option<Again> {
    let extras = live.route.settings.extras.as_ref()?;
    let named = extras.session.as_ref().and_then(|session| {
        let name = session.read(&head.headers)?;
        let seed = session.seed();
        Some(Again::Name { seed, name })
    });
    named.or_else(|| {
        let group = extras.grouping.as_ref()?.of(client, head)?;
        Some(Again::Group(group))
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
