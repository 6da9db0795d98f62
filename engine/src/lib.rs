//! Skiff's decision logic: the replicated state, the command that changes it, admission, patches, controllers, the
//! scheduler and canary analysis.
//!
//! This crate is synchronous and deterministic. It never waits, never reads a clock, a file or the environment, and
//! never generates randomness: time, UIDs and seeds are arguments. The crate's `clippy.toml` enforces this.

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
