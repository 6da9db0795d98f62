//! Why a pod does not fit a node, as data and in Kubernetes' wording.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// One reason why a pod does not fit a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfit {
    /// The node is cordoned.
    Unschedulable,
    /// The node has a taint that the pod does not tolerate.
    Taint {
        /// The taint's key.
        key: Box<str>,
        /// The taint's value.
        value: Box<str>,
    },
    /// The node does not match the pod's node selector or required node affinity.
    Affinity,
    /// Another pod, a Service or Skiff uses a host port that the pod needs.
    Ports,
    /// The node has too little of a resource left.
    Insufficient {
        /// The resource, such as `cpu`, `memory`, `ephemeral-storage` or `nvidia.com/gpu`.
        resource: Box<str>,
        /// The pod's request, in millicores, bytes or units.
        wanted: i64,
        /// The amount that is free on the node.
        free: i64,
    },
    /// The node already runs its maximum number of pods.
    TooManyPods,
    /// The node's topology domain has no pod that satisfies the pod's required affinity.
    PodAffinity,
    /// The node's topology domain has a pod that the pod's required anti-affinity excludes.
    PodAntiAffinity,
    /// The node's topology domain has a pod whose required anti-affinity excludes this pod.
    OthersAntiAffinity,
    /// Placing the pod there would exceed a spread constraint's `maxSkew`.
    Spread,
    /// The node lacks the topology label of a required spread constraint.
    SpreadLabel,
    /// One of the pod's volumes is on, or being provisioned on, another node.
    VolumeAffinity,
    /// No volume for one of the pod's claims is available or can be provisioned on the node.
    NoVolume,
    /// A `ReadWriteOnce` claim is in use on another node.
    ClaimOnOtherNode,
    /// A `ReadWriteOncePod` claim is in use by another pod.
    ClaimInUse,
    /// The pod would fit, but the node has no in-sync copy of one of its replicated volumes.
    NoCopy,
    /// The node's agent cannot hold the new replicated volume that the pod needs.
    NoReplication,
}

/// Kubernetes' wording. The text is meant to be printed after a node count, as in `2 node(s) were unschedulable`.
impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unschedulable => f.write_str("node(s) were unschedulable"),
            Self::Taint { key, value } => {
                write!(f, "node(s) had untolerated taint {{{key}: {value}}}")
            }
            Self::Affinity => f.write_str("node(s) didn't match Pod's node affinity/selector"),
            Self::Ports => {
                f.write_str("node(s) didn't have free ports for the requested pod ports")
            }
            Self::Insufficient { resource, .. } => write!(f, "Insufficient {resource}"),
            Self::TooManyPods => f.write_str("Too many pods"),
Self::PodAffinity => f.write_str("node(s) didn't match pod affinity rules"),
Self::PodAntiAffinity => f.write_str("node(s) didn't match pod anti-affinity rules"),
Self::OthersAntiAffinity => f.write_str("node(s) didn't satisfy existing pods anti-affinity rules"),
Self::Spread => f.write_str("node(s) didn't match pod topology spread constraints"),
Self::SpreadLabel => f.write_str("node(s) didn't match pod topology spread constraints (missing required label)"),
Self::VolumeAffinity => f.write_str("node(s) didn't match PersistentVolume's node affinity"),
Self::NoVolume => f.write_str("node(s) didn't find available persistent volumes to bind"),
Self::ClaimOnOtherNode => f.write_str("node(s) couldn't use a PersistentVolumeClaim that is in use on another node"),
Self::ClaimInUse => f.write_str("node(s) couldn't use a ReadWriteOncePod PersistentVolumeClaim that another pod uses"),
Self::NoCopy => f.write_str("node(s) had no in-sync copy of a replicated volume"),
Self::NoReplication => f.write_str("node(s) couldn't hold a replicated volume (see `skiff doctor`)"),
        }
    }
}

/// The filter result for one pod and one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The node's name.
    pub node: Arc<str>,
    /// Why the pod does not fit; empty if it does.
    pub unfit: Vec<Unfit>,
}

/// Summarizes the verdicts: `0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu.`
#[must_use]
pub fn unavailable(verdicts: &[Verdict]) -> String {
    if verdicts.is_empty() {
        return "no nodes available to schedule pods".to_owned();
    }
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    for unfit in verdicts.iter().flat_map(|verdict| &verdict.unfit) {
        *reasons.entry(unfit.to_string()).or_default() += 1;
    }
    let fitting = verdicts.iter().filter(|verdict| verdict.unfit.is_empty()).count();
    let mut reasons: Vec<String> =
        reasons.into_iter().map(|(reason, nodes)| format!("{nodes} {reason}")).collect();
    reasons.sort();
    let all = verdicts.len();
    format!("{fitting}/{all} nodes are available: {}.", reasons.join(", "))
}
