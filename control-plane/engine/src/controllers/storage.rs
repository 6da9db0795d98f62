//! Controllers for PersistentVolumeClaims and PersistentVolumes, and the logic for backing up volumes and moving them
//! between nodes.

pub mod copies;
pub(crate) mod ephemeral_volume;
pub mod holds;
pub mod inventory;
pub mod replication;
pub mod tasks;
#[cfg(test)]
pub(crate) mod tests;
pub mod trash;
pub(crate) mod volume;
pub(crate) mod volume_claim;
pub mod writers;
