//! A pod's scheduling requirements. Pods with the same requirements share all filter results.

use std::sync::Arc;

use skiff_api::{Effect, HostPort, Key, Kind, Labels, Object, Requests, Taint, Toleration, Uid};
use skiff_objects::{Parse as _, PodSpec};

use super::terms::Terms;
use super::volumes::Claim;
use crate::policy::network::published;
use crate::policy::node_affinity::Affinity;
use crate::state::stamp::digest;

/// Requests assumed when scoring a pod that has none, as in Kubernetes, so that such pods are spread too.
const CPU_ASSUMED_MILLICORES: i64 = 100;
const MEMORY_ASSUMED_BYTES: i64 = 200 << 20;

/// The taint that represents a cordoned node.
const CORDONED: &str = "node.kubernetes.io/unschedulable";

/// Identifies the pods that have the same scheduling requirements ([`Demand`]), by hashes of their labels and
/// constraints. It includes the namespace, so a forged hash collision cannot affect other namespaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TemplateId {
    labels: u64,
    constraints: u64,
    pub(super) namespace: Arc<str>,
    /// The UID of the pods' controller. It affects scheduling because the pods of one controller are spread across
    /// nodes.
    pub(super) controller: Option<Uid>,
}

impl TemplateId {
    /// The ID of a pod, using only the labels whose keys the predicate `counts` accepts.
    pub(super) fn of(pod: &Object, counts: impl Fn(&str) -> bool) -> Self {
        let labels = pod.meta().labels.iter().filter(|(key, _)| counts(key));
        Self {
            labels: digest(labels.flat_map(|(key, value)| [key.as_bytes(), value.as_bytes()])),
            constraints: pod.pod().map_or(0, |view| view.constraints),
            namespace: pod.key().namespace.clone(),
            controller: pod.meta().controller().map(|owner| owner.uid.clone()),
        }
    }
}

/// A pod, with the requirements that it shares with the other pods of its template.
#[derive(Clone, Debug)]
pub(super) struct Pod {
    pub(super) object: Object,
    pub(super) demand: Arc<Demand>,
}

impl Pod {
    pub(super) fn key(&self) -> &Key {
        self.object.key()
    }

    pub(super) fn is_bound(&self) -> bool {
        self.object.pod().is_some_and(|view| view.node.is_some())
    }

    /// The node on which pods are being preempted for this pod.
    pub(super) fn nominated(&self) -> Option<&str> {
        self.object.pod()?.nominated.as_deref()
    }
}

/// Everything about a pod that determines which nodes it fits and how they score.
///
/// Every `spec` field read here must be covered by `PodView::constraints`.
#[derive(Debug)]
pub(super) struct Demand {
    pub(super) id: TemplateId,
    pub(super) labels: Labels,
    /// Whether the pod uses this scheduler and has no scheduling gates.
    pub(super) is_ours: bool,
    pub(super) may_preempt: bool,
    /// Whether the pod ends by itself, as a Job's pod does.
    pub(super) is_batch: bool,
    /// `spec.priority`. Higher priorities are scheduled first.
    pub(super) priority: i64,
    pub(super) amounts: Amounts,
    /// Requests for extended resources, by name.
    pub(super) others: Vec<(Box<str>, i64)>,
    pub(super) ports: Vec<HostPort>,
    /// The keys of a Compose service's ports in the record of their nodes.
    pub(super) published: Vec<String>,
    pub(super) affinity: Affinity,
    pub(super) tolerations: Vec<Toleration>,
    pub(super) terms: Terms,
    pub(super) claims: Vec<Claim>,
    pub(super) host_paths: Vec<String>,
    /// The pod's PodGroup.
    pub(super) group: Option<Key>,
}

/// Amounts of the standard resources, used for requests, usage and capacity alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Amounts {
    pub(super) cpu_millicores: i64,
    pub(super) memory_bytes: i64,
    pub(super) storage_bytes: i64,
    pub(super) pods: i64,
    /// CPU as counted for scoring, with a default for pods without a request.
    pub(super) weight_millicores: i64,
    /// Memory as counted for scoring, with a default for pods without a request.
    pub(super) weight_bytes: i64,
}

impl Amounts {
    /// The resources that one pod with these requests uses.
    pub(super) fn of_pod(requests: &Requests) -> Self {
        let assumed = |asked: i64, assumed: i64| if asked == 0 { assumed } else { asked };
        Self {
            cpu_millicores: requests.cpu_millicores,
            memory_bytes: requests.memory_bytes,
            storage_bytes: requests.storage_bytes,
            pods: 1,
            weight_millicores: assumed(requests.cpu_millicores, CPU_ASSUMED_MILLICORES),
            weight_bytes: assumed(requests.memory_bytes, MEMORY_ASSUMED_BYTES),
        }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self {
            cpu_millicores: self.cpu_millicores.saturating_add(other.cpu_millicores),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            storage_bytes: self.storage_bytes.saturating_add(other.storage_bytes),
            pods: self.pods.saturating_add(other.pods),
            weight_millicores: self.weight_millicores.saturating_add(other.weight_millicores),
            weight_bytes: self.weight_bytes.saturating_add(other.weight_bytes),
        }
    }

    pub(super) const fn minus(self, other: Self) -> Self {
        Self {
            cpu_millicores: self.cpu_millicores.saturating_sub(other.cpu_millicores),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
            storage_bytes: self.storage_bytes.saturating_sub(other.storage_bytes),
            pods: self.pods.saturating_sub(other.pods),
            weight_millicores: self.weight_millicores.saturating_sub(other.weight_millicores),
            weight_bytes: self.weight_bytes.saturating_sub(other.weight_bytes),
        }
    }
}

impl Demand {
    /// Reads the requirements from a pod.
    pub(super) fn read(pod: &Object) -> Self {
        let value = pod.parse::<skiff_objects::Pod>();
        let spec = value.spec();
        let view = pod.pod().cloned().unwrap_or_default();
        let tolerations = spec.tolerations().iter();
        let group = spec.scheduling_group().pod_group_name_opt();
        Self {
            id: TemplateId::of(pod, |_| true),
            labels: pod.meta().labels.clone(),
            is_ours: is_ours(spec),
            may_preempt: spec.preemption_policy() != "Never",
            is_batch: matches!(spec.restart_policy_opt(), Some("Never" | "OnFailure")),
            priority: spec.priority(),
            amounts: Amounts::of_pod(&view.requests),
            others: view.requests.others,
            ports: view.host_ports,
            published: published::ports(pod),
            affinity: Affinity::read(spec),
            tolerations: tolerations.map(|toleration| Toleration::read(toleration)).collect(),
            terms: Terms::read(pod, spec),
            claims: Claim::all(pod, spec),
            host_paths: spec
                .volumes()
                .iter()
                .filter_map(|volume| volume.host_path().path_opt().map(str::to_owned))
                .collect(),
            group: group.map(|name| Key::new(Kind::PodGroup, &pod.key().namespace, name)),
        }
    }

    /// The first `NoSchedule` or `NoExecute` taint that the pod does not tolerate.
    pub(super) fn blocking_taint<'a>(&self, taints: &'a [Taint]) -> Option<&'a Taint> {
        taints.iter().find(|taint| match taint.effect {
            Effect::NoSchedule | Effect::NoExecute => !self.tolerates(taint),
            Effect::PreferNoSchedule => false,
        })
    }

    /// The number of `PreferNoSchedule` taints that the pod does not tolerate.
    pub(super) fn soft_taint_count(&self, taints: &[Taint]) -> usize {
        let prefer = taints.iter().filter(|taint| taint.effect == Effect::PreferNoSchedule);
        prefer.filter(|taint| !self.tolerates(taint)).count()
    }

    /// Whether the pod tolerates a cordoned node, as DaemonSet pods do.
    pub(super) fn ignores_cordon(&self) -> bool {
        self.tolerates(&Taint {
            key: CORDONED.into(),
            value: "".into(),
            effect: Effect::NoSchedule,
            added: None,
        })
    }

    fn tolerates(&self, taint: &Taint) -> bool {
        self.tolerations.iter().any(|toleration| toleration.tolerates(taint))
    }
}

/// Whether a pod with this spec uses this scheduler and has no scheduling gates.
pub(crate) fn is_ours(spec: &PodSpec) -> bool {
    spec.scheduler_name_opt().is_none_or(|name| name == super::NAME)
        && spec.scheduling_gates().is_empty()
}
