//! Parses the certificate in a TLS Secret for the diagnosis.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use skiff_api::Object;
use skiff_diagnosis::observe::Certificate;
use x509_parser::extensions::GeneralName;

use crate::util::secret_bytes;

pub(super) fn read(secret: &Object) -> Option<Certificate> {
    let value = secret.to_value();
    let der = CertificateDer::from_pem_slice(&secret_bytes(&value, "tls.crt")?).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
    // Clients ignore the common name.
    let alternatives = parsed.subject_alternative_name().ok().flatten();
    let names = alternatives
        .iter()
        .flat_map(|extension| &extension.value.general_names)
        .filter_map(|general_name| {
            if let GeneralName::DNSName(name) = general_name {
                Some((*name).to_owned())
            } else {
                None
            }
        });
    let key =
        secret_bytes(&value, "tls.key").and_then(|pem| PrivateKeyDer::from_pem_slice(&pem).ok());
    let provider = rustls::crypto::ring::default_provider();
    Some(Certificate {
        not_before_millis: parsed.validity().not_before.timestamp().saturating_mul(1000),
        not_after_millis: parsed.validity().not_after.timestamp().saturating_mul(1000),
        names: names.collect(),
        has_key: key
            .is_some_and(|key| CertifiedKey::from_der(vec![der.clone()], key, &provider).is_ok()),
    })
}
