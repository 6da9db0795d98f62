//! The annotations that give each replica of a Compose service an address which outlasts its pods. Nodes lead such an
//! address to one pod, at every port, and the Service's name resolves to these addresses.

use std::net::Ipv4Addr;

/// Pod annotation: with `true`, a container that exits with 0 of its own accord is not restarted. Its pod then counts as
/// an available replica, and is not replaced.
pub const UNTIL_SUCCESS: &str = "compose.skiff.io/until-success";

/// The annotation with which a Service without a cluster IP asks for this many addresses.
pub const COUNT: &str = "compose.skiff.io/replicas";

/// The Service annotation that lists its addresses, separated by commas. Only servers write it, and the list only grows.
pub const ADDRESSES: &str = "compose.skiff.io/addresses";

/// The EndpointSlice annotation that names the pod of each address, separated by commas. It has one entry for each
/// replica, which is empty while that has no pod. Further addresses are surplus.
pub const HOLDERS: &str = "compose.skiff.io/holders";

/// The most addresses of one Service. They must fit into one DNS response.
pub const COUNT_MAX: usize = 1000;

/// Reads the value of [`COUNT`].
#[must_use]
pub fn count(text: &str) -> Option<usize> {
    let count: usize = text.parse().ok()?;
    Some(count.clamp(1, COUNT_MAX))
}

/// Reads the value of [`ADDRESSES`].
#[must_use]
pub fn addresses(text: &str) -> Vec<Ipv4Addr> {
    text.split(',').take(COUNT_MAX).filter_map(|address| address.parse().ok()).collect()
}
