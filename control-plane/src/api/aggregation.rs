//! Forwards the requests of an APIService to its extension API server. A request is authorized first, and the client's
//! credentials are never passed on. Any server forwards, and streams the response.

mod attributes;
pub(crate) mod client;
pub(super) mod discovery;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt as _;
use http::request::Parts;
use http::{Request, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use skiff_api::{Key, Reason};
use skiff_engine::policy::extension::ExtensionApi;

use super::backend::{DEADLINE_EXCEEDED, Failed};
use super::{Api, listener::UpgradeTasks, proxy, reauthorize, request::user_info, socket::Upgrade};
use crate::cluster::forward::headers::strip;
use crate::http::response::{Refused, overloaded, refuse};
use crate::identity::audit::Entry;
use crate::identity::auth::{AccessRequest, Identity, Requester, permit, unauthorized};
use crate::nodes::Caller;
use crate::nodes::slots::{RequestSlot, RequestSlots};
use crate::util::lock;
use attributes::Attributes;
use client::Client;

/// Timeout for the response headers. It equals Kubernetes' request timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// What a server remembers about extension APIs.
#[derive(Default)]
pub(super) struct Extensions {
    pub(super) discovery: discovery::Cache,
    /// The open requests of each APIService.
    slots: Mutex<BTreeMap<Key, RequestSlots>>,
}

/// A request for an extension API, without its body.
struct Forwarded {
    api: Arc<Api>,
    to: ExtensionApi,
    who: Identity,
    attributes: Attributes,
    parts: Parts,
}

impl Api {
    pub(super) fn extension_client(&self) -> Client {
        Client {
            store: self.store.clone(),
            nodes: self.nodes.clone(),
            authorities: self.authn.authorities(),
        }
    }

    /// Authorizes and forwards a request.
    ///
    /// # Errors
    /// 401 or 403 if access is denied, 429 if the user has too many open requests, 503 if the API does not respond.
    pub(super) async fn forward(
        self: Arc<Self>,
        to: ExtensionApi,
        mut parts: Parts,
        body: Body,
        upgrade: Option<Upgrade>,
    ) -> Result<Response, Refused> {
        let who = parts.extensions.remove().ok_or_else(unauthorized)?;
        let attributes = Attributes::parse(&parts.method, &parts.uri)?;
        let (audit, sessions) =
            (Entry::of(&parts.extensions), parts.extensions.remove::<UpgradeTasks>());
        if let Some(action) = attributes.action(&to.group) {
            audit.about_extension(attributes.verb, &attributes.namespace, &action);
        }
        let call = Forwarded { api: self, to, who, attributes, parts };
        call.authorize().await?;
        audit.allowed();
        let unavailable = |why| refuse(Reason::ServiceUnavailable, why);
        call.to.check().map_err(unavailable)?;
        let slot = call.slot()?;
        let answer =
            tokio::time::timeout(RESPONSE_TIMEOUT, Box::pin(call.exchange(body, upgrade))).await;
        let answer = answer.unwrap_or_else(|_| Err(DEADLINE_EXCEEDED.into()));
        let answer = answer.map_err(|why| unavailable(call.to.unavailable(&why.to_string())))?;
        let ended = call.until_revoked(slot);
        Ok(match sessions.filter(|_| answer.status() == StatusCode::SWITCHING_PROTOCOLS) {
            Some(sessions) => {
                sessions.end_with(ended);
                answer.map(|_| Body::empty())
            }
            None => answer.map(|body| Body::from_stream(body.into_data_stream().take_until(ended))),
        })
    }
}

impl Forwarded {
    async fn authorize(&self) -> Result<(), Refused> {
        let what = match self.attributes.action(&self.to.group) {
            Some(action) => AccessRequest::Action(&self.attributes.namespace, action),
            None => AccessRequest::Path { method: "GET", path: self.parts.uri.path() },
        };
        permit(&self.api.store, &Requester::known(&self.who), &what).await
    }

    fn slot(&self) -> Result<RequestSlot, Refused> {
        let (state, key) = (self.api.store.state(), self.to.object.key());
        let mut all = lock(&self.api.extensions.slots);
        all.retain(|known, _| state.get(known).is_some());
        let slot = all.entry(key.clone()).or_default().take(&self.who.user);
        slot.ok_or_else(|| {
            overloaded(format!("too many open requests to APIService {}", key.name)).into()
        })
    }

    async fn exchange(
        &self,
        body: Body,
        upgrade: Option<Upgrade>,
    ) -> Result<Response<Incoming>, Failed> {
        let path = self.parts.uri.path_and_query().map_or("", |all| all.as_str());
        let mut request = Request::builder().method(&self.parts.method).uri(path).body(body)?;
        *request.headers_mut() = proxy::without_credentials(&self.parts.headers);
        if let Some(upgrade) = &upgrade {
            upgrade.announce(request.headers_mut());
        }
        let (client, user) =
            (self.api.extension_client(), user_info(&self.who, self.parts.extensions.get()));
        let mut answer =
            client.send(&self.to, Caller::Client(&self.who.user), &user, request).await?;
        // A client would follow a redirect with its credentials.
        if answer.status().is_redirection() && answer.headers().contains_key(header::LOCATION) {
            return Err("it responded with a redirect, which is not passed on".into());
        }
        strip(answer.headers_mut());
        answer.headers_mut().append(header::CONTENT_SECURITY_POLICY, proxy::SANDBOX);
        proxy::relay_upgrade(&mut answer, upgrade).await?;
        Ok(answer)
    }

    /// Completes when the client loses its access or the APIService is deleted. Holds the request's slot until then.
    async fn until_revoked(self, _slot: RequestSlot) {
        let is_watch = self.attributes.verb == "watch";
        loop {
            tokio::time::sleep(reauthorize::RECHECK_INTERVAL).await;
            let is_valid = reauthorize::is_authenticated(
                &self.api,
                self.parts.extensions.get(),
                &self.parts.headers,
                is_watch,
            ) && self.api.store.state().get(self.to.object.key()).is_some();
            if !is_valid || self.authorize().await.is_err() {
                return;
            }
        }
    }
}
