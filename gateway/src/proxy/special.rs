//! Requests of Ingresses that ask for more than to be passed on: whether they may come, what they become,
//! and what their answers get. What is decided is decided in `route` and `login`; here it is done.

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

/// Forwards a request as far as it may go. `added` gets the headers that its answer has to have, whoever
/// gives that.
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
        // Groups that were harmless apart may be `..` together, and lead out of the target.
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

/// Answers what needs no pod, and turns away who may not come.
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
        // Browsers ask without the password that they would bring.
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
        // It is the gateway's, and no pod's business.
        head.headers.remove(header::AUTHORIZATION);
    }
    Ok(())
}

/// The endpoint that a request should get: the one that its cookie names, or that of its group.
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

/// Gives an answer the headers that it has to have. Of cookies there may be several; what a service says
/// itself about origins would contradict.
pub(super) fn add(headers: &mut HeaderMap, added: HeaderMap) {
    for (name, value) in &added {
        if name == header::SET_COOKIE || name == header::VARY {
            headers.append(name, value.clone());
        } else {
            headers.insert(name, value.clone());
        }
    }
}
