//! What a server is told.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_engine::network::{Range, Settings};
pub use skiff_engine::pod_security::Level;

use super::ServerError;
use crate::audit::Audit;
pub use crate::audit::AuditConfig;
use crate::authn::oidc::Oidc;
pub use crate::authn::oidc::OidcConfig;
use crate::joining::Invitation;
use crate::pki;

/// What a server is told.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// Where everything is kept; made if missing.
    pub data_dir: PathBuf,
    /// The address to listen on; port 0 takes a free one.
    pub listen: SocketAddr,
    /// `HOST:PORT` under which others reach this server; by default the address listened on, or
    /// this machine's own for 0.0.0.0.
    pub advertise: Option<String>,
    /// Its name among the servers; by default the one that it had before, or this machine's.
    pub name: Option<String>,
    /// The cluster to join; once this server is a member, it must not be another cluster.
    pub invitation: Invitation,
    /// The addresses of pods, for a cluster that is made by this server; by default 10.42.0.0/16, or
    /// the next range that is not taken.
    pub pod_cidr: Option<Range>,
    /// The addresses of services, likewise; by default 10.43.0.0/16 or a later one.
    pub service_cidr: Option<Range>,
    /// The file with the key that encrypts the store; by default one in the data directory.
    pub storage_key: Option<PathBuf>,
    /// Addresses that this machine uses already: a cluster that is made gets others.
    pub taken: Vec<Range>,
    /// How long the certificates of nodes live; by default [`pki::NODE_LIFE`].
    pub node_life: Duration,
    /// The level of Pod Security of namespaces without a label. `None` leaves it as it is, which is
    /// `privileged` in a new cluster.
    pub pod_security: Option<Level>,
    /// Whose ID tokens log users in.
    pub oidc: Option<OidcConfig>,
    /// What the audit log records.
    pub audit: AuditConfig,
}

impl ServerConfig {
    /// A server of its own, with defaults for everything else.
    #[must_use]
    pub fn new(data_dir: PathBuf, listen: SocketAddr) -> Self {
        Self {
            data_dir,
            listen,
            advertise: None,
            name: None,
            invitation: Invitation::default(),
            pod_cidr: None,
            service_cidr: None,
            storage_key: None,
            taken: Vec::new(),
            node_life: pki::NODE_LIFE,
            pod_security: None,
            oidc: None,
            audit: AuditConfig::default(),
        }
    }

    /// What has to be right before anything is made: the network of a new cluster, the audit log, the OIDC issuer.
    pub(super) fn check(&self) -> Result<(Settings, Arc<Audit>, Option<Oidc>), ServerError> {
        let network = Settings::beside(self.pod_cidr, self.service_cidr, &self.taken);
        let oidc = self.oidc.clone().map(Oidc::new).transpose();
        Ok((
            network.map_err(ServerError::Network)?,
            Audit::new(&self.data_dir, &self.audit).map_err(ServerError::Setting)?,
            oidc.map_err(ServerError::Setting)?,
        ))
    }

    /// Says so if a cluster that there is was made with other ranges than those given now.
    pub(super) fn compare_network(&self, found: Option<Settings>) {
        let Some(found) = found else { return };
        let ranges = [
            ("pod-cidr", self.pod_cidr, found.pods),
            ("service-cidr", self.service_cidr, found.services),
        ];
        for (flag, given, found) in ranges {
            if let Some(given) = given.filter(|given| *given != found) {
                tracing::warn!(%given, %found, "--{flag} is decided when a cluster is made; ignored");
            }
        }
    }
}
