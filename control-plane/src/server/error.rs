//! Startup errors, worded for the server's operator.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use skiff_engine::policy::network::SettingsError;
use skiff_store::OpenError;

use crate::backup::recovery::RecoveryError;
use crate::cluster::bootstrap::BootstrapError;
use crate::cluster::joining::JoinError;
use crate::cluster::peers::tls::TlsError;
use crate::identity::pki::PkiError;

/// Why a server did not start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The data directory cannot be used.
    #[error("cannot use the data directory {path}")]
    DataDir {
        /// The data directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// Another server is running on this data directory.
    #[error("another skiff server is running on {path}; stop it, or use another --data-dir")]
    Locked {
        /// The data directory.
        path: PathBuf,
    },
    /// The data directory is a copy of a running server's.
    #[error(transparent)]
    Copied(#[from] crate::cluster::locate::StillRuns),
    /// The server is the only voter, and its standby has newer data.
    #[error(transparent)]
    Superseded(#[from] crate::cluster::replaced::Superseded),
    /// The log cannot be read.
    #[error("cannot open the store")]
    Log(#[from] skiff_store::replay::ReplayError),
    /// Another server of the cluster is too old for this one.
    #[error(transparent)]
    TooOld(#[from] skiff_upgrade::compatibility::TooOld),
    /// The data directory belongs to an agent.
    #[error(
        "{path} is an agent's data directory; give the server its own --data-dir, such as /var/lib/skiff"
    )]
    AgentDir {
        /// The data directory.
        path: PathBuf,
    },
    /// The listen address is in use or does not belong to this machine.
    #[error("cannot listen on {address}")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The server name is invalid.
    #[error("{0}")]
    Name(String),
    /// The virtual IP, or an OIDC or audit log setting, is invalid.
    #[error("{0}")]
    Setting(String),
    /// The pod or service CIDR cannot be used.
    #[error("cannot use the pod and service address ranges")]
    Network(#[source] SettingsError),
    /// Joining the cluster or reading the member record failed.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// Keys and certificates cannot be loaded or created.
    #[error("cannot prepare keys and certificates")]
    Pki(#[from] PkiError),
    /// TLS cannot be set up.
    #[error("cannot set up TLS")]
    Tls(#[from] TlsError),
    /// The log or its checkpoints cannot be opened.
    #[error("cannot open the store")]
    Store(#[from] OpenError),
    /// The store could not be opened because its thread died.
    #[error("cannot open the store: its thread exited unexpectedly")]
    StoreThread,
    /// A restore into the directory was never finished.
    #[error("cannot use the restored data")]
    Restored(#[from] RecoveryError),
    /// The cluster's initial objects cannot be created.
    #[error("cannot set up the cluster")]
    Bootstrap(#[from] BootstrapError),
}
