//! OpenID discovery for the issuer of ServiceAccount tokens, so that other services can verify a token themselves.
//! Serves only public keys.

use axum::response::Response;
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};

use crate::http::response;
use crate::identity::authn::account::ISSUER;
use crate::identity::authn::jwt;
use crate::identity::pki::Authorities;

/// Serves `/.well-known/openid-configuration`.
pub(super) fn configuration() -> Response {
    response::ok(&json!({
        "issuer": ISSUER,
        "jwks_uri": format!("{ISSUER}/openid/v1/jwks"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256"],
    }))
}

/// Serves `/openid/v1/jwks`: the key of each trusted CA, so two during a CA rotation.
pub(super) fn keys(authorities: &Authorities) -> Response {
    let keys = authorities.token_keys();
    let keys: Value = keys.filter_map(|(id, key)| jwt::jwk(&id, &key)).collect();
    let media = HeaderValue::from_static("application/jwk-set+json");
    response::full(StatusCode::OK, media, json!({"keys": keys}).to_string())
}
