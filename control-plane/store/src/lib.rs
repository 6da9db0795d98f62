//! Makes the cluster state durable and replicated. Depends on `engine` and contains no HTTP.
//!
//! | module | purpose |
//! |---|---|
//! | [`Store`] | the only entry point for writes |
//! | [`watch`] | the only source of change notifications |
//! | [`raft`], [`snapshot`], [`members`] | replication |
//! | [`log`], [`checkpoint`], [`disk`], [`replay`] | durability |
//! | [`journal`] | past changes, for history and undo |
//! | [`seal`], [`private`] | file encryption and permissions |

pub mod checkpoint;
pub mod disk;
mod error;
pub mod journal;
pub mod log;
pub mod members;
pub mod private;
pub mod raft;
pub mod replay;
pub mod seal;
pub mod snapshot;
mod store;
pub mod watch;

pub use raft::{OnApplied, StateUpdate};
pub use store::*;
