//! Selects certificates by SNI host name. The handshake fails for a name without a certificate, because an untrusted
//! fallback would train users to ignore browser warnings.

use std::collections::HashMap;
use std::sync::{Arc, RwLock};

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use skiff_api::gateway::Challenge;
use tokio_rustls::TlsAcceptor;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::acme;
use crate::locks::{read, write};

/// Why a TLS Secret is unusable.
#[derive(Debug, thiserror::Error)]
pub enum BadSecret {
    /// A value is not valid PEM.
    #[error("key {0} does not contain valid PEM data")]
    Pem(&'static str),
    /// The private key does not match the certificate, or its type is unsupported.
    #[error("the private key does not match the certificate or is unsupported: {0}")]
    Key(rustls::Error),
}

/// The certificates in use, by host.
#[derive(Debug, Default)]
pub struct Certificates {
    names: HashMap<String, Arc<CertifiedKey>>,
    /// Keyed by the domain after `*.`.
    wildcards: HashMap<String, Arc<CertifiedKey>>,
    any: Option<Arc<CertifiedKey>>,
}

impl Certificates {
    /// Adds a certificate for a host, or the default for `None`. The first one added wins, so the oldest Ingress has
    /// precedence.
    pub fn add(&mut self, host: Option<&str>, key: &Arc<CertifiedKey>) {
        let Some(host) = host else {
            self.any.get_or_insert_with(|| Arc::clone(key));
            return;
        };
        let entry = match host.strip_prefix("*.") {
            Some(domain) => self.wildcards.entry(domain.to_owned()),
            None => self.names.entry(host.to_owned()),
        };
        entry.or_insert_with(|| Arc::clone(key));
    }

    /// The certificate for an SNI name. Falls back to the default certificate, also for clients without SNI.
    #[must_use]
    pub fn find(&self, name: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let Some(name) = name else {
            return self.any.clone();
        };
        let name = name.to_ascii_lowercase();
        let wild = || self.wildcards.get(name.split_once('.')?.1);
        let found = self.names.get(&name).or_else(wild);
        found.cloned().or_else(|| self.any.clone())
    }
}

/// The validity period of a certificate in Unix seconds. Both ends are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValidityPeriod {
    /// The certificate's `notBefore` time.
    pub begin: i64,
    /// The certificate's `notAfter` time.
    pub end: i64,
}

/// Whether a certificate is valid at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// Not valid yet.
    NotYet,
    /// Valid.
    Valid,
    /// Expired.
    Expired,
}

impl ValidityPeriod {
    /// Whether the certificate is valid at `now`.
    #[must_use]
    pub fn at(self, now: i64) -> Validity {
        if now < self.begin {
            Validity::NotYet
        } else if now <= self.end {
            Validity::Valid
        } else {
            Validity::Expired
        }
    }
}

/// Parses the PEM certificate chain and private key of a TLS Secret. Also returns the validity period.
///
/// # Errors
/// [`BadSecret`] if either cannot be parsed or they do not match. Expiry is not checked.
pub fn read_pair(chain: &[u8], key: &[u8]) -> Result<(CertifiedKey, ValidityPeriod), BadSecret> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<_, _>>()
        .map_err(|_| BadSecret::Pem("tls.crt"))?;
    let first = chain.first().ok_or(BadSecret::Pem("tls.crt"))?;
    let (_, parsed) = X509Certificate::from_der(first).map_err(|_| BadSecret::Pem("tls.crt"))?;
    let life = parsed.validity();
    let life =
        ValidityPeriod { begin: life.not_before.timestamp(), end: life.not_after.timestamp() };
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| BadSecret::Pem("tls.key"))?;
    let key = CertifiedKey::from_der(chain, key, &ring::default_provider());
    Ok((key.map_err(BadSecret::Key)?, life))
}

/// Selects the certificate for each handshake from the current set.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    certificates: RwLock<Arc<Certificates>>,
    /// Certificates for pending TLS-ALPN-01 challenges.
    challenge_certificates: RwLock<Certificates>,
}

impl Resolver {
    pub(crate) fn set(&self, certificates: Arc<Certificates>) {
        *write(&self.certificates) = certificates;
    }

    pub(crate) fn set_challenges(&self, challenges: &[Challenge]) {
        let mut challenge_certificates = Certificates::default();
        for challenge in challenges {
            if let Some(key) = acme::certificate(challenge) {
                challenge_certificates.add(Some(&challenge.host), &key);
            }
        }
        *write(&self.challenge_certificates) = challenge_certificates;
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut protocols = hello.alpn().into_iter().flatten();
        if protocols.next() == Some(acme::ALPN) && protocols.next().is_none() {
            return read(&self.challenge_certificates).find(hello.server_name());
        }
        read(&self.certificates).find(hello.server_name())
    }
}

/// Builds the TLS acceptor: TLS 1.2 and 1.3, with HTTP/2 preferred in ALPN.
pub(crate) fn acceptor(resolver: Arc<Resolver>) -> Result<TlsAcceptor, rustls::Error> {
    let mut config =
        rustls::ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(resolver);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), acme::ALPN.to_vec()];
    config.ticketer = rustls::crypto::ring::Ticketer::new()?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}
