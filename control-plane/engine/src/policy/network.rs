//! The cluster's network settings, and the allocation of Service IPs and node ports.
//!
//! Allocation is deterministic. Free addresses and ports are derived from the existing objects, so nothing ever has to
//! be released.

mod allocate;
mod choose;
pub mod floating;
pub mod port_table;
mod ports;
pub mod published;
mod range;

#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde_json::{Value, json};
use skiff_api::routing::CLOSED;
use skiff_api::{Key, Kind};
use skiff_objects::{ConfigMap, Parse as _, settings};

pub(crate) use allocate::replica_addresses;
pub use allocate::{allocate, replica_count};
pub use range::{InvalidRange, Range};

use crate::state::State;
use crate::state::draft::Draft;
use crate::state::stamp::Stamper;

/// The namespace of the ConfigMap that holds the network settings.
pub const CONFIG_NAMESPACE: &str = "kube-system";
/// The name of the ConfigMap that holds the network settings.
pub const CONFIG_NAME: &str = "skiff-network";

/// Namespace and name of the Service for the API servers.
pub const API_SERVICE: (&str, &str) = ("default", "kubernetes");

/// The longest prefix allowed for the Service range. The API servers' Service takes the first address, and clusters
/// commonly have a few hundred Services.
const SERVICE_PREFIX_MAX: u8 = 24;
/// The shortest prefix allowed for the Service range. Same limit as in Kubernetes; a larger range is probably a typo.
const SERVICE_PREFIX_MIN: u8 = 12;
/// Prefix length of each node's pod CIDR.
const NODE_PREFIX: u8 = 24;
/// The longest prefix allowed for the cluster's pod range, which must hold the pod CIDRs of at least two nodes.
const POD_PREFIX_MAX: u8 = NODE_PREFIX - 1;
/// The shortest prefix allowed for the cluster's pod range: that of 10.0.0.0/8, the largest private range.
const POD_PREFIX_MIN: u8 = 8;

/// The cluster's network settings, fixed when the cluster is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The range of all pod IPs.
    pub pods: Range,
    /// Prefix length of each node's pod CIDR.
    pub node_prefix: u8,
    /// The range of Service cluster IPs.
    pub services: Range,
    /// The range of node ports.
    pub node_ports: RangeInclusive<u16>,
    /// The cluster's DNS domain.
    pub domain: String,
}

/// Why network settings are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// A range is too small or too large for its purpose.
    #[error("cannot use {range}: the range for {what} must be between /{min} and /{max}")]
    Size {
        /// The range.
        range: Range,
        /// The purpose of the range: `pods` or `services`.
        what: &'static str,
        /// The shortest allowed prefix.
        min: u8,
        /// The longest allowed prefix.
        max: u8,
    },
    /// The pod range and the Service range overlap.
    #[error("the pod range {pods} and the service range {services} overlap")]
    Overlap {
        /// The pods' range.
        pods: Range,
        /// The services' range.
        services: Range,
    },
}

/// Whether the cluster still exposes more than was published, as older versions did.
#[must_use]
pub fn is_open(state: &State) -> bool {
    let config = state.get(&floating::key(CONFIG_NAME));
    config.is_some_and(|config| !settings::NETWORK_CLOSED.of(&config.to_value()))
}

/// The command that ends [`is_open`].
#[must_use]
pub fn closing_command() -> String {
    format!(
        "skiff annotate configmap {CONFIG_NAME} -n {CONFIG_NAMESPACE} --overwrite {CLOSED}=true"
    )
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            pods: Range::new(Ipv4Addr::new(10, 42, 0, 0), 16),
            node_prefix: NODE_PREFIX,
            services: Range::new(Ipv4Addr::new(10, 43, 0, 0), 16),
            node_ports: 30_000..=32_767,
            domain: "cluster.local".to_owned(),
        }
    }
}

impl Settings {
    /// Creates settings with these ranges, and defaults for the rest.
    ///
    /// # Errors
    /// [`SettingsError`] if a range has an invalid size or the two overlap.
    pub fn new(pods: Range, services: Range) -> Result<Self, SettingsError> {
        let sizes = [
            (pods, "pods", POD_PREFIX_MIN, POD_PREFIX_MAX),
            (services, "services", SERVICE_PREFIX_MIN, SERVICE_PREFIX_MAX),
        ];
        for (range, what, min, max) in sizes {
            if !(min..=max).contains(&range.prefix()) {
                return Err(SettingsError::Size { range, what, min, max });
            }
        }
        if pods.overlaps(services) {
            return Err(SettingsError::Overlap { pods, services });
        }
        Ok(Self { pods, services, ..Self::default() })
    }

    /// Reads the settings from the cluster's ConfigMap. Missing or unparsable entries get their defaults.
    #[must_use]
    pub fn read(state: &State) -> Self {
        let key = Key::new(Kind::ConfigMap, CONFIG_NAMESPACE, CONFIG_NAME);
        state
            .get(&key)
            .map(|config| Self::of(config.parse::<ConfigMap>().data()))
            .unwrap_or_default()
    }

    /// Reads the data of the ConfigMap.
    #[must_use]
    pub fn of(data: &Value) -> Self {
        let text = |name: &str| data[name].as_str();
        let given = Self::default();
        let ports = text("nodePortRange").and_then(|ports| {
            let (first, last) = ports.split_once('-')?;
            let ports: RangeInclusive<u16> = first.parse().ok()?..=last.parse().ok()?;
            (!ports.is_empty() && *ports.start() > 0).then_some(ports)
        });
        let range = |name: &str| text(name).and_then(|range| range.parse().ok());
        let pods: Range = range("podCIDR").unwrap_or(given.pods);
        let prefix = text("nodeCIDRMaskSize").and_then(|size| size.parse().ok());
        let prefix = prefix.filter(|prefix| (pods.prefix()..=30).contains(prefix));
        Self {
            pods,
            node_prefix: prefix.unwrap_or_else(|| given.node_prefix.max(pods.prefix())),
            services: range("serviceCIDR").unwrap_or(given.services),
            node_ports: ports.unwrap_or(given.node_ports),
            domain: text("clusterDomain").map_or(given.domain, str::to_owned),
        }
    }

    /// Builds the ConfigMap that stores these settings. It is immutable, because addresses from these ranges are in use
    /// throughout the cluster.
    #[must_use]
    pub fn config_map(&self, stamper: &mut Stamper) -> Draft {
        let (first, last) = (self.node_ports.start(), self.node_ports.end());
        let data = json!({
            "podCIDR": self.pods.to_string(),
            "nodeCIDRMaskSize": self.node_prefix.to_string(),
            "serviceCIDR": self.services.to_string(),
            "nodePortRange": format!("{first}-{last}"),
            "clusterDomain": self.domain,
        });
        Draft::new(Kind::ConfigMap, CONFIG_NAMESPACE, CONFIG_NAME, stamper)
            .with_meta("annotations", json!({CLOSED: "true"}))
            .with("data", data)
            .with("immutable", true.into())
    }

    /// The cluster IP of the API servers' Service: the first usable address of the Service range.
    #[must_use]
    pub fn api_address(&self) -> Ipv4Addr {
        self.services.nth(1)
    }
}
