//! A certificate authority: creates the CA, and signs server certificates, client certificates and tokens.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Signature};
use rustls::pki_types::CertificateDer;
use skiff_api::Millis;

use super::certificate::{expires_at, first};
use super::error::certificate;
use super::files::{Pair, key_matches};
use super::{PkiError, ServerNames, sha256_hex};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Lifetime of a CA. It is long because rotating a CA requires an administrator.
const CA_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Lifetime of server and admin certificates. They are renewed in the last third of it.
pub(super) const SERVER_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
/// Lifetime of a node certificate. Agents renew after two thirds of it, so a machine can be off for a month and still
/// reconnect. Access is revoked by deleting the Node, not by expiry.
pub const NODE_LIFE: Duration = Duration::from_secs(90 * 24 * 3600);

/// A CA certificate with its private key.
pub(crate) struct Ca {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    der: CertificateDer<'static>,
    front_proxy_pem: String,
}

/// Prints only the certificate's hash, never the key.
impl std::fmt::Debug for Ca {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Ca({})", self.hash())
    }
}

impl Ca {
    /// Generates the certificate and key of a new CA. Each CA gets a unique name, because OpenSSL looks up a
    /// certificate's issuer by name alone.
    pub(crate) fn generate() -> Result<Pair, PkiError> {
        let key = KeyPair::generate().map_err(certificate("generate the CA's key"))?;
        let hash = sha256_hex(&key.subject_public_key_info());
        let name = format!("skiff-ca-{}", hash.get(..8).unwrap_or_default());
        let mut params = base_params(&name, CA_LIFETIME)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert = params.self_signed(&key).map_err(certificate("sign the CA's certificate"))?;
        Ok((cert.pem(), key.serialize_pem()))
    }

    /// Parses a CA. `path` is the certificate's file, used in error messages.
    pub(super) fn read((pem, key): Pair, path: &Path) -> Result<Self, PkiError> {
        let der = first(&pem, path)?;
        if !key_matches(&pem, &key) {
            return Err(PkiError::NoKey { path: path.into() });
        }
        let key = KeyPair::from_pem(&key).map_err(certificate("read the CA's key"))?;
        let issuer = Issuer::from_ca_cert_pem(&pem, key).map_err(certificate("read the CA"))?;
        let mut ca = Self { issuer, pem, der, front_proxy_pem: String::new() };
        ca.front_proxy_pem = super::front_proxy::ca_pem(&ca)?;
        Ok(ca)
    }

    /// The PEM certificate of the front-proxy CA that is derived from this CA.
    pub(super) fn front_proxy_pem(&self) -> &str {
        &self.front_proxy_pem
    }

    /// The CA's certificate in PEM.
    pub(crate) fn pem(&self) -> &str {
        &self.pem
    }

    /// The CA's certificate in DER.
    pub(super) const fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// The CA's private key in PEM. It grants full access to the cluster.
    pub(crate) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Hex SHA-256 of the CA's certificate.
    pub(crate) fn hash(&self) -> String {
        sha256_hex(&self.der)
    }

    /// The id by which a token names this CA's key.
    pub(crate) fn key_id(&self) -> String {
        super::certificate::key_id(&self.der)
    }

    /// Signs a token with ES256. Reusing the CA's key for tokens is safe: the signed bytes of a token never parse as a
    /// certificate, so the signature cannot be used to forge one.
    pub(crate) fn sign_token(&self, message: &[u8]) -> Option<Signature> {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::from_pkcs8(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
            self.issuer.key().serialized_der(),
            &random,
        );
        key.ok()?.sign(&random, message).ok()
    }

    /// When the CA expires.
    pub(crate) fn expires_at(&self) -> Option<Millis> {
        expires_at(&self.der)
    }

    /// Issues a new key and certificate for a server.
    pub(super) fn issue_server(&self, names: &ServerNames) -> Result<Pair, PkiError> {
        self.issue(server_params(names)?)
    }

    /// Issues a new key and certificate for a client.
    pub(crate) fn issue_client(
        &self,
        user: &str,
        group: &str,
        life: Duration,
    ) -> Result<Pair, PkiError> {
        self.issue(client_params(user, group, life)?)
    }

    fn issue(&self, params: CertificateParams) -> Result<Pair, PkiError> {
        let key = KeyPair::generate().map_err(certificate("generate a key"))?;
        let cert =
            params.signed_by(&key, &self.issuer).map_err(certificate("sign a certificate"))?;
        Ok((cert.pem(), key.serialize_pem()))
    }

    /// Issues a PEM client certificate for the key in a signing request. Everything else in the request is ignored.
    pub(crate) fn sign_client(
        &self,
        csr_pem: &str,
        user: &str,
        group: &str,
        life: Duration,
    ) -> Result<String, PkiError> {
        let mut request = read_request(csr_pem)?;
        request.params = client_params(user, group, life)?;
        let signed = request.signed_by(&self.issuer);
        Ok(signed.map_err(certificate("sign a client's certificate"))?.pem())
    }
}

/// The DER-encoded public key of a certificate signing request, including its algorithm.
///
/// # Errors
/// If the request is not a well-formed, self-signed PKCS #10 request.
pub(crate) fn requested_key(csr_pem: &str) -> Result<Vec<u8>, PkiError> {
    Ok(read_request(csr_pem)?.public_key.subject_public_key_info())
}

fn read_request(csr_pem: &str) -> Result<CertificateSigningRequestParams, PkiError> {
    let read = CertificateSigningRequestParams::from_pem(csr_pem);
    read.map_err(certificate("read the certificate request"))
}

pub(super) fn base_params(
    common_name: &str,
    life: Duration,
) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(Vec::<String>::new())
        .map_err(certificate("set a certificate's names"))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    // Backdate by a day, so that a machine with a slow clock can still join.
    let now = SystemTime::now();
    params.not_before = (now - DAY).into();
    params.not_after = (now + life).into();
    Ok(params)
}

fn server_params(names: &ServerNames) -> Result<CertificateParams, PkiError> {
    let ips = names.ips.iter().map(ToString::to_string);
    let texts = names.dns.iter().cloned().chain(ips);
    let mut params = base_params("skiff-server", SERVER_LIFETIME)?;
    let named = CertificateParams::new(texts.collect::<Vec<_>>())
        .map_err(certificate("set the server certificate's names"))?;
    params.subject_alt_names = named.subject_alt_names;
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.distinguished_name.push(DnType::OrganizationName, "system:servers");
    Ok(params)
}

fn client_params(user: &str, group: &str, life: Duration) -> Result<CertificateParams, PkiError> {
    let mut params = base_params(user, life)?;
    params.distinguished_name.push(DnType::OrganizationName, group);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}
