//! What all listening ports have in common: how many connections there may be, how they are shared
//! between clients, which one is closed when there are too many, and the file descriptors for them.
//!
//! - `holder`: who counts as one client;
//! - `pool`: decides which connection has to go, without a clock and without a socket;
//! - `place`: the place that a connection has for as long as it is open;
//! - `door`: takes connections from a port;
//! - `descriptors`: the process's limit, and what is left of it for files.

mod descriptors;
mod door;
mod holder;
mod place;
mod pool;

pub use descriptors::{Share, raise_limit};
pub use door::{Door, Limits, Patience, listen, listen_ahead};
pub use holder::Holder;
pub use place::{Place, UnderWay};
