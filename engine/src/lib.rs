//! What decides: the replicated state, the one command that changes it, admission, patches,
//! controllers (`plan`), the scheduler, and the judge of canaries.
//!
//! The law of this crate: synchronous and deterministic. It never waits, never reads a clock, a
//! file or the environment, never draws randomness: time, uids and seeds are arguments.
//! `clippy.toml` beside this crate's manifest enforces it.

pub mod admit;
mod apply;
pub mod autoscale;
pub mod budget;
pub mod canary;
mod command;
mod cron;
pub mod defects;
mod defined;
mod draft;
pub mod event;
mod history;
mod indexes;
mod ingress_class;
pub mod kinds;
pub mod network;
pub mod ownership;
pub mod patch;
pub mod plan;
pub mod pod_security;
pub mod priority;
pub mod proxy;
pub mod quota;
pub mod rbac;
mod references;
pub mod schedule;
pub mod service_account;
mod share;
mod stamp;
mod state;
pub mod usage;
pub mod volume;
pub mod webhook;

pub use apply::{Applied, Change, Outcome};
pub use command::{Command, CorruptCommand, Expect, FORMAT, Group, Write};
pub use draft::Draft;
pub use history::{Expired, History, weight};
pub use references::names_config;
pub use stamp::Stamper;
pub use state::State;
