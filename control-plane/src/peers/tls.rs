//! Client-side TLS for connections between servers.

use crate::listener::TlsError;
use crate::pki::Pki;

/// A TLS configuration that trusts the cluster's CA and presents this server's certificate. Only servers have
/// certificates that are valid for server authentication, so a verified peer is a server with the dialed name.
///
/// # Errors
/// [`TlsError`] if the keys and certificates do not match.
pub fn tls_config(pki: &Pki) -> Result<rustls::ClientConfig, TlsError> {
    pki.client_tls().map_err(TlsError::Certificate)
}
