//! Controllers for claims and volumes, and the decisions about backups and moves.

pub mod copies;
pub(crate) mod ephemeral_volume;
pub mod tasks;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod volume;
pub(crate) mod volume_claim;
