//! Small helpers that the server and the agent share. Depends on no other Skiff crate.

#[cfg(target_os = "linux")]
pub mod ballast;
mod chain;
pub mod clock;
pub mod dial;
pub mod disk;
pub mod layout;
#[cfg(target_os = "linux")]
pub mod pass_sockets;
pub mod route;
#[cfg(target_os = "linux")]
pub mod systemd;
pub mod ticks;

pub use chain::Chain;
