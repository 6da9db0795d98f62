//! Why keys and certificates cannot be used, worded for whoever runs the server.

use std::path::PathBuf;

/// Why the PKI cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A file or directory of it cannot be read or written.
    #[error(transparent)]
    File(#[from] skiff_store::private::FileError),
    /// A file of the cluster's CA is missing.
    #[error(
        "{missing} is missing, and a new CA would lock out everybody who has a certificate of the cluster: \
         put the file back from a backup or from another server"
    )]
    NoCa {
        /// The file.
        missing: PathBuf,
    },
    /// `ca.crt` and `ca.key` fit each other, but not this data directory.
    #[error(
        "ca.crt and ca.key in {path} are not this cluster's CA (SHA-256 {found:.12}, expected {expected:.12}), and \
         would lock out every node and user: put both files back from another server or from a backup made with \
         --with-keys. To replace the CA, use `skiff cluster rotate-ca`"
    )]
    ForeignCa {
        /// The directory.
        path: PathBuf,
        /// The hash of the certificate in it.
        found: String,
        /// The hash of the cluster's newest CA.
        expected: String,
    },
    /// A key or certificate is damaged or cannot be made.
    #[error("{action}")]
    Certificate {
        /// What was tried.
        action: &'static str,
        /// Why it failed.
        #[source]
        source: rcgen::Error,
    },
    /// Key and certificate do not fit together.
    #[error("use the server's key and certificate")]
    Pair(#[source] rustls::Error),
    /// The directory belongs to another cluster.
    #[error("{path} holds the keys of another cluster; join with an empty data directory")]
    OtherCluster {
        /// The directory.
        path: PathBuf,
    },
    /// The cluster goes on with a CA whose key this server never got.
    #[error(
        "the cluster's CA was replaced while this server was away, and it lacks the new one's key: move its \
         data directory away, and let it join again"
    )]
    Left,
    /// The key of a CA is damaged, or is that of another.
    #[error(
        "the CA's key is damaged or does not fit {path}: put ca.crt and ca.key back from a backup or from another server"
    )]
    NoKey {
        /// The certificate.
        path: PathBuf,
    },
    /// A PEM file holds no certificate.
    #[error("{path} holds no certificate: put the file back from a backup or from another server")]
    NoCertificate {
        /// The file.
        path: PathBuf,
    },
}

/// The error of a step with a key or a certificate.
pub(super) fn certificate(action: &'static str) -> impl FnOnce(rcgen::Error) -> PkiError {
    move |source| PkiError::Certificate { action, source }
}
