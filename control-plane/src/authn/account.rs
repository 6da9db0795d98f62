//! Tokens of ServiceAccounts, with Kubernetes' claims. The cluster's CA signs them, and nothing is stored.

use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::service_account;

use super::Credential;
use super::jwt::{self, Jwt, PublicKey};
use crate::auth::Identity;
use crate::pki::{Authorities, Ca};

/// The issuer of the tokens, and the audience of those that name none.
pub(crate) const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
/// The audiences that mean the API.
pub(crate) const AUDIENCES: [&str; 2] = [ISSUER, "https://kubernetes.default.svc"];
/// The kinds that a token can end with, beside its account.
pub(crate) const BINDABLE: [Kind; 3] = [Kind::Pod, Kind::Secret, Kind::Node];

/// What a new token says.
pub(crate) struct Claims<'a> {
    pub(crate) account: &'a Object,
    pub(crate) bound: Option<&'a Object>,
    pub(crate) audiences: &'a [&'a str],
    pub(crate) until: Option<Millis>,
}

impl Claims<'_> {
    /// The token; `None` if the CA's key is not of P-256.
    pub(crate) fn sign(&self, ca: &Ca, now: Millis) -> Option<String> {
        let Key {
            namespace, name, ..
        } = self.account.key();
        let objects = self.bound.into_iter().chain([self.account]).map(|object| {
            let reference = json!({"name": object.key().name, "uid": object.meta().uid.as_str()});
            (object.kind().info().singular, reference)
        });
        let private: Value = objects.chain([("namespace", json!(namespace))]).collect();
        let seconds = |at: Millis| json!(at.0 / 1000);
        let claims = [
            ("iss", json!(ISSUER)),
            ("sub", json!(service_account::user(namespace, name))),
            ("aud", json!(self.audiences)),
            ("iat", seconds(now)),
            ("nbf", seconds(now)),
            ("kubernetes.io", private),
        ];
        let claims = claims
            .into_iter()
            .chain(self.until.map(|until| ("exp", seconds(until))));
        let header = json!({"alg": "ES256", "kid": ca.hash().get(..16)});
        jwt::sign(&header, &claims.collect(), |message| ca.sign_token(message))
    }
}

/// Who an account is.
pub(super) fn identity(namespace: &str, name: &str) -> Identity {
    let groups = [
        "system:serviceaccounts",
        &format!("system:serviceaccounts:{namespace}"),
    ];
    Identity::authenticated(&service_account::user(namespace, name), groups)
}

/// What a token proves while its objects exist.
pub(super) fn verify(jwt: &Jwt<'_>, authorities: &Authorities) -> Result<Credential, String> {
    if jwt.text("iss") != Some(ISSUER) {
        return Err("this server does not know its issuer".to_owned());
    }
    let signer = authorities
        .public_keys()
        .find(|key| jwt.is_signed_by(&PublicKey::P256(key.clone())));
    let signer = signer.ok_or("no CA of this cluster has signed it")?;
    let namespace = text(&jwt.claims, "/kubernetes.io/namespace");
    let claim = |kind: Kind, field: &str| {
        text(
            &jwt.claims,
            &format!("/kubernetes.io/{}/{field}", kind.info().singular),
        )
    };
    let kinds = BINDABLE
        .into_iter()
        .filter(|kind| !claim(*kind, "name").is_empty())
        .chain([Kind::ServiceAccount]);
    let bound = kinds.map(|kind| {
        (
            Key::new(kind, namespace, claim(kind, "name")),
            claim(kind, "uid").into(),
        )
    });
    let of_pod = ["name", "uid"]
        .into_iter()
        .filter(|field| !claim(Kind::Pod, field).is_empty());
    let extra = of_pod.map(|field| {
        (
            format!("authentication.kubernetes.io/pod-{field}"),
            vec![claim(Kind::Pod, field).to_owned()],
        )
    });
    Ok(Credential {
        identity: identity(namespace, claim(Kind::ServiceAccount, "name")),
        uid: claim(Kind::ServiceAccount, "uid").to_owned(),
        extra: extra.collect(),
        until: jwt.time("exp"),
        bound: bound.collect(),
        signer: Some(signer),
        warning: None,
    })
}
