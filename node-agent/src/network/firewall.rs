//! Detects firewall setups that are known to drop pod traffic from other nodes.
//!
//! Both known cases (Docker's nftables backend and firewalld) are nftables tables of other programs. Skiff's rules
//! cannot override a drop there, so the node's condition explains the fix.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_network::Catalog;

use super::state::{self, NetworkComponent};
use super::{Network, program};

/// Interval between checks of the host's firewall. Long, because firewall setups rarely change and each check runs
/// `nft` twice.
const RECHECK: Duration = Duration::from_secs(30);

const OLD_NETWORK: &str = "Docker's nftables backend drops traffic from other nodes, because the pod network was \
    created before Docker 28 or by an older Skiff: drain and reboot this node, which recreates the network";

const FIREWALLD: &str = "firewalld rejects traffic from other nodes to pods: upgrade Docker to 27 or later, or run \
    `firewall-cmd --permanent --new-policy docker-forwarding`, then `firewall-cmd --permanent --policy \
    docker-forwarding` with each of `--add-ingress-zone ANY`, `--add-egress-zone docker` and `--set-target ACCEPT`, \
    then `firewall-cmd --reload`";

/// Checks the firewall periodically until dropped.
pub(super) async fn watch(network: &Network) {
    let Some(nft) = program::find("nft") else {
        return;
    };
    let mut catalog = network.catalog.clone();
    let mut known = None;
    loop {
        // A single-node cluster is not affected, so wait for a second node.
        let has_peers = |all: &Arc<Catalog>| all.nodes().count() > 1;
        if catalog.wait_for(has_peers).await.is_err() {
            return;
        }
        let Some(pod_network) = network.pod_network().await else {
            return;
        };
        let why = detect(&nft, &pod_network.bridge).await;
        if let Some(why) = why.filter(|_| why != known) {
            tracing::warn!("{why}");
        }
        known = why;
        let message = why.map(str::to_owned);
        state::set_error(&network.state, NetworkComponent::Firewall, message);
        tokio::time::sleep(RECHECK).await;
    }
}

async fn detect(nft: &Path, bridge: &str) -> Option<&'static str> {
    let chain = format!("filter-forward-in__{bridge}");
    let docker = program::run(nft, &["list", "chain", "ip", "docker-bridges", &chain]).await;
    let chains = program::run(nft, &["list", "chains", "inet"]).await;
    diagnose(&docker.unwrap_or_default(), &chains.unwrap_or_default())
}

/// Detects a known problem from two `nft` listings: Docker's chain for traffic into the bridge, and the chains of the
/// `inet` family.
fn diagnose(docker: &str, chains: &str) -> Option<&'static str> {
    if docker.contains("UNPUBLISHED PORT DROP") {
        return Some(OLD_NETWORK);
    }
    let firewalld = chains.split("table inet ").find(|table| table.starts_with("firewalld {"))?;
    // firewalld has chains only for the zones and policies in use. A forwarding policy or the `trusted` zone may admit
    // the other nodes, so report nothing if either exists.
    let mut names =
        firewalld.lines().filter_map(|line| line.trim().strip_prefix("chain filter_FWD_"));
    let is_open = names.any(|name| name.starts_with("policy_") || name.starts_with("trusted "));
    (firewalld.contains("chain filter_FWD_docker ") && !is_open).then_some(FIREWALLD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_drop_rules_are_reported() {
        let table = |name: &str, zones: &[&str]| {
            let chains = zones.iter().map(|zone| format!("\tchain filter_FWD_{zone} {{\n\t}}\n"));
            format!("table inet {name} {{\n{}}}\n", chains.collect::<String>())
        };
        let firewalld = |zones: &[&str]| table("firewalld", zones) + &table("other", &["trusted"]);
        let protected = r#"counter packets 0 bytes 0 drop comment "UNPUBLISHED PORT DROP""#;
        let unprotected = r#"counter packets 0 bytes 0 accept comment "UNPROTECTED""#;
        let cases = [
            ("no nftables", "", String::new(), None),
            ("a new network", unprotected, String::new(), None),
            ("an old network", protected, String::new(), Some(OLD_NETWORK)),
            ("firewalld with Docker 26", "", firewalld(&["public", "docker"]), Some(FIREWALLD)),
            ("with Docker 27", "", firewalld(&["docker", "policy_docker-forwarding"]), None),
            ("with a trusted interface", "", firewalld(&["docker", "trusted"]), None),
            ("another program's table", "", table("other", &["docker"]), None),
        ];
        for (case, docker, chains, expected) in cases {
            assert_eq!(diagnose(docker, &chains), expected, "{case}");
        }
    }
}
