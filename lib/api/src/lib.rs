//! The API types shared by all of Skiff: kinds, keys, objects in wire form, quantities, selectors, times, `Status`
//! errors, manifests, image references, gateways and canaries. Depends on no other Skiff crate and does no I/O.

pub mod address;
pub mod alert;
pub mod autoscaler;
mod bad_time;
pub mod canary;
pub mod definition;
pub mod duration;
pub mod endpoints;
pub mod exclusive;
#[doc(hidden)]
pub mod fault;
pub mod fence;
pub mod finding;
pub mod gateway;
pub mod grace;
pub mod identity;
pub mod image;
#[doc(hidden)]
pub mod isolation;
pub mod json;
pub mod jsonpath;
mod key;
mod kind;
mod labels;
pub mod logs;
pub mod manifest;
mod node;
mod object;
#[doc(hidden)]
pub mod observation;
pub mod protobuf;
pub mod protocol;
pub mod quantity;
#[doc(hidden)]
pub mod replicas;
mod resource;
#[doc(hidden)]
pub mod routing;
pub mod runtime_class;
pub mod schema;
mod selector;
pub mod stats;
mod status;
mod support;
mod taint;
mod time;
mod typed;
pub mod usage;
mod view;
pub mod volume;
pub mod webhook;

pub use bad_time::BadTime;
pub use key::{Key, Revision, Uid};
pub use kind::{CustomKind, Kind, KindInfo, Scope, Subresource};
pub use labels::Labels;
pub use node::{MACHINE_LABEL, OLD_LABELS, is_nodes_own_label};
pub use object::{BindingEdit, Malformed, Model, Object};
pub use resource::{Custom, Resource};
pub use selector::{FieldSelector, LabelSelector, SelectorError};
pub use status::{Cause, Details, Reason, Status};
pub use support::{Unmet, unmet};
pub use taint::{
    DISK_PRESSURE, Effect, NOT_READY, PATIENCE, Taint, Toleration, UNREACHABLE, UNSTEADY, tolerated,
};
pub use time::Millis;
pub use typed::{WireType, typed};
pub use view::{
    BACK_WITHIN, Deletion, HostPort, Meta, NODE_LOST, NodeView, Owner, Phase, PodView, Requests,
    STRANDED, ServiceView, View,
};

/// The typed Kubernetes API: the wire types of the kinds that Skiff serves.
pub use k8s_openapi;
