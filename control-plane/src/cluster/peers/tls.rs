//! Client-side TLS for connections between servers.

use crate::identity::pki::Pki;

/// A TLS configuration that trusts the cluster's CA and presents this server's certificate. The CA issues
/// server-authentication certificates only to Skiff servers, so a peer that passes verification is the server that was
/// dialed.
///
/// # Errors
/// [`TlsError`] if the keys and certificates do not match.
pub fn tls_config(pki: &Pki) -> Result<rustls::ClientConfig, TlsError> {
    pki.client_tls().map_err(TlsError::Certificate)
}

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The keys and certificates do not match.
    #[error("cannot use the server's certificate")]
    Certificate(#[source] rustls::Error),
    /// The verifier of client certificates cannot be built.
    #[error("cannot build the verifier for client certificates")]
    Verifier(#[source] rustls::client::VerifierBuilderError),
}
