//! The table of built-in kinds: names, scope and subresources. To add a kind, add a row here and put its specific logic
//! in the engine's `kinds` module. Custom kinds are numbered after the table; see the `custom` submodule.

mod custom;

use std::fmt;

pub use custom::CustomKind;

/// A kind of object that Skiff serves: an index into the table of built-in kinds, or beyond it for a custom kind. The
/// index determines key order and is valid only within this process. Stored data uses [`Kind::stored_name`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind(u16);

/// Whether a kind is namespaced or cluster-scoped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Names are unique across the cluster.
    Cluster,
    /// Names are unique within a namespace.
    Namespaced,
}

impl Scope {
    /// The name that Kubernetes uses for the scope.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Namespaced => "Namespaced",
        }
    }
}

/// A part of an object, or an action on it, that has its own API path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subresource {
    /// The status reported by controllers and agents. Writes to the main resource cannot change it.
    Status,
    /// The replica count as `autoscaling/v1 Scale`.
    Scale,
    /// A container's output.
    Log,
    /// A deletion that respects disruption budgets (`policy/v1 Eviction`).
    Eviction,
    /// The scheduler's assignment of a pod to a node.
    Binding,
    /// Issues a token for a ServiceAccount (`authentication.k8s.io/v1 TokenRequest`).
    Token,
    /// Approves or denies a CertificateSigningRequest.
    Approval,
    /// Changes the resource requests and limits of a running pod.
    Resize,
    /// Adds containers to a running pod.
    EphemeralContainers,
    /// Runs a command in a container.
    Exec,
    /// Attaches to the streams of a container's main process.
    Attach,
    /// TCP connections to a pod.
    PortForward,
    /// HTTP requests to a pod, or to the pods of a Service.
    Proxy,
}

impl Subresource {
    /// The last segment of the subresource's URL path.
    #[must_use]
    pub const fn path(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Scale => "scale",
            Self::Log => "log",
            Self::Eviction => "eviction",
            Self::Binding => "binding",
            Self::Token => "token",
            Self::Approval => "approval",
            Self::Resize => "resize",
            Self::EphemeralContainers => "ephemeralcontainers",
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::PortForward => "portforward",
            Self::Proxy => "proxy",
        }
    }

    /// The subresources that connect a client to a pod and change no object.
    pub const CONNECTING: [Self; 4] = [Self::Exec, Self::Attach, Self::PortForward, Self::Proxy];
}

/// The metadata of a kind, as published by API discovery.
#[derive(Debug)]
pub struct KindInfo {
    /// The kind described.
    pub kind: Kind,
    /// The version of the replicated log's format that introduced the kind. Older servers cannot read objects of this
    /// kind.
    pub since: u16,
    /// The API group; empty for the core group.
    pub group: &'static str,
    /// The served API version. On servers it is empty for custom kinds, because a custom kind may have several
    /// versions: see [`Resource`](crate::Resource).
    pub version: &'static str,
    /// The name in `kind:`.
    pub name: &'static str,
    /// The plural name, used in URL paths.
    pub plural: &'static str,
    /// The singular name.
    pub singular: &'static str,
    /// Abbreviations that `kubectl get` accepts.
    pub short_names: &'static [&'static str],
    /// Whether the kind is cluster-scoped or namespaced.
    pub scope: Scope,
    /// The categories that the kind belongs to, such as `all`.
    pub categories: &'static [&'static str],
    /// The subresources served.
    pub subresources: &'static [Subresource],
}

impl KindInfo {
    /// The value of `apiVersion`, such as `v1` or `apps/v1`.
    #[must_use]
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_owned()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// The resource name used in messages, such as `deployments.apps` or `pods`.
    #[must_use]
    pub fn qualified(&self) -> String {
        if self.group.is_empty() {
            self.plural.to_owned()
        } else {
            format!("{}.{}", self.plural, self.group)
        }
    }

    /// Whether the kind has this subresource.
    #[must_use]
    pub fn has(&self, subresource: Subresource) -> bool {
        self.subresources.contains(&subresource)
    }
}

use Scope::{Cluster, Namespaced};
use Subresource::{
    Approval, Attach, Binding, EphemeralContainers, Eviction, Exec, Log, PortForward, Proxy,
    Resize, Scale, Status, Token,
};

/// Generates a `Kind` constant and a `TABLE` row for each kind. The version defaults to `v1`.
macro_rules! kinds {
    ($($kind:ident, $since:literal, $group:literal $(/ $version:literal)?, $plural:literal, $singular:literal, $short:expr, $scope:ident,
       $categories:expr, $subresources:expr;)*) => {
        /// Assigns each kind its index in `TABLE`.
        #[repr(u16)]
        enum Row { $($kind),* }

        #[expect(missing_docs, reason = "each constant is the Kubernetes kind of that name")]
        #[expect(non_upper_case_globals, reason = "the constants are spelled like the kinds")]
        impl Kind {
            $(pub const $kind: Self = Self(Row::$kind as u16);)*
        }

        static TABLE: &[KindInfo] = &[$(KindInfo {
            kind: Kind::$kind,
            since: $since,
            group: $group,
            version: [$($version,)? "v1"][0],
            name: stringify!($kind),
            plural: $plural,
            singular: $singular,
            short_names: &$short,
            scope: $scope,
            categories: &$categories,
            subresources: &$subresources,
        }),*];
    };
}

kinds! {
    Namespace, 1, "", "namespaces", "namespace", ["ns"], Cluster, [], [Status];
    Node, 1, "", "nodes", "node", ["no"], Cluster, [], [Status];
    Pod, 1, "", "pods", "pod", ["po"], Namespaced, ["all"],
        [Status, Log, Eviction, Binding, Resize, EphemeralContainers, Exec, Attach, PortForward, Proxy];
    ConfigMap, 1, "", "configmaps", "configmap", ["cm"], Namespaced, [], [];
    Secret, 1, "", "secrets", "secret", [], Namespaced, [], [];
    Event, 1, "", "events", "event", ["ev"], Namespaced, [], [];
    ServiceAccount, 1, "", "serviceaccounts", "serviceaccount", ["sa"], Namespaced, [], [Token];
    Service, 2, "", "services", "service", ["svc"], Namespaced, ["all"], [Status, Proxy];
    Endpoints, 2, "", "endpoints", "endpoints", ["ep"], Namespaced, [], [];
    LimitRange, 7, "", "limitranges", "limitrange", ["limits"], Namespaced, [], [];
    ResourceQuota, 8, "", "resourcequotas", "resourcequota", ["quota"], Namespaced, [], [Status];
    ReplicationController, 8, "", "replicationcontrollers", "replicationcontroller", ["rc"], Namespaced, ["all"],
        [Status, Scale];
    PersistentVolume, 8, "", "persistentvolumes", "persistentvolume", ["pv"], Cluster, [], [Status];
    PersistentVolumeClaim, 8, "", "persistentvolumeclaims", "persistentvolumeclaim", ["pvc"], Namespaced, [], [Status];
    PodTemplate, 9, "", "podtemplates", "podtemplate", [], Namespaced, [], [];
    ControllerRevision, 8, "apps", "controllerrevisions", "controllerrevision", [], Namespaced, [], [];
    DaemonSet, 8, "apps", "daemonsets", "daemonset", ["ds"], Namespaced, ["all"], [Status];
    Deployment, 1, "apps", "deployments", "deployment", ["deploy"], Namespaced, ["all"], [Status, Scale];
    ReplicaSet, 1, "apps", "replicasets", "replicaset", ["rs"], Namespaced, ["all"], [Status, Scale];
    StatefulSet, 8, "apps", "statefulsets", "statefulset", ["sts"], Namespaced, ["all"], [Status, Scale];
    HorizontalPodAutoscaler, 8, "autoscaling" / "v2", "horizontalpodautoscalers", "horizontalpodautoscaler", ["hpa"],
        Namespaced, ["all"], [Status];
    CronJob, 8, "batch", "cronjobs", "cronjob", ["cj"], Namespaced, ["all"], [Status];
    Job, 8, "batch", "jobs", "job", [], Namespaced, ["all"], [Status];
    MutatingWebhookConfiguration, 6, "admissionregistration.k8s.io", "mutatingwebhookconfigurations",
        "mutatingwebhookconfiguration", [], Cluster, ["api-extensions"], [];
    ValidatingWebhookConfiguration, 6, "admissionregistration.k8s.io", "validatingwebhookconfigurations",
        "validatingwebhookconfiguration", [], Cluster, ["api-extensions"], [];
    MutatingAdmissionPolicy, 12, "admissionregistration.k8s.io", "mutatingadmissionpolicies",
        "mutatingadmissionpolicy", [], Cluster, ["api-extensions"], [];
    MutatingAdmissionPolicyBinding, 12, "admissionregistration.k8s.io", "mutatingadmissionpolicybindings",
        "mutatingadmissionpolicybinding", [], Cluster, ["api-extensions"], [];
    ValidatingAdmissionPolicy, 9, "admissionregistration.k8s.io", "validatingadmissionpolicies",
        "validatingadmissionpolicy", [], Cluster, ["api-extensions"], [Status];
    ValidatingAdmissionPolicyBinding, 9, "admissionregistration.k8s.io", "validatingadmissionpolicybindings",
        "validatingadmissionpolicybinding", [], Cluster, ["api-extensions"], [];
    CustomResourceDefinition, 6, "apiextensions.k8s.io", "customresourcedefinitions", "customresourcedefinition",
        ["crd", "crds"], Cluster, ["api-extensions"], [Status];
    APIService, 9, "apiregistration.k8s.io", "apiservices", "apiservice", [], Cluster, ["api-extensions"], [Status];
    CertificateSigningRequest, 7, "certificates.k8s.io", "certificatesigningrequests", "certificatesigningrequest",
        ["csr"], Cluster, [], [Status, Approval];
    Lease, 1, "coordination.k8s.io", "leases", "lease", [], Namespaced, [], [];
    EndpointSlice, 2, "discovery.k8s.io", "endpointslices", "endpointslice", [], Namespaced, [], [];
    FlowSchema, 12, "flowcontrol.apiserver.k8s.io", "flowschemas", "flowschema", [], Cluster, [], [Status];
    PriorityLevelConfiguration, 12, "flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations",
        "prioritylevelconfiguration", [], Cluster, [], [Status];
    Ingress, 2, "networking.k8s.io", "ingresses", "ingress", ["ing"], Namespaced, [], [Status];
    IngressClass, 2, "networking.k8s.io", "ingressclasses", "ingressclass", [], Cluster, [], [];
    NetworkPolicy, 2, "networking.k8s.io", "networkpolicies", "networkpolicy", ["netpol"], Namespaced, [], [];
    IPAddress, 12, "networking.k8s.io", "ipaddresses", "ipaddress", ["ip"], Cluster, [], [];
    ServiceCIDR, 12, "networking.k8s.io", "servicecidrs", "servicecidr", [], Cluster, [], [Status];
    RuntimeClass, 9, "node.k8s.io", "runtimeclasses", "runtimeclass", [], Cluster, [], [];
    PodDisruptionBudget, 8, "policy", "poddisruptionbudgets", "poddisruptionbudget", ["pdb"], Namespaced, [], [Status];
    ClusterRole, 7, "rbac.authorization.k8s.io", "clusterroles", "clusterrole", [], Cluster, [], [];
    ClusterRoleBinding, 7, "rbac.authorization.k8s.io", "clusterrolebindings", "clusterrolebinding", [], Cluster, [], [];
    Role, 7, "rbac.authorization.k8s.io", "roles", "role", [], Namespaced, [], [];
    RoleBinding, 7, "rbac.authorization.k8s.io", "rolebindings", "rolebinding", [], Namespaced, [], [];
    PriorityClass, 5, "scheduling.k8s.io", "priorityclasses", "priorityclass", ["pc"], Cluster, [], [];
    PodGroup, 8, "scheduling.k8s.io" / "v1beta1", "podgroups", "podgroup", [], Namespaced, [], [Status];
    StorageClass, 8, "storage.k8s.io", "storageclasses", "storageclass", ["sc"], Cluster, [], [];
    CSIDriver, 9, "storage.k8s.io", "csidrivers", "csidriver", [], Cluster, [], [];
    CSINode, 9, "storage.k8s.io", "csinodes", "csinode", [], Cluster, [], [];
    CSIStorageCapacity, 9, "storage.k8s.io", "csistoragecapacities", "csistoragecapacity", [], Namespaced, [], [];
    VolumeAttachment, 9, "storage.k8s.io", "volumeattachments", "volumeattachment", [], Cluster, [], [Status];
    VolumeAttributesClass, 9, "storage.k8s.io", "volumeattributesclasses", "volumeattributesclass", ["vac"], Cluster,
        [], [];
}

impl Kind {
    /// All built-in kinds, in table order.
    pub fn all() -> impl Iterator<Item = Self> {
        TABLE.iter().map(|info| info.kind)
    }

    /// The kinds in a category such as `all`: built-in kinds first, then discovered custom kinds.
    #[must_use]
    pub fn in_category(category: &str) -> Vec<Self> {
        let own = Self::all().filter(|kind| kind.info().categories.contains(&category));
        own.chain(custom::in_category(category)).collect()
    }

    /// The kind's metadata.
    #[must_use]
    pub fn info(self) -> &'static KindInfo {
        match TABLE.get(usize::from(self.0)) {
            Some(info) => info,
            None => custom::info(self),
        }
    }

    /// Finds a kind by `apiVersion` and `kind`.
    #[must_use]
    pub fn find(api_version: &str, name: &str) -> Option<Self> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let is_match =
            |info: &KindInfo| info.group == group && info.version == version && info.name == name;
        built_in(is_match).or_else(|| custom::discovered(is_match))
    }

    /// Finds a built-in kind by API group (empty for the core group) and `kind`. The version is ignored, because all
    /// versions refer to the same objects.
    #[must_use]
    pub fn in_group(group: &str, name: &str) -> Option<Self> {
        built_in(|info| info.group == group && info.name == name)
    }

    /// Finds a built-in kind by name alone. To resolve an object reference use [`Kind::in_group`], because a kind in
    /// another group may have the same name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        built_in(|info| info.name == name)
    }

    /// Finds a built-in kind by the group, version and plural name in a URL path.
    #[must_use]
    pub fn by_path(group: &str, version: &str, plural: &str) -> Option<Self> {
        built_in(|info| info.group == group && info.version == version && info.plural == plural)
    }

    /// Finds a kind by any name that users may type: `po`, `pod`, `pods`, `Pod`, `deployments.apps`,
    /// `deployments.v1.apps`.
    #[must_use]
    pub fn by_alias(alias: &str) -> Option<Self> {
        let alias = alias.to_ascii_lowercase();
        let (word, rest) = alias.split_once('.').unwrap_or((&alias, ""));
        let is_match = |info: &KindInfo| {
            let named =
                info.plural == word || info.singular == word || info.short_names.contains(&word);
            let versioned = rest.strip_prefix(info.version);
            let group = rest == info.group
                || versioned.and_then(|r| r.strip_prefix('.')) == Some(info.group);
            named && (rest.is_empty() || group)
        };
        built_in(is_match).or_else(|| custom::discovered(is_match))
    }
}

fn built_in(is_match: impl Fn(&KindInfo) -> bool) -> Option<Kind> {
    let found = TABLE.iter().find(|info| is_match(info));
    found.map(|info| info.kind)
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.info().name)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.info().name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_n_describes_kind_n() {
        for (index, info) in TABLE.iter().enumerate() {
            assert_eq!(usize::from(info.kind.0), index, "{}", info.name);
            assert_eq!(Kind::by_name(info.name), Some(info.kind));
            assert_eq!(Kind::in_group(info.group, info.name), Some(info.kind));
            assert_eq!(Kind::in_group("example.com", info.name), None);
        }
    }

    #[test]
    fn kinds_are_found_by_what_people_type() {
        let cases = [
            ("po", Some(Kind::Pod)),
            ("Pods", Some(Kind::Pod)),
            ("deployments.apps", Some(Kind::Deployment)),
            ("deployment.v1.apps", Some(Kind::Deployment)),
            ("deployments.batch", None),
            ("widgets", None),
        ];
        for (alias, expected) in cases {
            assert_eq!(Kind::by_alias(alias), expected, "{alias}");
        }
    }
}
