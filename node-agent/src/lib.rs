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

pub mod actions;
pub mod agent;
mod chain;
pub mod config;
pub mod container_config;
pub mod desired;
pub mod devices;
pub mod discovery;
pub mod dns_server;
pub mod downward_api;
pub mod env;
pub mod events;
#[cfg(test)]
mod fake;
pub mod fence;
pub mod handler;
pub mod hosts;
mod https;
pub mod identity;
pub mod images;
pub mod join;
mod last_state;
pub mod machine;
pub mod network;
pub mod node;
pub mod node_policy;
pub mod observed_pod;
mod percent;
pub mod pod;
pub mod pod_limit;
pub mod probe;
pub mod reconcile;
pub mod refs;
pub mod refusal;
pub mod report;
pub mod resize;
pub mod resolv_conf;
pub mod runtime;
pub mod servers;
pub mod service_account;
pub mod statuses;
pub mod storage;
pub mod token;
pub mod transient;
pub mod tunnel;
pub mod usage;
pub mod volumes;
pub mod work;

pub use agent::{AgentError, instance, run};
pub use config::AgentConfig;
