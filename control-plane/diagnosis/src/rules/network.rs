//! Rules about the way to a pod: Ingresses, Services, ports and NetworkPolicies.

mod certificates;
mod ingresses;
mod policies;
mod ports;
mod routes;
mod selectors;
mod services;
mod traffic;

use skiff_api::Object;

pub(super) use self::ports::{container_port, open_ports};
pub(super) use self::selectors::Indexes;

/// Who must be able to connect.
pub(super) enum Client<'a> {
    /// At least someone.
    Any,
    Pod(&'a Object),
    /// The cluster's gateways.
    Gateways,
    /// The pod's own node, to which no policy applies.
    Node,
}
