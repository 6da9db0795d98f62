//! TLS configuration of the server's port. It tracks CA rotation: a client certificate is accepted only while its CA is
//! trusted, even on connections that are already open.

use std::sync::{Arc, Mutex};

use rustls::server::WebPkiClientVerifier;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::cluster::peers;
use crate::cluster::peers::tls::TlsError;
use crate::identity::pki::{AllowExpired, Authorities, CurrentCertificate, Pki};
use crate::nodes;
use crate::util::lock;

/// Accepts TLS connections, using the currently trusted CAs.
pub struct Tls {
    authorities: watch::Receiver<Arc<Authorities>>,
    shown: Arc<CurrentCertificate>,
    cached: Mutex<CachedConfig>,
}

/// A TLS configuration and the CAs it was built for. Replacing the configuration also discards its session cache, so
/// clients cannot resume a session whose certificate is no longer trusted.
struct CachedConfig {
    of: Arc<Authorities>,
    config: Arc<rustls::ServerConfig>,
}

/// Builds the port's TLS configuration: the server's certificate, and optional client certificates from the cluster's
/// CAs. Requests without a client certificate are left to authorization.
///
/// # Errors
/// [`TlsError`] if the keys and certificates do not match.
pub fn tls_config(pki: &Pki) -> Result<Tls, TlsError> {
    let (authorities, shown) = (pki.watch_authorities(), pki.current());
    let cached = build_config(authorities.borrow().clone(), &shown)?;
    Ok(Tls { authorities, shown, cached: Mutex::new(cached) })
}

fn build_config(
    of: Arc<Authorities>,
    shown: &Arc<CurrentCertificate>,
) -> Result<CachedConfig, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let roots = Arc::new(of.roots().map_err(TlsError::Certificate)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(TlsError::Verifier)?;
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Certificate)?
        .with_client_cert_verifier(Arc::new(AllowExpired(verifier)))
        .with_cert_resolver(shown.clone());
    config.alpn_protocols =
        [peers::ALPN, nodes::ALPN, b"h2", b"http/1.1"].map(<[u8]>::to_vec).to_vec();
    let config = Arc::new(config);
    Ok(CachedConfig { of, config })
}

impl Tls {
    /// The acceptor for a new connection. Rebuilds the configuration if the CAs have changed.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        let now = self.authorities.borrow().clone();
        let mut cached = lock(&self.cached);
        if !Arc::ptr_eq(&cached.of, &now) {
            match build_config(now, &self.shown) {
                Ok(newer) => *cached = newer,
                Err(error) => {
                    tracing::error!(%error, "cannot build a TLS configuration with the new CA")
                }
            }
        }
        cached.config.clone().into()
    }

    /// Waits until the CA with this name is no longer trusted.
    pub(super) fn wait_until_distrusted(
        &self,
        issuer: &[u8],
    ) -> impl Future<Output = ()> + Send + use<> {
        let (mut authorities, issuer) = (self.authorities.clone(), issuer.to_owned());
        async move {
            let is_gone = |now: &Arc<Authorities>| !now.trusts(&issuer);
            let has_ended = authorities.wait_for(is_gone).await.is_err();
            if has_ended {
                // The sender is dropped only at shutdown, which must not look like a revoked CA.
                std::future::pending().await
            }
        }
    }
}
