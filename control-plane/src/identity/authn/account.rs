//! ServiceAccount tokens with Kubernetes' claims. They are signed by the cluster's CA and are not stored.

use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_engine::State;

use super::Credential;
use super::jwt::{self, Jwt, PublicKey};
use crate::identity::auth::Identity;
use crate::identity::pki::{Authorities, Ca};
use crate::util::stamper;

/// The token issuer, which is also the default audience.
pub(crate) const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
/// The audiences that identify the API server.
pub(crate) const AUDIENCES: [&str; 2] = [ISSUER, "https://kubernetes.default.svc"];
/// Kinds that a token can be bound to, in addition to its ServiceAccount.
pub(crate) const BINDABLE: [Kind; 3] = [Kind::Pod, Kind::Secret, Kind::Node];

/// The claims of a new token.
pub(crate) struct Claims<'a> {
    pub(crate) account: &'a Object,
    pub(crate) bound: Option<&'a Object>,
    pub(crate) audiences: &'a [&'a str],
    pub(crate) until: Option<Millis>,
}

impl Claims<'_> {
    /// Signs the token; `None` if the CA's key is not a P-256 key. `state` has the node of a bound pod.
    pub(crate) fn sign(&self, ca: &Ca, state: &State, now: Millis) -> Option<String> {
        let Key { namespace, name, .. } = self.account.key();
        let objects = self.bound.into_iter().chain([self.account]).map(|object| {
            let reference = json!({"name": object.key().name, "uid": object.meta().uid.as_str()});
            (object.kind().info().singular, reference)
        });
        let node = self.bound.and_then(|pod| node_of(pod, state));
        let private: Value = objects
            .chain(node.map(|node| ("node", node)))
            .chain([("namespace", json!(namespace))])
            .collect();
        let seconds = |at: Millis| json!(at.0 / 1000);
        let claims = [
            ("iss", json!(ISSUER)),
            ("sub", json!(skiff_engine::rbac::user(namespace, name))),
            ("aud", json!(self.audiences)),
            ("iat", seconds(now)),
            ("nbf", seconds(now)),
            ("jti", json!(stamper().uid().as_str())),
            ("kubernetes.io", private),
        ];
        let claims = claims.into_iter().chain(self.until.map(|until| ("exp", seconds(until))));
        let header = json!({"alg": "ES256", "kid": ca.key_id()});
        jwt::sign(&header, &claims.collect(), |message| ca.sign_token(message))
    }
}

/// The claim that names the node of a scheduled pod. It has no UID if the Node does not exist.
fn node_of(pod: &Object, state: &State) -> Option<Value> {
    let name: &str = pod.pod()?.node.as_deref()?;
    Some(match state.get(&Key::cluster(Kind::Node, name)) {
        Some(node) => json!({"name": name, "uid": node.meta().uid.as_str()}),
        None => json!({"name": name}),
    })
}

/// The identity of a ServiceAccount.
pub(super) fn identity(namespace: &str, name: &str) -> Identity {
    let groups = ["system:serviceaccounts", &format!("system:serviceaccounts:{namespace}")];
    Identity::authenticated(&skiff_engine::rbac::user(namespace, name), groups)
}

/// Verifies the token's issuer and signature. The credential is valid only while its bound objects exist.
pub(crate) fn verify(jwt: &Jwt<'_>, authorities: &Authorities) -> Result<Credential, String> {
    if jwt.text("iss") != Some(ISSUER) {
        return Err("unknown issuer".to_owned());
    }
    let signer =
        authorities.public_keys().find(|key| jwt.is_signed_by(&PublicKey::P256(key.clone())));
    let signer = signer.ok_or("not signed by a CA of this cluster")?;
    let namespace = text(&jwt.claims, "/kubernetes.io/namespace");
    let claim = |kind: Kind, field: &str| {
        let pointer = format!("/kubernetes.io/{}/{field}", kind.info().singular);
        text(&jwt.claims, &pointer)
    };
    // The first claim is the bound object. A pod's token also names its node, but outlives that Node.
    let kinds = BINDABLE
        .into_iter()
        .find(|kind| !claim(*kind, "name").is_empty())
        .into_iter()
        .chain([Kind::ServiceAccount]);
    let bound = kinds.map(|kind| {
        let key = Key::new(kind, namespace, claim(kind, "name"));
        (key, claim(kind, "uid").into())
    });
    let id = jwt.text("jti").map(|id| format!("JTI={id}"));
    let extra = [
        ("credential-id", id.as_deref().unwrap_or("")),
        ("pod-name", claim(Kind::Pod, "name")),
        ("pod-uid", claim(Kind::Pod, "uid")),
        ("node-name", claim(Kind::Node, "name")),
        ("node-uid", claim(Kind::Node, "uid")),
    ];
    let extra = extra.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| {
        let key = format!("authentication.kubernetes.io/{name}");
        (key, vec![value.to_owned()])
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
