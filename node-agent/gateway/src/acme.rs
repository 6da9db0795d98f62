//! Responds to ACME challenges: HTTP-01 at a well-known path (RFC 8555, 8.3) and TLS-ALPN-01 with a special certificate
//! (RFC 8737). The Skiff servers supply the pending challenges.

use std::sync::{Arc, RwLock};

use ring::digest::{SHA256, digest};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::CertifiedKey;
use skiff_api::gateway::Challenge;

use crate::locks::{read, write};
use crate::route::without_port;

/// The path prefix of HTTP-01 challenges.
const PATH: &str = "/.well-known/acme-challenge/";

/// The ALPN protocol of TLS-ALPN-01 challenges.
pub(crate) const ALPN: &[u8] = b"acme-tls/1";

/// The pending ACME challenges. Usually empty.
#[derive(Debug, Default)]
pub(crate) struct AcmeChallenges(RwLock<Vec<Challenge>>);

impl AcmeChallenges {
    pub(crate) fn set(&self, challenges: Vec<Challenge>) {
        *write(&self.0) = challenges;
    }

    /// The key authorization to respond with, if `host` and `path` match a pending HTTP-01 challenge.
    pub(crate) fn answer(&self, host: &str, path: &str) -> Option<Arc<str>> {
        let token = path.strip_prefix(PATH)?;
        let host = without_port(host);
        let known = read(&self.0);
        let matches = |challenge: &&Challenge| {
            challenge.token == token && challenge.host.eq_ignore_ascii_case(host)
        };
        Some(known.iter().find(matches)?.answer.as_str().into())
    }
}

/// Creates the self-signed certificate for a TLS-ALPN-01 challenge.
pub(crate) fn certificate(challenge: &Challenge) -> Option<Arc<CertifiedKey>> {
    let answer = digest(&SHA256, challenge.answer.as_bytes());
    let mut params = rcgen::CertificateParams::new([challenge.host.clone()]).ok()?;
    let extension = rcgen::CustomExtension::new_acme_identifier(answer.as_ref());
    params.custom_extensions = vec![extension];
    let key = rcgen::KeyPair::generate().ok()?;
    let signed = params.self_signed(&key).ok()?;
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    // Skip the check that the key matches the certificate: rustls cannot parse the critical ACME extension.
    let key = default_provider().key_provider.load_private_key(key.into());
    let chain = vec![signed.der().clone()];
    Some(Arc::new(CertifiedKey::new(chain, key.ok()?)))
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::{FromDer as _, X509Certificate};

    use super::*;

    #[test]
    fn the_certificate_holds_the_digest_of_the_answer() {
        let key = certificate(&Challenge {
            host: "shop.example".to_owned(),
            token: "token".to_owned(),
            answer: "token.key".to_owned(),
        });
        let key = key.unwrap();
        let (_, shown) = X509Certificate::from_der(&key.cert[0]).unwrap();
        // RFC 8737, 3: a critical extension with the digest as an octet string.
        let found = shown
            .extensions()
            .iter()
            .find(|extension| extension.oid.to_id_string() == "1.3.6.1.5.5.7.1.31");
        let found = found.unwrap();
        let expected = digest(&SHA256, b"token.key");
        assert!(found.critical && found.value.ends_with(expected.as_ref()));
    }
}
