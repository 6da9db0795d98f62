//! Controllers that react to node failures: health, fencing leases and pod garbage collection.

pub(crate) mod fencing;
pub(crate) mod node_health;
pub(crate) mod pod_gc;
pub(crate) mod rebalance;
