//! The server's configuration.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use skiff_engine::policy::network::floating::parse_address as parse_virtual_ip;
use skiff_engine::policy::network::{Range, Settings};
pub use skiff_engine::policy::pod_security::Level;
pub use skiff_store::journal::JournalLimits;

use super::ServerError;
pub use crate::api::fairness::USER_CPU_PERCENT;
pub use crate::api::ingress::IngressCheck;
use crate::cluster::joining::JoinOptions;
use crate::identity::audit::Audit;
pub use crate::identity::audit::AuditConfig;
use crate::identity::authn::oidc::Oidc;
pub use crate::identity::authn::oidc::OidcConfig;
use crate::identity::pki;
pub use crate::identity::pki::AlternativeName;

/// The settings that a server is started with.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The data directory; created if missing.
    pub data_dir: PathBuf,
    /// The address to listen on; port 0 picks a free port.
    pub listen: SocketAddr,
    /// An IPv6 address to listen on as well, if the machine has IPv6.
    pub listen_v6: Option<SocketAddr>,
    /// `HOST:PORT` at which others reach this server. Defaults to the listen address, or to this machine's address if
    /// that is 0.0.0.0.
    pub advertise: Option<String>,
    /// Additional names for the server's certificate.
    pub tls_sans: Vec<AlternativeName>,
    /// The cluster's virtual IP. `None` keeps the current one, if any.
    pub virtual_ip: Option<Ipv4Addr>,
    /// The server's name in the cluster. Defaults to its previous name, or else the host name.
    pub name: Option<String>,
    /// The cluster to join. For an existing member, it must not refer to a different cluster.
    pub join: JoinOptions,
    /// Pod CIDR for a new cluster. Defaults to 10.42.0.0/16 or the next free range.
    pub pod_cidr: Option<Range>,
    /// Service CIDR for a new cluster. Defaults to 10.43.0.0/16 or the next free range.
    pub service_cidr: Option<Range>,
    /// File with the key that encrypts the store. Defaults to a file in the data directory.
    pub storage_key: Option<PathBuf>,
    /// Address ranges that this machine already uses, which a new cluster's defaults avoid.
    pub taken: Vec<Range>,
    /// Lifetime of node certificates. Defaults to [`pki::NODE_LIFE`].
    pub node_life: Duration,
    /// Pod Security level for namespaces without a label. `None` keeps the current level, which is `privileged` in a
    /// new cluster.
    pub pod_security: Option<Level>,
    /// The OIDC issuer whose ID tokens are accepted, if any.
    pub oidc: Option<OidcConfig>,
    /// Settings of the audit log.
    pub audit: AuditConfig,
    /// How much of the past the journal keeps.
    pub journal: JournalLimits,
    /// The percentage of the cores that one user gets while others are active.
    pub user_cpu_percent: u8,
    /// Whether a gateway in this process needs file descriptors too.
    pub shares_process: bool,
    /// Finds the warnings for a client that writes an Ingress.
    pub ingress_check: Option<IngressCheck>,
    /// Runs scheduled drills, and makes the clones of rehearsals.
    pub clones: Option<&'static dyn crate::backup::TemporaryClones>,
}

impl ServerConfig {
    /// Configuration for a standalone server, with defaults for everything else.
    #[must_use]
    pub fn new(data_dir: PathBuf, listen: SocketAddr) -> Self {
        Self {
            data_dir,
            listen,
            listen_v6: None,
            advertise: None,
            tls_sans: Vec::new(),
            virtual_ip: None,
            name: None,
            join: JoinOptions::default(),
            pod_cidr: None,
            service_cidr: None,
            storage_key: None,
            taken: Vec::new(),
            node_life: pki::NODE_LIFE,
            pod_security: None,
            oidc: None,
            audit: AuditConfig::default(),
            journal: JournalLimits::default(),
            user_cpu_percent: USER_CPU_PERCENT,
            shares_process: true,
            ingress_check: None,
            clones: None,
        }
    }

    /// Validates the network ranges, audit policy and OIDC settings, before anything is written to disk.
    pub(super) fn check(&self) -> Result<(Settings, Arc<Audit>, Option<Oidc>), ServerError> {
        let network = Settings::avoiding(self.pod_cidr, self.service_cidr, &self.taken);
        let network = network.map_err(ServerError::Network)?;
        super::virtual_ip::check(self, &network).map_err(ServerError::Setting)?;
        let oidc = self.oidc.clone().map(Oidc::new).transpose();
        Ok((
            network,
            Audit::new(&self.data_dir, &self.audit).map_err(ServerError::Setting)?,
            oidc.map_err(ServerError::Setting)?,
        ))
    }

    /// Warns if the CIDR flags differ from the ranges of the existing cluster.
    pub(super) fn compare_network(&self, found: Option<Settings>) {
        let Some(found) = found else { return };
        let ranges = [
            ("pod-cidr", self.pod_cidr, found.pods),
            ("service-cidr", self.service_cidr, found.services),
        ];
        for (flag, given, found) in ranges {
            if let Some(given) = given.filter(|given| *given != found) {
                tracing::warn!(%given, %found, "ignoring --{flag}: it only applies when a cluster is created");
            }
        }
    }
}
