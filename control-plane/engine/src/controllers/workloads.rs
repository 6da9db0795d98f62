//! Controllers that create and delete pods, and the autoscaler.

pub(crate) mod adoption;
pub mod autoscale;
pub(crate) mod cron_job;
pub(crate) mod daemon_set;
pub(crate) mod deployment;
pub(crate) mod disruption;
pub(crate) mod exclusive;
pub(crate) mod job;
pub(crate) mod replica_set;
pub(crate) mod stateful_set;
pub mod usage;
pub(crate) mod workload;
