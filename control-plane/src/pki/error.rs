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
