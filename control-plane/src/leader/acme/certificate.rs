//! Parses the fields of an issued certificate that renewal needs.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use instant_acme::CertificateIdentifier;
use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use skiff_api::Millis;
use skiff_engine::controllers::StoredCertificate;
use x509_parser::time::ASN1Time;

/// The leaf certificate of a chain.
pub(super) struct Certificate {
    pub(super) not_before: Millis,
    pub(super) not_after: Millis,
    /// Identifier for renewal information requests; `None` without an authority key identifier.
    pub(super) id: Option<CertificateIdentifier<'static>>,
    pub(super) public_key: Vec<u8>,
    /// Jitter derived from the certificate's hash: uniformly distributed, and stable for a given certificate.
    pub(super) random: u8,
}

impl Certificate {
    /// Parses the leaf of a PEM chain.
    pub(super) fn parse(chain: &[u8]) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(chain).ok()?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        let millis = |time: ASN1Time| Millis(time.timestamp().saturating_mul(1000));
        let id = CertificateIdentifier::try_from(&der).ok();
        Some(Self {
            not_before: millis(parsed.validity().not_before),
            not_after: millis(parsed.validity().not_after),
            id: id.map(CertificateIdentifier::into_owned),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
            random: *digest(&SHA256, &der).as_ref().first()?,
        })
    }

    /// Parses the certificate stored in a Secret.
    pub(super) fn of(stored: &StoredCertificate) -> Option<Self> {
        Self::parse(&STANDARD.decode(&stored.chain).ok()?)
    }

    pub(super) fn lifetime(&self) -> Duration {
        self.not_after.since(self.not_before)
    }
}
