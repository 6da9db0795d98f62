//! The annotations and limits of nodes that `skiff compose` relies on, shared by the CLI and a node's crates. Never uses
//! an interface that only Linux has.

pub mod alias;
pub mod answer;
pub mod compose;
pub mod host;
pub mod images;
pub mod inspection;
pub mod sysctl;
pub mod ulimit;

use std::time::Duration;

/// The gateway's polling interval for Secrets. A changed certificate takes effect within this time.
pub const SECRET_POLL_INTERVAL: Duration = Duration::from_secs(10);
