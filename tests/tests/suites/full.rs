//! Suites that are too slow for the gate, or need a large installation.

mod java;
mod nfs;
