//! Small helpers that the server and the agent share. Depends on no other Skiff crate.

mod chain;
pub mod dial;
pub mod layout;
pub mod pass_sockets;
pub mod systemd;

pub use chain::Chain;
