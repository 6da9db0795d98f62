//! JSON Web Tokens in compact form (RFC 7519), signed with RS256 or ES256. The key type determines the algorithm.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::{Value, json};
use skiff_api::Millis;
use skiff_api::json::{text, texts};

/// Token size limit: enough for 700 groups with LDAP-style names.
pub(crate) const BYTES_MAX: usize = 64 << 10;

/// A parsed token that has not been verified yet.
pub(crate) struct Jwt<'a> {
    header: Value,
    pub(super) claims: Value,
    signed: &'a str,
    signature: Vec<u8>,
}

/// A key that verifies tokens.
pub(super) enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// An uncompressed P-256 point.
    P256(Vec<u8>),
}

impl PublicKey {
    /// Reads a JSON Web Key (RFC 7517).
    pub(super) fn of_jwk(jwk: &Value) -> Option<Self> {
        let number = |at| decode(text(jwk, at).trim_end_matches('='));
        match (text(jwk, "/use"), text(jwk, "/kty"), text(jwk, "/crv")) {
            ("" | "sig", "RSA", _) => {
                let n = number("/n")?.into_iter().skip_while(|byte| *byte == 0).collect();
                Some(Self::Rsa(RsaPublicKeyComponents { n, e: number("/e")? }))
            }
            ("" | "sig", "EC", "P-256") => {
                Some(Self::P256([vec![4], number("/x")?, number("/y")?].concat()))
            }
            _ => None,
        }
    }
}

/// The JSON Web Key of an uncompressed P-256 point; `None` for any other key.
pub(crate) fn jwk(id: &str, point: &[u8]) -> Option<Value> {
    let coordinates: &[u8; 64] = point.strip_prefix(&[4])?.try_into().ok()?;
    let (x, y) = coordinates.split_at(32);
    let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
    Some(
        json!({"use": "sig", "kty": "EC", "kid": id, "crv": "P-256", "alg": "ES256", "x": x, "y": y}),
    )
}

/// Whether a bearer token looks like a JWT, which starts with a base64-encoded JSON object. Join tokens start with hex
/// digits.
pub(super) fn looks_like_jwt(token: &str) -> bool {
    token.starts_with("ey") || token.starts_with("ew")
}

/// Encodes and signs a token; `None` if signing fails.
pub(super) fn sign<S: AsRef<[u8]>>(
    header: &Value,
    claims: &Value,
    sign: impl FnOnce(&[u8]) -> Option<S>,
) -> Option<String> {
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(sign(signed.as_bytes())?)))
}

impl<'a> Jwt<'a> {
    pub(crate) fn parse(token: &'a str) -> Option<Self> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let json = |part| serde_json::from_slice(&decode(part)?).ok();
        Some(Self {
            header: json(header)?,
            claims: json(claims)?,
            signed,
            signature: decode(signature)?,
        })
    }

    pub(super) fn is_signed_by(&self, key: &PublicKey) -> bool {
        let message = self.signed.as_bytes();
        let verified = match (key, text(&self.header, "/alg")) {
            (PublicKey::Rsa(key), "RS256") => {
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, &self.signature)
            }
            (PublicKey::P256(point), "ES256") => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point)
                    .verify(message, &self.signature)
            }
            _ => return false,
        };
        verified.is_ok() && self.header.get("crit").is_none()
    }

    /// Returns a string claim.
    pub(super) fn text(&self, claim: &str) -> Option<&str> {
        self.claims.get(claim)?.as_str()
    }

    /// Returns a claim that is a string or a list of strings.
    pub(super) fn texts(&self, claim: &str) -> Vec<&str> {
        let listed = self.claims.get(claim).into_iter().flat_map(|list| texts(list, ""));
        listed.chain(self.text(claim)).collect()
    }

    /// Returns a timestamp claim.
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
    pub(super) fn time(&self, claim: &str) -> Option<Millis> {
        Some(Millis((self.claims.get(claim)?.as_f64()? * 1000.0) as i64))
    }
}

fn decode(part: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(part).ok()
}
