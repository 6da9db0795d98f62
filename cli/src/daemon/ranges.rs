//! Finds the IP ranges already in use on this machine, which a new cluster must avoid.

use std::net::IpAddr;
use std::path::Path;

use skiff_control_plane::nodes::network::Range;
use skiff_node_agent::agent::cleanup::ranges;

/// The IPv4 ranges in use on this machine, including the Docker networks at `docker_host`. Empty if `data_dir` already
/// holds a cluster, because an existing cluster keeps its ranges.
pub(crate) async fn taken(data_dir: &Path, docker_host: Option<&str>) -> Vec<Range> {
    if data_dir.join("db").exists() {
        return Vec::new();
    }
    let used =
        ranges::used(docker_host).await.into_iter().filter_map(|range| match range.address {
            IpAddr::V4(first) => Some(Range::new(first, range.prefix)),
            IpAddr::V6(_) => None,
        });
    used.collect()
}
