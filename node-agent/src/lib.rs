//! The node agent: runs pods as containers, probes them, reports their status and maintains the connections to the
//! servers.
//!
//! Each module imports only those above it in this table.
//!
//! | module | purpose |
//! |---|---|
//! | [`host`], [`identity`] | what the agent reads from its machine; its certificate |
//! | [`runtime`] | the container runtime: Docker, or a simulated one |
//! | [`pod`] | pure: from a pod's spec to container configuration |
//! | [`servers`] | API calls, server discovery and the watch on this node's pods |
//! | [`network`], [`volumes`], [`images`] | what a pod needs before it starts |
//! | [`sync`] | the loop that compares pods with containers, acts, and reports |
//! | [`node`], [`tunnel`] | the Node object; the reverse connections |
//! | [`agent`] | assembles the agent: [`run`] |
//!
//! The code that decides (actions, statuses, probe counters) never blocks or reads a clock. The code that executes
//! actions makes no decisions. Container state is never cached: each pass lists it from the runtime.

pub mod agent;
pub mod config;
pub mod host;
pub mod identity;
pub mod images;
pub mod network;
pub mod node;
pub mod pod;
pub mod runtime;
pub mod servers;
pub mod sync;
pub mod tunnel;
pub mod volumes;

pub use agent::{AgentError, instance, run};
pub use config::AgentConfig;
