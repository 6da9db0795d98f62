//! The identity with which servers forward requests to extension API servers (docs/decisions/0058). It has a CA of its
//! own, whose key is derived from the cluster CA's key. That key is never stored, and signs no request from outside.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use ring::hmac;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use skiff_engine::policy::extension::FRONT_PROXY;

use super::PkiError;
use super::ca::{Ca, base_params};
use super::error::certificate;

/// The PKCS #8 encoding of an Ed25519 key, up to its 32-byte seed (RFC 8410).
const ED25519_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// Lifetime of a client certificate. Each connection gets a new one, so this only has to cover clock skew.
const CLIENT_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The parameters and key of the front-proxy CA. They depend only on `parent`, and Ed25519 signatures are
/// deterministic, so all servers compute the same certificate.
fn derive(parent: &Ca) -> Result<(CertificateParams, KeyPair), PkiError> {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, parent.key_pem().as_bytes());
    let seed = hmac::sign(&secret, b"skiff front-proxy CA");
    let key = KeyPair::try_from([ED25519_PREFIX, seed.as_ref()].concat())
        .map_err(certificate("derive the front-proxy CA's key"))?;
    let name = format!("skiff-front-proxy-ca-{:.8}", parent.hash());
    let mut params = base_params(&name, Duration::ZERO)?;
    // This CA is replaced together with its parent, and needs no expiry of its own.
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(2200, 1, 1);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok((params, key))
}

/// The certificate of the front-proxy CA, in PEM.
pub(super) fn ca_pem(parent: &Ca) -> Result<String, PkiError> {
    let (params, key) = derive(parent)?;
    let signed = params.self_signed(&key);
    Ok(signed.map_err(certificate("sign the front-proxy CA"))?.pem())
}

/// Issues a client certificate with a new key.
pub(super) fn client(
    parent: &Ca,
) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), PkiError> {
    let (ca, ca_key) = derive(parent)?;
    let mut params = base_params(FRONT_PROXY, CLIENT_LIFETIME)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate().map_err(certificate("generate a key"))?;
    let signed = params.signed_by(&key, &Issuer::new(ca, ca_key));
    let signed = signed.map_err(certificate("sign the front-proxy certificate"))?;
    Ok((signed.der().clone(), PrivateKeyDer::Pkcs8(key.serialize_der().into())))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustls::pki_types::UnixTime;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::server::WebPkiClientVerifier;

    use super::*;

    fn is_trusted(certificate: &CertificateDer<'_>, ca: &str) -> bool {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
        let verifier = WebPkiClientVerifier::builder(roots.into()).build().unwrap();
        verifier.verify_client_cert(certificate, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn servers_share_a_front_proxy_ca_that_is_separate_from_the_cluster_ca() {
        let read = |pair| Ca::read(pair, Path::new("")).unwrap();
        let [ca, other] = [(); 2].map(|()| read(Ca::generate().unwrap()));
        let joined = read((ca.pem().to_owned(), ca.key_pem()));
        assert_eq!(ca.front_proxy_pem(), joined.front_proxy_pem());
        let (proxy, _) = client(&joined).unwrap();
        assert!(is_trusted(&proxy, ca.front_proxy_pem()));
        assert!(!is_trusted(&proxy, other.front_proxy_pem()));
        assert!(!is_trusted(&proxy, ca.pem()));
        let (user, _) = ca.issue_client(FRONT_PROXY, "users", CLIENT_LIFETIME).unwrap();
        let user = CertificateDer::from_pem_slice(user.as_bytes()).unwrap();
        assert!(!is_trusted(&user, ca.front_proxy_pem()));
    }
}
