//! Builds rustls configurations from PEM certificates and keys. Always selects the ring provider explicitly, so the
//! process-wide default has no effect.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::config::Server;
use crate::error::{ClientError, TlsError};
use crate::transport;

/// The system CA bundle on macOS, or on Debian and most other distributions.
const SYSTEM_ROOTS: &str = if cfg!(target_os = "macos") {
    "/etc/ssl/cert.pem"
} else {
    "/etc/ssl/certs/ca-certificates.crt"
};

/// How server certificates are verified.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Trust only these CAs.
    Roots(Vec<CertificateDer<'static>>),
    /// Trust the operating system's CAs.
    System,
    /// Skip verification: the connection is encrypted, but the server is not authenticated.
    Anything,
}

impl Trust {
    /// Trusts the CA certificates in a PEM text.
    ///
    /// # Errors
    /// [`TlsError::Certificate`] if it contains no valid certificate.
    pub fn from_pem(pem: &[u8]) -> Result<Self, TlsError> {
        Ok(Self::Roots(certificates("the certificate authority", pem)?))
    }
}

/// A client's certificate chain and private key.
#[derive(Clone)]
pub struct Identity(Arc<Parts>);

struct Parts {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Identity {
    /// Reads a certificate chain and its private key from PEM texts.
    ///
    /// # Errors
    /// [`TlsError::Certificate`] or [`TlsError::Key`] if either cannot be parsed.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let chain = certificates("the client certificate", chain)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(TlsError::Key)?;
        Ok(Self(Arc::new(Parts { chain, key })))
    }

    /// The certificate chain, leaf first.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.chain
    }
}

/// Omits the private key.
impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({} certificates)", self.0.chain.len())
    }
}

/// Parses the certificates in a PEM text. The result is never empty.
///
/// # Errors
/// [`TlsError::Certificate`], naming `what`, if there is no certificate or one is malformed.
pub fn certificates(
    what: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bad = |source| TlsError::Certificate { what, source };
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(bad)?;
    if found.is_empty() {
        return Err(bad(rustls::pki_types::pem::Error::NoItemsFound));
    }
    Ok(found)
}

/// Builds a root store from CA certificates.
///
/// # Errors
/// [`TlsError::Root`] if a certificate is not usable as a trust anchor.
pub fn root_store(roots: &[CertificateDer<'static>]) -> Result<RootCertStore, TlsError> {
    let mut store = RootCertStore::empty();
    for root in roots {
        store.add(root.clone()).map_err(TlsError::Root)?;
    }
    Ok(store)
}

/// Builds a client's TLS configuration. `alpn` lists the offered protocols in order of preference.
///
/// # Errors
/// [`TlsError`] if the CA certificates or the identity are invalid.
pub fn client_config(
    trust: &Trust,
    identity: Option<&Identity>,
    alpn: &[&[u8]],
) -> Result<rustls::ClientConfig, TlsError> {
    let provider = Arc::new(ring::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Setup)?;
    let builder = match trust {
        Trust::Roots(roots) => builder.with_root_certificates(root_store(roots)?),
        Trust::System => builder.with_root_certificates(system_roots()?),
        Trust::Anything => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(TrustAnything { provider })),
    };
    let mut config = match identity {
        Some(Identity(parts)) => builder
            .with_client_auth_cert(parts.chain.clone(), parts.key.clone_key())
            .map_err(TlsError::Identity)?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    Ok(config)
}

fn system_roots() -> Result<RootCertStore, TlsError> {
    let path = Path::new(SYSTEM_ROOTS);
    let pem = std::fs::read(path)
        .map_err(|source| TlsError::SystemRoots { path: path.to_owned(), source })?;
    root_store(&certificates("the system's certificates", &pem)?)
}

/// Fetches the server's certificate chain, leaf first, without verifying it.
///
/// Used when joining a cluster: the caller must check the chain against a hash obtained over a trusted channel before
/// relying on it. Only the TLS handshake is sent.
///
/// # Errors
/// [`ClientError::Unreachable`] or [`ClientError::Handshake`].
pub async fn fetch_peer_chain(
    server: &Server,
) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    let config = client_config(&Trust::Anything, None, &[b"h2"])?;
    let stream = transport::dial_tls(server, &transport::connector(config)).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    Ok(chain.to_vec())
}

/// Accepts any certificate, but still verifies that the peer holds its private key.
#[derive(Debug)]
struct TrustAnything {
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for TrustAnything {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
