//! The cluster's network settings. The first server writes them once. An older cluster can be closed later.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::Client;
use skiff_network::catalog::Cidr;
use skiff_util::Chain;

/// Namespace and name of the ConfigMap that holds the settings.
const NAMESPACE: &str = "kube-system";
const NAME: &str = "skiff-network";

/// Retry delay after a failed read.
const RETRY: Duration = Duration::from_secs(1);

/// How often the agents of an open cluster read the settings.
const OPEN_POLL: Duration = Duration::from_secs(20);

/// Network settings shared by all nodes of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The address range of all pods in the cluster.
    pub pod_cidr: Cidr,
    /// The address range of Services.
    pub service_cidr: Cidr,
    /// The cluster's DNS domain, such as `cluster.local`.
    pub domain: String,
    /// Whether only the cluster may reach pod and Service addresses.
    #[serde(skip)]
    pub is_closed: bool,
}

impl Default for Settings {
    fn default() -> Self {
        let range = |second| Cidr::new(IpAddr::V4(Ipv4Addr::new(10, second, 0, 0)), 16);
        Self {
            pod_cidr: range(42),
            service_cidr: range(43),
            domain: "cluster.local".to_owned(),
            is_closed: false,
        }
    }
}

/// Reads the settings, retrying until a server responds. Returns the defaults for an older cluster that has no
/// ConfigMap.
pub(crate) async fn read(client: &Client) -> Settings {
    let key = Key::new(Kind::ConfigMap, NAMESPACE, NAME);
    let mut failing = false;
    loop {
        match client.get_opt::<Value>(&key).await {
            Ok(found) => return found.as_ref().map(parse).unwrap_or_default(),
            Err(error) if failing || error.is_unauthorized() => {
                tracing::debug!(error = %Chain(&error), "still cannot read the network settings");
            }
            Err(error) => {
                failing = true;
                tracing::warn!(
                    error = %Chain(&error),
                    "cannot read the network settings; will retry"
                );
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Waits until an administrator has closed the cluster.
pub(super) async fn closing(client: &Client) {
    while !read(client).await.is_closed {
        tokio::time::sleep(OPEN_POLL).await;
    }
}

fn parse(object: &Value) -> Settings {
    let default = Settings::default();
    let range = |field: &str| object.get("data")?.get(field)?.as_str()?.parse().ok();
    let domain = object.pointer("/data/clusterDomain").and_then(Value::as_str);
    let domain = domain.filter(|domain| !domain.is_empty());
    Settings {
        pod_cidr: range("podCIDR").unwrap_or(default.pod_cidr),
        service_cidr: range("serviceCIDR").unwrap_or(default.service_cidr),
        domain: domain.map_or(default.domain, str::to_owned),
        is_closed: skiff_api::json::annotation(object, skiff_api::routing::CLOSED) == "true",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_settings_use_defaults() {
        let cases = [
            ("nothing", json!({}), "10.42.0.0/16"),
            ("another range", json!({"data": {"podCIDR": "10.77.0.0/16"}}), "10.77.0.0/16"),
            ("nonsense", json!({"data": {"podCIDR": "pods"}}), "10.42.0.0/16"),
        ];
        for (case, object, expected) in cases {
            assert_eq!(parse(&object).pod_cidr.to_string(), expected, "{case}");
        }
    }
}
