//! Controllers for garbage collection, namespaces, quotas, aggregated roles, APIServices and custom resource definitions.

pub(crate) mod aggregation;
pub mod api_service;
pub(crate) mod clone_bindings;
pub(crate) mod definition;
pub(crate) mod event_limit;
pub(crate) mod events;
pub(crate) mod garbage;
pub(crate) mod namespace;
pub(crate) mod resource_quota;
