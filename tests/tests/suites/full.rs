//! Suites that are too slow for the gate, or need a large installation.

mod guest;
mod java;
mod upgrade;
