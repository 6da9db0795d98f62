//! Inspects X.509 certificates: issuer, validity period, names and public key.

use std::net::IpAddr;
use std::path::Path;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use skiff_api::Millis;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::ca::Ca;
use super::{PkiError, ServerNames};

/// Parses the first certificate in `pem`. `path` is used in the error message.
pub(super) fn first(pem: &str, path: &Path) -> Result<CertificateDer<'static>, PkiError> {
    CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| PkiError::NoCertificate { path: path.to_owned() })
}

/// The raw subject of a certificate, as it appears in the issuer field of the certificates that it signs.
pub(super) fn subject(der: &[u8]) -> Option<Vec<u8>> {
    let (_, cert) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(cert.subject().as_raw().to_vec())
}

/// Whether the certificate's issuer name is this CA's name. Does not verify the signature.
pub(super) fn is_issued_by(pem: &str, ca: &Ca) -> bool {
    let name = subject(ca.der());
    satisfies(pem, |cert| name.as_deref() == Some(cert.issuer().as_raw()))
}

/// When a certificate expires.
pub(crate) fn expires_at(der: &[u8]) -> Option<Millis> {
    let (_, cert) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(Millis(cert.validity().not_after.timestamp().saturating_mul(1000)))
}

/// Whether a certificate is valid and has more than a third of its lifetime left.
pub(super) fn is_fresh(pem: &str, now: SystemTime) -> bool {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let now = i64::try_from(now).unwrap_or(i64::MAX);
    satisfies(pem, |cert| {
        let validity = cert.validity();
        let start = validity.not_before.timestamp();
        let end = validity.not_after.timestamp();
        start <= now && end - now > (end - start) / 3
    })
}

/// Whether a server's certificate is valid for all these names.
pub(super) fn covers(pem: &str, names: &ServerNames) -> bool {
    satisfies(pem, |cert| {
        let Ok(Some(listed)) = cert.subject_alternative_name() else {
            return false;
        };
        let listed = &listed.value.general_names;
        let has_dns = |wanted: &String| {
            let is_it =
                |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(dns) if dns == wanted);
            listed.iter().any(is_it)
        };
        let has_ip = |wanted: &IpAddr| {
            let octets = match wanted {
                IpAddr::V4(v4) => v4.octets().to_vec(),
                IpAddr::V6(v6) => v6.octets().to_vec(),
            };
            let is_it = |name: &GeneralName<'_>| matches!(name, GeneralName::IPAddress(ip) if *ip == octets);
            listed.iter().any(is_it)
        };
        names.dns.iter().all(has_dns) && names.ips.iter().all(has_ip)
    })
}

/// Applies a predicate to a PEM certificate; `false` if it cannot be parsed.
pub(super) fn satisfies(pem: &str, predicate: impl FnOnce(&X509Certificate<'_>) -> bool) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else {
        return false;
    };
    x509_parser::parse_x509_certificate(&der).is_ok_and(|(_, cert)| predicate(&cert))
}

/// The `kid` of the tokens that the CA with this certificate signs.
pub(super) fn key_id(der: &[u8]) -> String {
    super::sha256_hex(der).chars().take(16).collect()
}

/// The public key of a certificate, without its algorithm.
pub(super) fn public_key(der: &[u8]) -> Option<Vec<u8>> {
    let (_, cert) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(cert.public_key().subject_public_key.data.to_vec())
}
