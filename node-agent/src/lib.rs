//! The node agent: runs pods as containers, probes them, reports their status and maintains the connections to the
//! servers.
//!
//! | module | purpose |
//! |---|---|
//! | [`agent`] | assembles the agent: [`run`] |
//! | [`config`], [`token`], [`identity`], [`join`], [`refusal`] | configuration and identity |
//! | [`desired`], [`pod`] | the pods bound to this node |
//! | [`runtime`], [`sight`] | the existing containers, grouped by pod |
//! | [`machine`] | finds and removes what agents have created on a machine |
//! | [`network`] | the pod bridge and the routes to other nodes' pods |
//! | [`memory`] | failed starts, probe results and termination messages |
//! | [`plan`] | pure: desired × observed × now → actions |
//! | [`reconcile`], [`work`] | the reconcile loop and the execution of actions |
//! | [`allowance`], [`devices`], [`blueprint`], [`env`], [`fields`], [`refs`], [`volumes`], [`images`] | convert a pod's spec into runtime requests |
//! | [`handler`], [`probe`] | probes and lifecycle hooks |
//! | [`storage`] | ephemeral storage usage and eviction |
//! | [`report`], [`statuses`], [`events`], [`node`] | pod statuses, Events and the Node object |
//! | [`directory`], [`servers`], [`tunnel`] | server discovery, API calls and reverse connections |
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
