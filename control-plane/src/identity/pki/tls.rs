//! TLS glue: the server's replaceable certificate, and client configurations for connecting to peers, webhooks and
//! pods.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WantsClientCert, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};
use tokio::sync::watch;

use super::{Authorities, Ca, Pki, front_proxy, sha256_hex};

/// The certificate and key that new connections use.
#[derive(Debug)]
pub struct CurrentCertificate(RwLock<Arc<CertifiedKey>>);

impl CurrentCertificate {
    pub(super) fn new(key: CertifiedKey) -> Self {
        Self(RwLock::new(Arc::new(key)))
    }

    pub(super) fn replace(&self, key: CertifiedKey) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(key);
    }

    pub(super) fn get(&self) -> Arc<CertifiedKey> {
        let key = self.0.read().unwrap_or_else(PoisonError::into_inner);
        key.clone()
    }
}

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
}

impl ResolvesClientCert for CurrentCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Combines a certificate and key, and appends the CA's certificate to the chain, where joining servers look for it.
pub(super) fn certified_key(
    cert_pem: &str,
    key_pem: &str,
    ca: &CertificateDer<'static>,
) -> Result<CertifiedKey, Error> {
    let unreadable = |_| Error::InvalidCertificate(CertificateError::BadEncoding);
    let cert = CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(unreadable)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(unreadable)?;
    CertifiedKey::from_der(vec![cert, ca.clone()], key, &ring::default_provider())
}

impl Pki {
    /// TLS configuration for connecting to other servers. It trusts only the cluster's current CAs and presents this
    /// server's certificate. It sets no ALPN protocol.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub fn client_tls(&self) -> Result<ClientConfig, Error> {
        let builder = trusting(TrustAnchors::Cluster(self.watch_authorities()))?;
        Ok(builder.with_client_cert_resolver(self.current()))
    }
}

/// TLS configuration for a joining server, which has no certificate yet. It trusts only the CA whose hash is in the
/// join token.
///
/// # Errors
/// If TLS cannot be set up.
pub(crate) fn joining_tls(ca_hash: &str) -> Result<ClientConfig, Error> {
    Ok(trusting(TrustAnchors::Pinned(ca_hash.to_owned()))?.with_no_client_auth())
}

/// TLS configuration for calling a webhook. It trusts the PEM `bundle`, or the machine's trust store if that is empty.
///
/// # Errors
/// If TLS cannot be set up, or there is no certificate to trust.
pub(crate) fn bundle_tls(bundle: &[u8]) -> Result<ClientConfig, Error> {
    Ok(trusting(bundle_anchors(bundle)?)?.with_no_client_auth())
}

/// TLS configuration for calling an extension API server, with a new front-proxy certificate. `bundle` is as for
/// [`bundle_tls`]; without one, any certificate is accepted.
///
/// # Errors
/// As for [`bundle_tls`].
pub(crate) fn front_proxy_tls(ca: &Ca, bundle: Option<&[u8]>) -> Result<ClientConfig, Error> {
    let anchors = bundle.map_or(Ok(TrustAnchors::Any), bundle_anchors)?;
    let (certificate, key) =
        front_proxy::client(ca).map_err(|err| Error::General(err.to_string()))?;
    trusting(anchors)?.with_client_auth_cert(vec![certificate], key)
}

fn bundle_anchors(bundle: &[u8]) -> Result<TrustAnchors, Error> {
    let certificates: Vec<_> = match bundle {
        [] => rustls_native_certs::load_native_certs().certs,
        bundle => CertificateDer::pem_slice_iter(bundle).flatten().collect(),
    };
    if certificates.is_empty() {
        return Err(Error::General("caBundle holds no certificate".into()));
    }
    Ok(TrustAnchors::Bundle(certificates))
}

/// TLS configuration for the proxy to a pod. Any certificate is accepted, as in Kubernetes. The connection to the pod
/// is opened by the agent on the pod's node.
///
/// # Errors
/// If rustls has no protocol version to offer.
pub(crate) fn pod_tls() -> Result<ClientConfig, Error> {
    Ok(trusting(TrustAnchors::Any)?.with_no_client_auth())
}

fn trusting(anchors: TrustAnchors) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let provider = Arc::new(ring::default_provider());
    let trust = TrustVerifier { anchors, provider: provider.clone() };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    Ok(builder)
}

/// Which server certificates are trusted.
#[derive(Debug)]
enum TrustAnchors {
    /// Any certificate.
    Any,
    /// Certificates from the CA with this hash, which the server must include in its chain.
    Pinned(String),
    /// These certificates, and those signed by them.
    Bundle(Vec<CertificateDer<'static>>),
    /// Certificates from the cluster's CAs at the time of the handshake.
    Cluster(watch::Receiver<Arc<Authorities>>),
}

/// Verifies server certificates against the configured trust anchors.
#[derive(Debug)]
struct TrustVerifier {
    anchors: TrustAnchors,
    provider: Arc<CryptoProvider>,
}

impl TrustVerifier {
    fn roots(&self, shown: &[CertificateDer<'_>]) -> Result<RootCertStore, Error> {
        let mut roots = RootCertStore::empty();
        match &self.anchors {
            TrustAnchors::Any => {}
            TrustAnchors::Cluster(authorities) => return authorities.borrow().roots(),
            TrustAnchors::Pinned(hash) => {
                let ca = shown.iter().find(|cert| sha256_hex(cert) == *hash);
                roots.add(ca.ok_or_else(unknown)?.clone().into_owned())?;
            }
            TrustAnchors::Bundle(all) => {
                roots.add_parsable_certificates(all.iter().cloned());
            }
        }
        Ok(roots)
    }
}

/// Verifies a server certificate that is itself in the CA bundle, by checking only its name and validity period.
/// `openssl req -x509` marks self-signed certificates as CAs. Go accepts those as server certificates, but rustls' own
/// verifier does not.
fn verify_listed(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<ServerCertVerified, Error> {
    rustls::client::verify_server_name(&certificate.try_into()?, name)?;
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|_| CertificateError::BadEncoding)?;
    let life = parsed.validity().not_before.timestamp()..=parsed.validity().not_after.timestamp();
    if !life.contains(&now.as_secs().cast_signed()) {
        return Err(CertificateError::Expired.into());
    }
    Ok(ServerCertVerified::assertion())
}

const fn unknown() -> Error {
    Error::InvalidCertificate(CertificateError::UnknownIssuer)
}

impl ServerCertVerifier for TrustVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if matches!(self.anchors, TrustAnchors::Any) {
            return Ok(ServerCertVerified::assertion());
        }
        if matches!(&self.anchors, TrustAnchors::Bundle(all) if all.contains(end_entity)) {
            return verify_listed(end_entity, server_name, now);
        }
        let roots = Arc::new(self.roots(intermediates)?);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, self.provider.clone())
            .build()
            .map_err(|_| unknown())?;
        verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
