//! The parts of backups that the server and the CLI share. Never depends on the store.

pub mod claim;
pub mod file;
pub mod space;
pub mod wire;
