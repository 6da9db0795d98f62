//! The fields that objects of all kinds have, the pod of any workload, and lists that span several fields.

use serde_json::Value;
use skiff_api::{Kind, json};

use crate::{
    Condition, Container, Ingress, IngressBackend, ObjectMeta, Pod, PodSpec, Workload, field,
    field_mut,
};

/// An object whose kind does not matter.
pub trait AnyObject {
    /// `apiVersion`
    fn api_version(&self) -> &str;

    /// `kind`
    fn kind(&self) -> &str;

    /// `metadata`
    fn metadata(&self) -> &ObjectMeta;

    /// `metadata`, which is created if it is missing.
    fn metadata_mut(&mut self) -> &mut ObjectMeta;

    /// `status.conditions`
    fn status_conditions(&self) -> &[Condition];

    /// The entry of `status.conditions` that has this type.
    fn condition(&self, of_type: &str) -> Option<&Condition> {
        self.status_conditions().iter().find(|condition| condition.type_() == of_type)
    }

    /// Whether the condition of this type is `True`.
    fn is(&self, of_type: &str) -> bool {
        self.condition(of_type).is_some_and(|found| found.status() == "True")
    }

    /// The pod itself, or the template from which an object of this kind makes pods.
    fn pod(&self, kind: Kind) -> Option<&Pod>;

    /// Like [`Self::pod`], to change it. `None` if it is missing.
    fn pod_mut(&mut self, kind: Kind) -> Option<&mut Pod>;
}

impl AnyObject for Value {
    fn api_version(&self) -> &str {
        Pod::of(self).api_version()
    }

    fn kind(&self) -> &str {
        Pod::of(self).kind()
    }

    fn metadata(&self) -> &ObjectMeta {
        ObjectMeta::of(field(self, "metadata"))
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        ObjectMeta::of_mut(field_mut(self, "metadata"))
    }

    fn status_conditions(&self) -> &[Condition] {
        Pod::of(self).status().conditions()
    }

    fn pod(&self, kind: Kind) -> Option<&Pod> {
        Some(Pod::of(json::at(self, pod_pointer(kind)?)))
    }

    fn pod_mut(&mut self, kind: Kind) -> Option<&mut Pod> {
        self.pointer_mut(pod_pointer(kind)?).map(Pod::of_mut)
    }
}

/// A workload's numbers of pods, whose fields differ between the kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCounts {
    /// How many it should have.
    pub wanted: i64,
    /// How many have its latest template.
    pub updated: i64,
    /// How many are ready.
    pub ready: i64,
    /// How many have been ready for `minReadySeconds`.
    pub available: i64,
}

impl Workload {
    /// Its numbers of pods.
    #[must_use]
    pub fn pod_counts(&self, kind: Kind) -> PodCounts {
        let status = self.status();
        if kind == Kind::DaemonSet {
            return PodCounts {
                wanted: status.desired_number_scheduled(),
                updated: status.updated_number_scheduled(),
                ready: status.number_ready(),
                available: status.number_available(),
            };
        }
        PodCounts {
            wanted: self.spec().replicas(),
            updated: match kind {
                Kind::Deployment | Kind::StatefulSet => status.updated_replicas(),
                _ => status.replicas(),
            },
            ready: status.ready_replicas(),
            available: status.available_replicas(),
        }
    }
}

impl Pod {
    /// Whether it has succeeded or failed, for good.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self.status().phase(), "Succeeded" | "Failed")
    }
}

impl PodSpec {
    /// The names of the claims that its volumes name.
    pub fn claim_names(&self) -> impl Iterator<Item = &str> {
        self.volumes().iter().filter_map(|volume| volume.persistent_volume_claim().claim_name_opt())
    }

    /// The init containers, the containers and the ephemeral containers, in the order in which they start.
    pub fn all_containers(&self) -> impl Iterator<Item = &Container> + Clone {
        self.init_containers().iter().chain(self.containers()).chain(self.ephemeral_containers())
    }
}

impl Ingress {
    /// The backends of its paths, and its default backend.
    pub fn backends(&self) -> impl Iterator<Item = &IngressBackend> {
        let paths = self.spec().rules().iter().flat_map(|rule| rule.http().paths());
        let default = Some(self.spec().default_backend()).filter(|backend| backend.exists());
        paths.map(|path| path.backend()).chain(default)
    }
}

/// The JSON pointer of [`AnyObject::pod`], for patches and messages.
#[must_use]
pub const fn pod_pointer(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Pod => Some(""),
        Kind::CronJob => Some("/spec/jobTemplate/spec/template"),
        Kind::Deployment
        | Kind::StatefulSet
        | Kind::DaemonSet
        | Kind::ReplicaSet
        | Kind::ReplicationController
        | Kind::Job => Some("/spec/template"),
        _ => None,
    }
}
