//! The commands that run until they are stopped, and `skiff sim`.

pub(crate) mod agent;
pub(crate) mod dev;
pub(crate) mod dns;
pub(crate) mod ranges;
pub(crate) mod server;
pub(crate) mod sim;
