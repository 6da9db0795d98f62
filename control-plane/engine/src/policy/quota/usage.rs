//! Parses the resource names of a ResourceQuota, measures objects against them, and evaluates quota scopes.

use serde_json::Value;
use skiff_api::{Kind, Object, Requests, quantity};
use skiff_objects::{
    Affinity, Container, PersistentVolumeClaim, Pod, ResourceQuotaSpec, ResourceRequirements,
    ScopedResourceSelectorRequirement, Service,
};

/// The supported quota scopes. All of them select pods.
pub(crate) const SCOPES: [&str; 6] = [
    "BestEffort",
    "CrossNamespacePodAffinity",
    "NotBestEffort",
    "NotTerminating",
    "PriorityClass",
    "Terminating",
];
/// Resources whose object count can be limited without the `count/` prefix.
const COUNTED: [&str; 6] = [
    "configmaps",
    "persistentvolumeclaims",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];

/// What an entry of `spec.hard` limits.
pub(crate) enum Measure {
    /// The number of objects of a resource, such as `jobs.batch`.
    Count(String),
    /// The number of non-terminal pods.
    Pods,
    /// The sum of the pods' `requests` or `limits` for a resource.
    Compute(&'static str, String),
    /// The number of claims of a StorageClass.
    Claims(String),
    /// The storage requested by the claims of one StorageClass, or by all claims.
    Storage(Option<String>),
    NodePorts,
    Balancers,
}

/// Parses a quantity: CPU in millicores, everything else in whole units.
pub(super) fn amount(resource: &str, quantity: &Value) -> Option<i64> {
    let is_cpu = matches!(resource, "cpu" | "requests.cpu" | "limits.cpu");
    let parse = if is_cpu { quantity::millicores } else { quantity::units };
    Some(parse(quantity.as_str()?).unwrap_or(i64::MAX))
}

impl Measure {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        if let Some((class, what)) = name.split_once(".storageclass.storage.k8s.io/") {
            return match what {
                "requests.storage" => Some(Self::Storage(Some(class.into()))),
                "persistentvolumeclaims" => Some(Self::Claims(class.into())),
                _ => None,
            };
        }
        let is_compute = |name: &str| {
            matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-")
        };
        Some(match name.split_once('.').unwrap_or(("", name)) {
            ("", "pods") => Self::Pods,
            ("services", "nodeports") => Self::NodePorts,
            ("services", "loadbalancers") => Self::Balancers,
            ("requests", "storage") => Self::Storage(None),
            ("" | "requests", resource) if is_compute(resource) => {
                Self::Compute("requests", resource.into())
            }
            ("requests", extended) if extended.contains('/') => {
                Self::Compute("requests", extended.into())
            }
            ("limits", resource) if is_compute(resource) || resource.contains('/') => {
                Self::Compute("limits", resource.into())
            }
            _ if COUNTED.contains(&name) => Self::Count(name.into()),
            _ => Self::Count(name.strip_prefix("count/")?.into()),
        })
    }

    pub(crate) fn concerns(&self, kind: Kind) -> bool {
        match self {
            Self::Count(resource) => {
                resource.starts_with(kind.info().plural) && *resource == kind.info().qualified()
            }
            Self::Pods | Self::Compute(..) => kind == Kind::Pod,
            Self::Claims(_) | Self::Storage(_) => kind == Kind::PersistentVolumeClaim,
            Self::NodePorts | Self::Balancers => kind == Kind::Service,
        }
    }

    /// How much an object counts against this kind of quota limit. A lost pod (one on an unreachable node) uses no pod
    /// or compute quota, so that its replacement fits.
    pub(super) fn of(&self, object: &Object, value: &Value) -> i64 {
        let spec = Pod::of(value).spec();
        let claim = PersistentVolumeClaim::of(value).spec();
        let service = Service::of(value).spec();
        let is_idle = object.pod().is_some_and(|pod| pod.phase.is_terminal() || pod.lost);
        match self {
            _ if !self.concerns(object.kind()) => 0,
            Self::Pods | Self::Compute(..) if is_idle => 0,
            Self::Claims(class) | Self::Storage(Some(class))
                if claim.storage_class_name_opt() != Some(class) =>
            {
                0
            }
            Self::Count(_) | Self::Pods | Self::Claims(_) => 1,
            Self::Compute(list, resource) => {
                let of = |holder: &Value| {
                    amount(resource, &Container::of(holder).resources()[list][resource])
                };
                // Count a pod-level limit once for each container that has no limit of its own, not once for the whole
                // pod.
                let whole = of(spec);
                let own = whole.filter(|_| *list != "limits").unwrap_or_else(|| {
                    Requests::peak(spec, |container| of(container).or(whole).unwrap_or(0))
                });
                let overhead = amount(resource, &spec.overhead()[resource]).unwrap_or(0);
                own.saturating_add(overhead.max(0))
            }
            Self::Storage(_) => {
                amount("storage", &claim.resources().requests()["storage"]).unwrap_or(0)
            }
            Self::NodePorts => {
                service.ports().iter().map(|port| i64::from(port.has_node_port())).sum()
            }
            Self::Balancers => i64::from(service.type_() == "LoadBalancer"),
        }
    }

    /// The comma-separated names of the containers that lack the CPU or memory request or limit that this quota entry
    /// restricts.
    pub(super) fn unspecified(&self, pod: &Pod) -> Option<String> {
        let Self::Compute(list, resource) = self else {
            return None;
        };
        let is_unset = |resources: &ResourceRequirements| resources[list][resource].is_null();
        let names: Vec<&str> = pod
            .spec()
            .init_containers()
            .iter()
            .chain(pod.spec().containers())
            .filter(|container| is_unset(container.resources()))
            .map(|container| container.name())
            .collect();
        let is_needed = matches!(&**resource, "cpu" | "memory") && is_unset(pod.spec().resources());
        (is_needed && !names.is_empty()).then(|| names.join(","))
    }
}

/// Whether a pod matches all scopes in a quota's spec.
pub(super) fn in_scope(quota: &ResourceQuotaSpec, pod: &Pod) -> bool {
    let class = pod.spec().priority_class_name();
    let has = |scope: &str| match scope.trim_start_matches("Not") {
        "Terminating" => pod.spec().has_active_deadline_seconds(),
        "BestEffort" => pod.status().qos_class() == "BestEffort",
        "PriorityClass" => !class.is_empty(),
        _ => names_namespaces(pod.spec().affinity()),
    } != scope.starts_with("Not");
    let holds = |term: &ScopedResourceSelectorRequirement| match term.operator() {
        "In" => term.values().iter().any(|value| value == class),
        "NotIn" => term.values().iter().all(|value| value != class),
        operator => has(term.scope_name()) == (operator == "Exists"),
    };
    quota.scopes().iter().all(has) && quota.scope_selector().match_expressions().iter().all(holds)
}

/// Whether a term of the pod's affinity or anti-affinity reaches beyond its namespace.
fn names_namespaces(affinity: &Affinity) -> bool {
    let sides = [affinity.pod_affinity(), affinity.pod_anti_affinity()];
    let mut terms = sides.into_iter().flat_map(|side| {
        let preferred = side.preferred_during_scheduling_ignored_during_execution().iter();
        let required = side.required_during_scheduling_ignored_during_execution();
        preferred.map(|entry| entry.pod_affinity_term()).chain(required)
    });
    terms.any(|term| term.has_namespace_selector() || !term.namespaces().is_empty())
}
