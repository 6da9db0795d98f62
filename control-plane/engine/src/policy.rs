//! Cluster-wide rules that both admission and controllers apply: quotas, priorities, Pod Security, address
//! allocation and storage classes. Pure functions of the state.

pub mod anonymous;
pub mod backends;
pub mod backup;
pub mod built_in_roles;
pub mod defects;
pub mod escalation;
pub mod extension;
pub mod host_names;
pub mod images;
pub mod ingress_class;
pub mod network;
pub(crate) mod node_admission;
pub mod node_affinity;
pub mod pod_security;
pub mod priority;
pub mod proxy;
pub mod queue;
pub mod quota;
pub mod refused;
pub mod release;
pub mod replicated;
pub(crate) mod runtime_class;
pub mod servers;
pub mod service_account;
pub mod token_volume;
pub mod volume;
