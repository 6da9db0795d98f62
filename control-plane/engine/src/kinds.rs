//! Per-kind behavior: defaults, validation, warnings and table columns. Each kind has a module that defines its
//! [`Rules`]; generic code looks them up with [`rules`].

mod address;
mod admission_policy;
pub mod age;
mod api_service;
pub(crate) mod autoscaler;
mod balancer;
mod budget;
mod column;
mod config_map;
mod controller_revision;
pub(crate) mod cron_job;
mod csi;
pub(crate) mod custom;
mod daemon_set;
mod data;
mod definition;
mod deployment;
mod endpoint_slice;
mod endpoints;
mod event;
mod expressions;
mod flow_control;
mod ingress;
mod ingress_class;
pub(crate) mod job;
mod lease;
mod limit_range;
pub(crate) mod metadata;
mod namespace;
mod network_policy;
mod node;
pub(crate) mod pod;
pub(crate) mod pod_group;
mod pod_template;
mod port;
mod priority_class;
mod quantities;
mod replica_set;
mod resource_quota;
mod role;
mod role_binding;
mod runtime_class;
mod secret;
mod service;
mod service_account;
mod service_range;
pub mod settings;
mod signing_request;
mod stateful_set;
mod storage_class;
mod volume;
mod volume_claim;
mod warnings;
mod webhooks;
mod workload;

#[cfg(test)]
mod tests;

use serde_json::Value;
use skiff_api::{Kind, Millis, Object, Resource};

use crate::State;
use crate::object::field::{At, Errors};
use crate::object::names::{self, Format};

pub use age::since as age_since;
pub use column::Heading;
pub use pod::complete as complete_pod;
pub use signing_request::{CLIENT_SIGNER, has_verdict};
pub use warnings::warnings;

pub(crate) use admission_policy::Programs;
pub(crate) use admission_policy::mutating::PatchType;
pub(crate) use definition::CLEANUP;
pub(crate) use event::validate_events_v1;
pub(crate) use expressions::{ConditionError, Conditions};
pub(crate) use pod::{
    default_template as default_pod_spec, limits, validate_additions, validate_resize,
};
pub(crate) use stateful_set::mount_claims;
pub(crate) use workload::{is_template, pod_selector};

use column::{AGE, Column, NAME};
use expressions::with_budget;
use warnings::Warnings;

/// The per-kind hooks and settings. Each kind overrides some fields of [`PLAIN`].
pub(crate) struct Rules {
    /// Validates the object's name.
    pub(crate) name: Format,
    /// Applies defaults. Must be idempotent.
    pub(crate) default: fn(&mut Value),
    /// Sets the fields that the server derives and no field manager owns. Updates also get the old object.
    pub(crate) derive: fn(Option<&Value>, &mut Value),
    /// The initial status of a new object, replacing any in the request. `None` keeps the request's status.
    pub(crate) first_status: fn(&Value) -> Option<Value>,
    /// Restores fields, other than status, that an update of the main resource may not change.
    pub(crate) keep: fn(&Value, &mut Value),
    /// Validates the object on its own.
    pub(crate) validate: fn(&At<'_, '_>, &mut Errors),
    /// Validates an update, given the old and the new object.
    pub(crate) validate_update: fn(&At<'_, '_>, &At<'_, '_>, &mut Errors),
    /// Validates the object against other objects in the cluster. Updates also get the old object, so that unchanged
    /// fields are not checked again.
    pub(crate) validate_among: fn(&State, Option<&Object>, &At<'_, '_>, &mut Errors),
    /// Validates a status update.
    pub(crate) validate_status: fn(&At<'_, '_>, &mut Errors),
    /// Warns about fields that are accepted but have no effect.
    pub(crate) warn: fn(&At<'_, '_>, &mut Warnings),
    /// JSON pointer to the kind's pod or pod template.
    pub(crate) pod: Option<&'static str>,
    /// Whether the server maintains `metadata.generation`.
    pub(crate) counts_generations: bool,
    /// Fields of `status` that are set at creation and never change.
    pub(crate) lasting_status: &'static [&'static str],
    /// Fields of `metadata` that a status update cannot change.
    pub(crate) kept_beside_status: &'static [&'static str],
    /// The columns of `kubectl get`.
    pub(crate) columns: &'static [Column],
    /// Fields usable in field selectors, besides name and namespace.
    pub(crate) selectable: &'static [&'static str],
}

/// The default rules: the object is stored as submitted.
const PLAIN: Rules = Rules {
    name: names::dns_subdomain,
    default: |_| {},
    derive: |_, _| {},
    first_status: |_| None,
    keep: |_, _| {},
    validate: |_, _| {},
    validate_update: |_, _, _| {},
    validate_among: |_, _, _, _| {},
    validate_status: |_, _| {},
    warn: |_, _| {},
    pod: None,
    counts_generations: false,
    lasting_status: &[],
    kept_beside_status: &[],
    columns: &[NAME, AGE],
    selectable: &[],
};

/// The rules of a kind.
pub(crate) fn rules(kind: Kind) -> &'static Rules {
    match kind {
        Kind::Namespace => &namespace::RULES,
        Kind::Node => &node::RULES,
        Kind::Pod => &pod::RULES,
        Kind::ConfigMap => &config_map::RULES,
        Kind::Secret => &secret::RULES,
        Kind::Event => &event::RULES,
        Kind::ServiceAccount => &service_account::RULES,
        Kind::Service => &service::RULES,
        Kind::Endpoints => &endpoints::RULES,
        Kind::LimitRange => &limit_range::RULES,
        Kind::Deployment => &deployment::RULES,
        Kind::ReplicaSet => &replica_set::RULES,
        Kind::ReplicationController => &replica_set::CONTROLLER_RULES,
        Kind::StatefulSet => &stateful_set::RULES,
        Kind::DaemonSet => &daemon_set::RULES,
        Kind::ControllerRevision => &controller_revision::RULES,
        Kind::Job => &job::RULES,
        Kind::CronJob => &cron_job::RULES,
        Kind::PodDisruptionBudget => &budget::RULES,
        Kind::ResourceQuota => &resource_quota::RULES,
        Kind::Lease => &lease::RULES,
        Kind::PersistentVolume => &volume::RULES,
        Kind::PersistentVolumeClaim => &volume_claim::RULES,
        Kind::StorageClass => &storage_class::RULES,
        Kind::CSIDriver
        | Kind::CSINode
        | Kind::CSIStorageCapacity
        | Kind::VolumeAttachment
        | Kind::VolumeAttributesClass => &csi::RULES,
        Kind::FlowSchema | Kind::PriorityLevelConfiguration => &flow_control::RULES,
        Kind::IPAddress => &service_range::ADDRESS_RULES,
        Kind::ServiceCIDR => &service_range::RULES,
        Kind::RuntimeClass => &runtime_class::RULES,
        Kind::PodTemplate => &pod_template::RULES,
        Kind::HorizontalPodAutoscaler => &autoscaler::RULES,
        Kind::Role | Kind::ClusterRole => &role::RULES,
        Kind::RoleBinding | Kind::ClusterRoleBinding => &role_binding::RULES,
        Kind::CertificateSigningRequest => &signing_request::RULES,
        Kind::EndpointSlice => &endpoint_slice::RULES,
        Kind::APIService => &api_service::RULES,
        Kind::Ingress => &ingress::RULES,
        Kind::IngressClass => &ingress_class::RULES,
        Kind::NetworkPolicy => &network_policy::RULES,
        Kind::PriorityClass => &priority_class::RULES,
        Kind::PodGroup => &pod_group::RULES,
        Kind::CustomResourceDefinition => &definition::RULES,
        Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
            &webhooks::RULES
        }
        Kind::MutatingAdmissionPolicy => &admission_policy::mutating::RULES,
        Kind::MutatingAdmissionPolicyBinding => &admission_policy::mutating::BINDING_RULES,
        Kind::ValidatingAdmissionPolicy => &admission_policy::RULES,
        Kind::ValidatingAdmissionPolicyBinding => &admission_policy::BINDING_RULES,
        kind if kind.is_custom() => &custom::RULES,
        _ => &PLAIN,
    }
}

/// JSON pointer to a kind's pod template. For a Pod it is the empty pointer.
#[must_use]
pub fn pod_template(kind: Kind) -> Option<&'static str> {
    rules(kind).pod
}

/// The column headings of `kubectl get` for a resource.
#[must_use]
pub fn headings(of: &Resource) -> Vec<Heading<'_>> {
    match of.custom() {
        Some(custom) => custom::headings(custom.version),
        None => rules(of.kind()).columns.iter().map(Column::heading).collect(),
    }
}

/// An object's table row at time `now`, matching [`headings`].
#[must_use]
pub fn cells(of: &Resource, object: &Value, now: Millis) -> Vec<Value> {
    match of.custom() {
        Some(custom) => custom::cells(custom.version, object, now),
        None => rules(of.kind()).columns.iter().map(|column| column.cell(object, now)).collect(),
    }
}

/// The fields usable in field selectors, besides name and namespace.
#[must_use]
pub fn selectable(of: &Resource) -> Vec<&str> {
    let own = rules(of.kind()).selectable.iter().copied();
    let custom = of.custom().into_iter();
    let custom = custom
        .flat_map(|custom| &custom.version.selectable_fields)
        .map(|field| field.json_path.trim_start_matches('.'));
    own.chain(custom).collect()
}
