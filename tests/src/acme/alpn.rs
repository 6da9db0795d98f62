//! The proof by TLS-ALPN-01 (RFC 8737): a certificate that holds the digest of the expected answer.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme};

const PROTOCOL: &[u8] = b"acme-tls/1";
/// The DER of the critical extension `acmeIdentifier`, up to its digest.
const EXTENSION: &[u8] = b"\x06\x08\x2b\x06\x01\x05\x05\x07\x01\x1f\x01\x01\xff\x04\x22\x04\x20";

/// Whether a site shows the proof for a host; `None` if it cannot be asked.
pub(super) fn proves(site: SocketAddr, host: &str, answer: &str) -> Option<bool> {
    let config = ClientConfig::builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate));
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    let mut tls = ClientConnection::new(Arc::new(config), host.to_owned().try_into().ok()?).ok()?;
    let mut stream = TcpStream::connect(site).ok()?;
    stream
        .set_read_timeout(Some(Duration::from_secs(10)))
        .ok()?;
    tls.complete_io(&mut stream).ok()?;
    let shown = tls.peer_certificates()?.first()?;
    let holds = |part: &[u8]| shown.windows(part.len()).any(|bytes| bytes == part);
    let digest = ring::digest::digest(&ring::digest::SHA256, answer.as_bytes());
    Some(
        tls.alpn_protocol()? == PROTOCOL
            && holds(host.as_bytes())
            && holds(&[EXTENSION, digest.as_ref()].concat()),
    )
}

/// The proof is signed by no CA, and rustls reads no certificate with its extension.
#[derive(Debug)]
struct AnyCertificate;

type Signed = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
