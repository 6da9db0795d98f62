//! Makes a state durable and replicated. Knows `engine`, and nothing of HTTP.
//!
//! | module | what |
//! |---|---|
//! | [`Store`] | the one door for writes |
//! | [`watch`] | the one door for facts |
//! | [`raft`], [`snapshot`], [`members`] | replication |
//! | [`log`], [`checkpoint`], [`disk`], [`replay`] | durability |
//! | [`seal`], [`private`] | encryption and permissions of the files |

pub mod checkpoint;
pub mod disk;
pub mod log;
pub mod members;
pub mod private;
pub mod raft;
pub mod replay;
pub mod seal;
pub mod snapshot;
mod store;
pub mod watch;

pub use store::*;
