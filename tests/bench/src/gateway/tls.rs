//! The HTTPS listener of a proxy: its address, and a self-signed ECDSA certificate.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use super::proxy;

/// The host name in the certificate.
pub(super) const HOST: &str = "shop.test";

pub(super) struct Tls {
    pub(super) address: SocketAddr,
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Tls {
    pub(super) fn new() -> Self {
        let made = rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("a certificate");
        Self {
            address: proxy::address(),
            certificate: made.cert.pem(),
            key: made.signing_key.serialize_pem(),
        }
    }

    /// Writes the certificate and the key into one file, and returns its path.
    pub(super) fn write(&self, folder: &Path) -> String {
        let file = folder.join("tls.pem");
        fs::write(&file, format!("{}{}", self.certificate, self.key))
            .expect("write the certificate");
        file.display().to_string()
    }
}
