//! The node agent: pods on containers, probes, statuses, and the connection to the servers.
//!
//! | module | what |
//! |---|---|
//! | [`agent`] | puts everything together: [`run`] |
//! | [`config`], [`token`], [`identity`], [`join`], [`refusal`] | how an agent is set up and who it is |
//! | [`desired`], [`pod`] | the pods bound to this node |
//! | [`runtime`], [`sight`] | what exists, sorted by pod |
//! | [`machine`] | what agents leave on a machine, and how it goes away |
//! | [`network`] | the bridge that pods are on, and the way to other nodes' pods |
//! | [`memory`] | failed starts, verdicts of probes: about pace and words only |
//! | [`plan`] | pure: desired × observed × now → actions |
//! | [`reconcile`], [`work`] | the loop, and the one place where actions are done |
//! | [`allowance`], [`devices`], [`blueprint`], [`env`], [`fields`], [`refs`], [`volumes`], [`images`] | from a pod's spec to what the runtime is asked for |
//! | [`handler`], [`probe`] | probes and hooks |
//! | [`storage`] | what pods take of the disk, and what follows |
//! | [`report`], [`statuses`], [`events`], [`node`] | what the servers are told |
//! | [`directory`], [`servers`], [`tunnel`] | which servers there are, and the doors to them |
//!
//! Deciding (`plan`, `report`, the tallies of probes) never waits and reads no clock. Doing never
//! decides. What exists is never remembered: it is listed.

pub mod account;
pub mod agent;
pub mod allowance;
pub mod blueprint;
mod chain;
pub mod config;
pub mod desired;
pub mod devices;
pub mod directory;
pub mod env;
pub mod events;
#[cfg(test)]
mod fake;
pub mod fence;
pub mod fields;
pub mod handler;
pub mod hosts;
mod https;
pub mod identity;
pub mod images;
pub mod join;
mod last_state;
pub mod machine;
pub mod memory;
pub mod network;
pub mod node;
mod percent;
pub mod plan;
pub mod pod;
pub mod pod_limit;
pub mod probe;
pub mod reconcile;
pub mod refs;
pub mod refusal;
pub mod report;
pub mod resize;
pub mod resolv_conf;
pub mod resolver;
pub mod runtime;
pub mod servers;
pub mod sight;
pub mod statuses;
pub mod storage;
pub mod token;
pub mod tunnel;
pub mod usage;
pub mod volumes;
pub mod work;

pub use agent::{AgentError, instance, run};
pub use config::AgentConfig;
