//! A client certificate verifier that accepts expired certificates from the cluster's CA. The listener then rejects
//! every request with an explicit message, which a failed handshake could not deliver.
//!
//! It also accepts a node's certificate that is not valid yet. Only a wrong clock produces one, and the node needs it to
//! ask for another. A node's access is revoked through its key, not by dates.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::identity::auth::Identity;

/// Wraps a verifier and relaxes only its checks of the validity period.
#[derive(Debug)]
pub(crate) struct AllowExpired(pub(crate) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for AllowExpired {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify = |at| self.0.verify_client_cert(certificate, intermediates, at);
        match verify(now) {
            Err(Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            )) => verify(last_moment(certificate)?),
            Err(Error::InvalidCertificate(
                CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
            )) if is_of_node(certificate) => verify(last_moment(certificate)?),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

fn is_of_node(certificate: &CertificateDer<'_>) -> bool {
    Identity::of_certificate(certificate).is_some_and(|identity| identity.node().is_some())
}

fn last_moment(certificate: &CertificateDer<'_>) -> Result<UnixTime, Error> {
    let bad = || Error::InvalidCertificate(CertificateError::BadEncoding);
    let (_, x509) = x509_parser::parse_x509_certificate(certificate).map_err(|_| bad())?;
    let seconds = u64::try_from(x509.validity().not_after.timestamp()).map_err(|_| bad())?;
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
}
