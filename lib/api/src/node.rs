//! The labels that an agent may set on its own Node; the same ones that Kubernetes allows a kubelet to set.

/// The well-known Kubernetes labels that describe a machine.
const WELL_KNOWN_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "node.kubernetes.io/instance-type",
];

/// Nodes with the same value of this label run on the same machine and share its ports.
pub const MACHINE_LABEL: &str = "skiff.io/machine";

/// Deprecated node labels that old manifests still use: the old name, the current name, and the Kubernetes version that
/// deprecated the old one.
pub const OLD_LABELS: [(&str, &str, &str); 5] = [
    ("beta.kubernetes.io/arch", "kubernetes.io/arch", "v1.14"),
    ("beta.kubernetes.io/os", "kubernetes.io/os", "v1.14"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type", "v1.17"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region", "v1.17"),
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone", "v1.17"),
];

/// Whether an agent may set the label on its own Node. Under `kubernetes.io` and `k8s.io`, only labels that describe
/// the machine are allowed. An agent therefore cannot forge `node-restriction.kubernetes.io/…` labels.
#[must_use]
pub fn is_nodes_own_label(label: &str) -> bool {
    let Some((domain, _)) = label.split_once('/') else {
        return true;
    };
    let is_below = |above: &str| {
        let rest = domain.strip_suffix(above);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    let is_kubernetes = is_below("kubernetes.io") || is_below("k8s.io");
    !is_kubernetes
        || is_below("kubelet.kubernetes.io")
        || is_below("node.kubernetes.io")
        || WELL_KNOWN_LABELS.contains(&label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_describes_itself_and_claims_no_role() {
        let cases = [
            ("zone", true),
            ("example.com/disk", true),
            ("notkubernetes.io/disk", true),
            ("kubernetes.io/hostname", true),
            ("topology.kubernetes.io/zone", true),
            ("node.kubernetes.io/pool", true),
            ("kubernetes.io/role", false),
            ("node-role.kubernetes.io/control-plane", false),
            ("node-restriction.kubernetes.io/gateway", false),
            ("a.node-restriction.kubernetes.io/gateway", false),
            ("x.k8s.io/y", false),
        ];
        for (label, expected) in cases {
            assert_eq!(is_nodes_own_label(label), expected, "{label}");
        }
    }
}
