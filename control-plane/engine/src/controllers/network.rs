//! Controllers for Service endpoints, load balancers, Ingresses, certificates and node address ranges.

pub mod addresses;
pub(crate) mod canary;
pub mod canary_verdict;
pub(crate) mod certificates;
pub(crate) mod endpoint_mirror;
pub(crate) mod endpoint_slice;
pub(crate) mod endpoints;
pub(crate) mod host_names;
pub(crate) mod ingress_status;
pub(crate) mod node_cidr;
pub(crate) mod published_ports;
