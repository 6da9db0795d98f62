//! The annotations with which servers tell nodes and gateways about the pods of an EndpointSlice.

/// Present while the pods' workload wants pods, so that a missing one is worth waiting for. The value changes with each
/// command that changes the workload.
pub const AWAITED: &str = "network.skiff.io/awaited";

/// The replicated volumes that the pods use, as `POD_UID/VOLUME`, separated by commas.
pub const REPLICATED_VOLUMES: &str = "network.skiff.io/replicated-volumes";
