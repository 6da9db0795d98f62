//! Skiff's diagnosis: one classifier, from the state and the observations to problems. [`why`], [`status`], [`alerts`]
//! and [`plan`] are views of it, and have no rules of their own.
//!
//! Like the engine, this crate performs no I/O and reads no clock. What only a node knows, it asks of an [`Observer`].

pub mod alerts;
pub mod applications;
pub mod credentials;
mod edit;
mod environment;
mod last_error;
pub mod observe;
mod output;
pub mod plan;
mod problem;
pub mod risks;
mod rules;
pub mod status;
#[cfg(test)]
mod tests;
mod text;
pub mod why;

pub use self::observe::{Context, Observations, Observer};
pub use self::problem::{Grade, Problem, Repair};
