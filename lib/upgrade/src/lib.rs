//! One machine's part in `skiff upgrade`, shared by the server and the agent: receives a binary, checks it, and
//! switches a systemd service to it. Also reboots the machine. The order of the machines is not decided here.

pub mod build;
pub mod compatibility;
pub mod elf;
mod error;
mod program;
pub mod reboot;
pub mod switch;
pub mod versions;
pub mod wire;

pub use error::UpgradeError;
pub use skiff_util::layout::Role;
