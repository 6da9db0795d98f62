//! Log receipts: a server's signed statement that a pod was bound to a node. A receipt is not a credential: its issuer
//! differs from that of ServiceAccount tokens, so neither is accepted as the other.

use serde::Deserialize as _;
use serde_json::json;
use skiff_api::logs::LoggedPod;

use super::jwt::{self, Jwt, PublicKey};
use crate::identity::pki::{Authorities, Ca};

const ISSUER: &str = "skiff.io/log-receipt";

/// Signs a receipt; `None` if the CA's key is not a P-256 key.
pub(crate) fn sign(pod: &LoggedPod, ca: &Ca) -> Option<String> {
    let claims = json!({"iss": ISSUER, "pod": pod});
    jwt::sign(&json!({"alg": "ES256"}), &claims, |message| ca.sign_token(message))
}

/// The content of a receipt, if `is_wanted` accepts it and a trusted CA signed it. The signature is checked last,
/// because that is the expensive step.
pub(crate) fn verify(
    receipt: &str,
    authorities: &Authorities,
    is_wanted: impl Fn(&LoggedPod) -> bool,
) -> Option<LoggedPod> {
    let jwt = Jwt::parse(receipt).filter(|jwt| jwt.text("iss") == Some(ISSUER))?;
    let pod = LoggedPod::deserialize(jwt.claims.get("pod")?).ok()?;
    let mut keys = authorities.public_keys().map(PublicKey::P256);
    (is_wanted(&pod) && keys.any(|key| jwt.is_signed_by(&key))).then_some(pod)
}
