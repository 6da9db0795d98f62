//! What is particular about each kind: a file for each, with one value that says how the kind differs from a
//! plain one. Whoever looks at objects of any kind asks [`rules`].

mod address;
mod age;
mod autoscaler;
mod balancer;
mod budget;
mod column;
mod config_map;
mod controller_revision;
mod cron_job;
pub(crate) mod custom;
mod daemon_set;
mod data;
mod definition;
mod deployment;
mod endpoint_slice;
mod endpoints;
mod event;
mod ingress;
mod ingress_class;
mod job;
mod lease;
mod limit_range;
mod namespace;
mod network_policy;
mod node;
mod pod;
mod pod_group;
mod port;
mod priority_class;
mod replica_set;
mod resource_quota;
mod role;
mod role_binding;
mod secret;
mod service;
mod service_account;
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
use crate::admit::field::{At, Errors};
use crate::admit::names::{self, Problems};

pub use column::Heading;
pub use pod::complete as complete_pod;
pub use signing_request::{CLIENT_SIGNER, has_verdict};
pub use warnings::warnings;

pub(crate) use definition::CLEANUP;
pub(crate) use pod::{limits, validate_additions, validate_resize};
pub(crate) use stateful_set::mount_claims;
pub(crate) use workload::{AUTO_ROLLBACK, RELOAD, is_template, pod_selector};

use column::{AGE, Column, NAME};
use warnings::Warnings;

/// How a kind differs from [`PLAIN`].
pub(crate) struct Rules {
    /// What is wrong with a name for such an object.
    pub(crate) name: fn(&str) -> Problems,
    /// Fills in what the user left out. Doing it twice changes nothing more.
    pub(crate) default: fn(&mut Value),
    /// The status that a new object begins with, whatever the request brought; `None` keeps that.
    pub(crate) first_status: fn(&Value) -> Option<Value>,
    /// Gives an updated object back what its main path may not write, beside its status.
    pub(crate) keep: fn(&Value, &mut Value),
    /// Checks an object by itself.
    pub(crate) validate: fn(&At<'_, '_>, &mut Errors),
    /// Checks what may not change from the old object to the new one.
    pub(crate) validate_update: fn(&At<'_, '_>, &At<'_, '_>, &mut Errors),
    /// Checks what must fit the cluster's other objects. The object before the change comes along, if it is
    /// not new: what a request leaves as it is, is not checked again.
    pub(crate) validate_among: fn(&State, Option<&Object>, &At<'_, '_>, &mut Errors),
    /// Checks a status that somebody reports.
    pub(crate) validate_status: fn(&At<'_, '_>, &mut Errors),
    /// Names what is understood but not acted on.
    pub(crate) warn: fn(&At<'_, '_>, &mut Warnings),
    /// Where its pod or pod template is, as a JSON pointer.
    pub(crate) pod: Option<&'static str>,
    /// Whether the server counts the changes of `spec`.
    pub(crate) counts_generations: bool,
    /// Fields of `status` that are decided once, at creation.
    pub(crate) lasting_status: &'static [&'static str],
    /// Fields of `metadata` that a request to `status` leaves as they are.
    pub(crate) kept_beside_status: &'static [&'static str],
    /// What `kubectl get` prints.
    pub(crate) columns: &'static [Column],
    /// The fields that a selector may name, beside name and namespace.
    pub(crate) selectable: &'static [&'static str],
}

/// A kind with nothing of its own: stored as it comes.
const PLAIN: Rules = Rules {
    name: names::dns_subdomain,
    default: |_| {},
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
        Kind::HorizontalPodAutoscaler => &autoscaler::RULES,
        Kind::Role | Kind::ClusterRole => &role::RULES,
        Kind::RoleBinding | Kind::ClusterRoleBinding => &role_binding::RULES,
        Kind::CertificateSigningRequest => &signing_request::RULES,
        Kind::EndpointSlice => &endpoint_slice::RULES,
        Kind::Ingress => &ingress::RULES,
        Kind::IngressClass => &ingress_class::RULES,
        Kind::NetworkPolicy => &network_policy::RULES,
        Kind::PriorityClass => &priority_class::RULES,
        Kind::PodGroup => &pod_group::RULES,
        Kind::CustomResourceDefinition => &definition::RULES,
        Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
            &webhooks::RULES
        }
        kind if kind.is_custom() => &custom::RULES,
        _ => &PLAIN,
    }
}

/// Where objects of a kind have their pod template, as a JSON pointer; the empty one for a pod.
#[must_use]
pub fn pod_template(kind: Kind) -> Option<&'static str> {
    rules(kind).pod
}

/// The headings of what `kubectl get` prints of a kind.
#[must_use]
pub fn headings(of: &Resource) -> Vec<Heading<'_>> {
    match of.custom() {
        Some(custom) => custom::headings(custom.version),
        None => rules(of.kind())
            .columns
            .iter()
            .map(Column::heading)
            .collect(),
    }
}

/// What an object has in these columns at a time.
#[must_use]
pub fn cells(of: &Resource, object: &Value, now: Millis) -> Vec<Value> {
    match of.custom() {
        Some(custom) => custom::cells(custom.version, object, now),
        None => {
            let columns = rules(of.kind()).columns.iter();
            columns.map(|column| (column.cell)(object, now)).collect()
        }
    }
}

/// The fields that a selector may name, beside name and namespace.
#[must_use]
pub fn selectable(of: &Resource) -> Vec<&str> {
    let own = rules(of.kind()).selectable.iter().copied();
    let custom = of.custom().into_iter();
    let custom = custom.flat_map(|custom| &custom.version.selectable_fields);
    let custom = custom.map(|field| field.json_path.trim_start_matches('.'));
    own.chain(custom).collect()
}
