//! A steady HTTP load generator that records how many requests were sent and which failed, when and why. It retries
//! only requests that were certainly not sent. It runs as a separate process (`steady`), so that it can run on any
//! simulated host.

mod client;
mod process;
mod stats;

pub use client::Stream;
pub use process::{Steady, run};
pub use stats::{Failure, StreamStats};
