//! Authentication: identifies users by certificate and user record, ServiceAccounts and OIDC users by token, and
//! applies impersonation. Each server that a request passes through authenticates it again.

pub(crate) mod account;
mod credential;
mod impersonation;
pub(crate) mod jwt;
pub(crate) mod oidc;
pub(crate) mod receipt;

pub(crate) mod users;

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::HeaderMap;
use http::request::Parts;
use skiff_api::Reason;
use skiff_engine::State;
use skiff_store::Store;
use tokio::sync::watch;

use crate::http::handler::Gate;
use crate::http::response::{self, Refused, refuse};
use crate::identity::audit::Entry;
use crate::identity::auth::{Identity, bearer, retry_on_latest_state};
use crate::identity::pki::Authorities;
use crate::util::now;
pub(crate) use credential::Credential;
use credential::CredentialCache;
pub(crate) use jwt::BYTES_MAX as TOKEN_BYTES_MAX;
use jwt::Jwt;
use oidc::Oidc;

/// How a request's [`Identity`] was established. Absent if the certificate alone determines the identity.
#[derive(Clone, Debug)]
pub(crate) struct Authentication {
    /// The identity in the client certificate, which is passed on when the request is forwarded to the leader.
    pub(crate) shown: Option<Identity>,
    /// The authenticated sender.
    pub(crate) real: Arc<Credential>,
    /// The impersonated user, or the same as `real` without impersonation.
    pub(crate) acting: Arc<Credential>,
}

/// Response extension that marks a request with a valid token, so that its connection counts as authenticated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenAuthenticated;

/// Verifies credentials. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Authenticator {
    store: Store,
    authorities: watch::Receiver<Arc<Authorities>>,
    oidc: Option<Arc<Oidc>>,
    tokens: Arc<CredentialCache>,
    users: Arc<CredentialCache>,
}

impl Gate for Authenticator {
    /// The credential, if the request was authenticated by a token.
    type Kept = Option<Arc<Credential>>;

    async fn pass(&self, request: Request) -> Result<(Request, Self::Kept), Response> {
        let shown = request.extensions().get::<Identity>();
        if shown.is_some_and(|shown| users::record_of(shown).is_none())
            && !impersonation::is_requested(request.headers())
        {
            return Ok((request, None));
        }
        let (mut parts, body) = request.into_parts();
        match Box::pin(self.identify(&mut parts)).await {
            Ok(by_token) => Ok((Request::from_parts(parts, body), by_token)),
            Err(refused) => Err(response::status(&refused)),
        }
    }

    fn on_response(by_token: Self::Kept, response: &mut Response) {
        let Some(credential) = by_token else { return };
        response.extensions_mut().insert(TokenAuthenticated);
        if let Some(warning) = credential.warning {
            response::warn(response.headers_mut(), &[warning.to_owned()]);
        }
    }
}

impl Authenticator {
    /// Creates an authenticator that trusts the given CAs.
    pub(crate) fn new(
        store: Store,
        authorities: watch::Receiver<Arc<Authorities>>,
        oidc: Option<Oidc>,
    ) -> Self {
        Self {
            store,
            authorities,
            oidc: oidc.map(Arc::new),
            tokens: Arc::default(),
            users: Arc::default(),
        }
    }

    /// Creates an authenticator with a fresh CA.
    #[cfg(test)]
    pub(crate) fn of_test(store: &Store) -> Self {
        let pki = crate::identity::pki::Pki::open(
            tempfile::tempdir().unwrap().path(),
            &Default::default(),
        );
        Self::new(store.clone(), pki.unwrap().watch_authorities(), None)
    }

    /// The currently trusted CAs.
    pub(crate) fn authorities(&self) -> Arc<Authorities> {
        Arc::clone(&self.authorities.borrow())
    }

    /// Attaches the [`Identity`] and [`Authentication`] to a request. Returns the credential if it came from a token.
    async fn identify(&self, parts: &mut Parts) -> Result<Option<Arc<Credential>>, Refused> {
        let shown = parts.extensions.remove::<Identity>();
        let real = match (&shown, bearer(&parts.headers)) {
            (Some(shown), _) => {
                retry_on_latest_state(&self.store, |state| self.of_certificate(shown, state))
                    .await?
            }
            (None, Some(token)) if jwt::looks_like_jwt(token) => self.of_token(token).await?,
            (None, _) if impersonation::is_requested(&parts.headers) => {
                return Err(unauthorized("impersonation requires an authenticated user"));
            }
            (None, _) => return Ok(None),
        };
        let entry = Entry::of(&parts.extensions);
        entry.sent_by(&real.identity);
        let mut acting = Arc::clone(&real);
        if impersonation::is_requested(&parts.headers) {
            let wanted = impersonation::Impersonation::read(&parts.headers)?;
            acting = Arc::new(wanted.credential());
            entry.acting_as(&acting.identity);
            if parts.uri.path().starts_with("/skiff/") {
                return Err(refuse(
                    Reason::Forbidden,
                    "impersonation is not supported for paths under /skiff/",
                ));
            }
            retry_on_latest_state(&self.store, |state| wanted.check(&real.identity, state)).await?;
            parts.extensions.remove::<crate::identity::credentials::KeyHash>();
        }
        let by_token = shown.is_none().then(|| Arc::clone(&real));
        parts.extensions.insert(acting.identity.clone());
        parts.extensions.insert(Authentication { shown, real, acting });
        Ok(by_token)
    }

    fn of_certificate(&self, shown: &Identity, state: &State) -> Result<Arc<Credential>, Refused> {
        let Some(name) = users::record_of(shown) else {
            return Ok(Arc::new(shown.clone().into()));
        };
        let record = state
            .get(&users::key(name))
            .filter(|record| record.meta().deletion.is_none())
            .ok_or_else(|| {
                unauthorized(&format!("User {:?}: the certificate was revoked", shown.user))
            })?;
        let version = record.revision().0;
        let known = self.users.get(name, version);
        let user = known.unwrap_or_else(|| self.users.insert(name, version, users::read(record)));
        if user.has_expired(now()) {
            user.check(state, now())?;
        }
        Ok(user)
    }

    /// Authenticates a bearer token for the API server's audiences, using the cache.
    ///
    /// # Errors
    /// 401 with the reason.
    pub(crate) async fn of_token(&self, token: &str) -> Result<Arc<Credential>, Refused> {
        // The CA rotation step and the OIDC key epoch only grow, so their sum changes whenever a signing key changes.
        // That invalidates the cached tokens.
        let version =
            self.authorities.borrow().step() + self.oidc.as_ref().map_or(0, |oidc| oidc.epoch());
        let credential = match self.tokens.get(token, version) {
            Some(known) => known,
            None => {
                let (verified, _) = Box::pin(self.verify(token, &account::AUDIENCES)).await?;
                self.tokens.insert(token, version, verified)
            }
        };
        retry_on_latest_state(&self.store, |state| credential.check(state, now())).await?;
        Ok(credential)
    }

    /// Verifies a token. Returns its credential and the members of `audiences` that it is valid for.
    ///
    /// # Errors
    /// 401 with the reason.
    pub(crate) async fn verify<'a>(
        &self,
        token: &str,
        audiences: &[&'a str],
    ) -> Result<(Credential, Vec<&'a str>), Refused> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(unauthorized(&format!(
                "the bearer token is longer than {} KiB; configure its issuer to send fewer groups",
                TOKEN_BYTES_MAX >> 10
            )));
        }
        let jwt = Jwt::parse(token).ok_or_else(|| unauthorized("invalid bearer token"))?;
        let (verified, own) = match self.oidc.as_ref().filter(|oidc| oidc.has_issued(&jwt)) {
            Some(oidc) => (oidc.verify(&jwt, now()).await, account::AUDIENCES.to_vec()),
            None => (account::verify(&jwt, &self.authorities()), jwt.texts("aud")),
        };
        let credential =
            verified.map_err(|why| unauthorized(&format!("invalid bearer token: {why}")))?;
        let shared: Vec<&str> =
            audiences.iter().copied().filter(|audience| own.contains(audience)).collect();
        if shared.is_empty() {
            return Err(unauthorized(&format!(
                "token audiences {own:?} is invalid for the target audiences {audiences:?}"
            )));
        }
        retry_on_latest_state(&self.store, |state| credential.check(state, now())).await?;
        Ok((credential, shared))
    }

    /// Whether the credential and impersonation of a long-running request are still valid. Expiry is ignored.
    pub(crate) fn is_still_valid(
        &self,
        caller: &Authentication,
        headers: &HeaderMap,
        state: &State,
    ) -> bool {
        let real = &caller.real;
        let is_trusted =
            |signer: &Vec<u8>| self.authorities().public_keys().any(|key| key == *signer);
        let may_act = || {
            impersonation::Impersonation::read(headers)
                .and_then(|wanted| wanted.check(&real.identity, state))
                .is_ok()
        };
        real.revoked_by(state, now()).is_none()
            && real.signer.as_ref().is_none_or(is_trusted)
            && (!impersonation::is_requested(headers) || may_act())
    }
}

fn unauthorized(why: &str) -> Refused {
    refuse(Reason::Unauthorized, format!("Unauthorized: {why}"))
}
