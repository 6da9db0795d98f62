//! Verifies OpenID Connect ID tokens, configured like Kubernetes' `--oidc-…` flags. The issuer's keys are fetched on
//! demand and stay in use while the issuer is unreachable.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use http::Method;
use serde_json::Value;
use skiff_api::Millis;
use skiff_api::json::{items, text};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::jwt::{Jwt, PublicKey};
use super::{Credential, users};
use crate::http::client::{self, Https};
use crate::identity::auth::Identity;

/// Minimum interval between key fetches. Anyone can trigger a fetch by sending a token with an unknown signature.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Keys are fetched again at this age, so that withdrawn keys stop working.
const KEYS_AGE_MAX: Duration = Duration::from_secs(3600);
/// Timeout for fetching the keys.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How far the issuer's clock may be ahead.
const SKEW_MAX: Duration = Duration::from_secs(60);

const GROUPS_OMITTED: &str = "role bindings for groups do not apply to you, because your ID token omits your groups \
    (group overage: Entra ID does this above 200 groups). Configure the issuer to send only the groups assigned to \
    the application, or use app roles";

/// Which OIDC issuer the server trusts, and how claims map to users and groups.
#[derive(Clone, Debug, Default)]
pub struct OidcConfig {
    /// The issuer's URL, exactly as in the tokens' `iss` claim.
    pub issuer: String,
    /// The audience that tokens must have.
    pub client_id: String,
    /// CAs for verifying the issuer's TLS certificate. Defaults to the machine's trust store.
    pub ca_file: Option<PathBuf>,
    /// The claim with the user's name.
    pub username_claim: String,
    /// Prefix for user names; `-` for none. Defaults to `ISSUER#`, unless the claim is `email`.
    pub username_prefix: Option<String>,
    /// The claim with the user's groups.
    pub groups_claim: Option<String>,
    /// Prefix for group names.
    pub groups_prefix: String,
    /// Claims that a token must have, with their values.
    pub required_claims: Vec<(String, String)>,
}

/// An issuer and its keys.
pub(crate) struct Oidc {
    config: OidcConfig,
    https: Https,
    keys: RwLock<Vec<PublicKey>>,
    /// Number of successful key fetches.
    epoch: AtomicU64,
    /// Time of the last fetch. Locked during a fetch.
    last_fetch: Arc<Mutex<Option<Instant>>>,
}

impl Oidc {
    /// Validates the settings without contacting the issuer.
    pub(crate) fn new(config: OidcConfig) -> Result<Self, String> {
        if !config.issuer.starts_with("https://") {
            return Err("--oidc-issuer-url must begin with https://".to_owned());
        }
        let own = config
            .ca_file
            .as_ref()
            .map(std::fs::read_to_string)
            .transpose()
            .map_err(|err| format!("cannot read --oidc-ca-file: {err}"))?;
        let roots = client::roots(own.as_deref()).filter(|roots| !roots.is_empty()).ok_or(
            "no CA to verify the OIDC issuer with: pass a PEM file as --oidc-ca-file, or install \
             ca-certificates",
        )?;
        let https = Https::new(roots).map_err(|err| err.to_string())?;
        Ok(Self {
            config,
            https,
            keys: RwLock::default(),
            epoch: AtomicU64::default(),
            last_fetch: Arc::default(),
        })
    }

    /// Returns a counter that grows whenever the keys may have changed. Starts a background refresh if the keys are
    /// old.
    pub(super) fn epoch(self: &Arc<Self>) -> u64 {
        if let Ok(mut last_fetch) = self.last_fetch.try_lock()
            && last_fetch.is_some_and(|at| at.elapsed() > KEYS_AGE_MAX)
        {
            *last_fetch = None;
            let this = Arc::clone(self);
            tokio::spawn(async move { this.refresh().await });
        }
        self.epoch.load(Ordering::Acquire)
    }

    /// Whether the token's unverified `iss` claim names this issuer.
    pub(super) fn has_issued(&self, jwt: &Jwt<'_>) -> bool {
        jwt.text("iss") == Some(&self.config.issuer)
    }

    /// Verifies a token's signature and claims.
    pub(super) async fn verify(
        self: &Arc<Self>,
        jwt: &Jwt<'_>,
        now: Millis,
    ) -> Result<Credential, String> {
        let is_signed = || {
            let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
            keys.iter().any(|key| jwt.is_signed_by(key))
        };
        if !is_signed() {
            self.refresh().await;
            if !is_signed() {
                return Err(
                    "not signed with RS256 or ES256 by a known key of the OIDC issuer".to_owned()
                );
            }
        }
        self.config.read(jwt, now)
    }

    async fn refresh(self: &Arc<Self>) {
        let mut last_fetch = Arc::clone(&self.last_fetch).lock_owned().await;
        if last_fetch.is_some_and(|at| at.elapsed() < REFRESH_INTERVAL_MIN) {
            return;
        }
        let this = Arc::clone(self);
        // Fetch in a separate task, so that a client disconnect does not cancel it.
        let fetching = tokio::spawn(async move {
            let fetched = timeout(FETCH_TIMEOUT, this.fetch()).await;
            match fetched.unwrap_or_else(|late| Err(late.to_string())) {
                Ok(keys) => {
                    *this.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
                    this.epoch.fetch_add(1, Ordering::Release);
                }
                Err(why) => tracing::warn!(why, "cannot fetch the keys of the OIDC issuer"),
            }
            *last_fetch = Some(Instant::now());
        });
        drop(fetching.await);
    }

    async fn fetch(&self) -> Result<Vec<PublicKey>, String> {
        let issuer = &self.config.issuer;
        let base = issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let about = self.get(&url).await?;
        let named = text(&about, "/issuer");
        if named != issuer {
            return Err(format!("the discovery document names a different issuer: {named:?}"));
        }
        let set = self.get(text(&about, "/jwks_uri")).await?;
        Ok(items(&set, "/keys").iter().filter_map(PublicKey::of_jwk).collect())
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let answer = self.https.send(Method::GET, url, String::new()).await?;
        if !answer.status().is_success() {
            return Err(format!("{url} returned {}", answer.status()));
        }
        serde_json::from_slice(answer.body())
            .map_err(|err| format!("{url} returned invalid JSON: {err}"))
    }
}

impl OidcConfig {
    /// Whether the token only refers to the user's groups instead of listing them. It does so with a distributed claim
    /// (OpenID Connect Core, 5.6.2), which Skiff does not fetch, or with Entra ID's `hasgroups` claim.
    fn omits_groups(&self, jwt: &Jwt<'_>) -> bool {
        self.groups_claim.as_deref().is_some_and(|claim| {
            let distributed = jwt.claims.get("_claim_names").and_then(|all| all.get(claim));
            let flag = if claim == "groups" { jwt.claims.get("hasgroups") } else { None };
            let is_flagged = flag.is_some_and(|flag| flag == true || flag == "true");
            jwt.texts(claim).is_empty() && (distributed.is_some() || is_flagged)
        })
    }

    /// Checks the claims of a token whose signature is verified and maps them to a user. Reserved user names are
    /// rejected and reserved groups are dropped.
    fn read(&self, jwt: &Jwt<'_>, now: Millis) -> Result<Credential, String> {
        let is_email = self.username_claim == "email";
        let name = jwt.text(&self.username_claim).unwrap_or("");
        let checks = [
            ("aud", jwt.texts("aud").contains(&&*self.client_id)),
            ("exp", jwt.time("exp").is_some()),
            ("nbf", jwt.time("nbf").is_none_or(|from| from <= now.after(SKEW_MAX))),
            (
                "email_verified",
                !is_email || jwt.claims.get("email_verified").is_none_or(|is| is == true),
            ),
            (&self.username_claim, !name.is_empty()),
        ];
        let required = self
            .required_claims
            .iter()
            .map(|(claim, value)| (&**claim, jwt.text(claim) == Some(value)));
        if let Some((claim, _)) = checks.into_iter().chain(required).find(|(_, holds)| !holds) {
            return Err(format!("the claim {claim:?} is missing or invalid"));
        }
        let user = match self.username_prefix.as_deref() {
            None if !is_email => format!("{}#{name}", self.issuer),
            None | Some("-") => name.to_owned(),
            Some(prefix) => format!("{prefix}{name}"),
        };
        users::check_name(&user)?;
        let groups: Vec<String> = self
            .groups_claim
            .iter()
            .flat_map(|claim| jwt.texts(claim))
            .map(|group| format!("{}{group}", self.groups_prefix))
            .collect();
        let groups =
            groups.iter().map(String::as_str).filter(|group| users::check_name(group).is_ok());
        Ok(Credential {
            until: jwt.time("exp"),
            warning: self.omits_groups(jwt).then_some(GROUPS_OMITTED),
            ..Identity::authenticated(&user, groups).into()
        })
    }
}
