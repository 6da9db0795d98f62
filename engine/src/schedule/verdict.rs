//! Why a node does not fit a pod: as data, and in the words that users of kubectl
//! know.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// One reason for which a node does not fit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfit {
    /// It is cordoned.
    Unschedulable,
    /// It has a taint that the pod does not tolerate.
    Taint {
        /// The taint's key.
        key: Box<str>,
        /// The taint's value.
        value: Box<str>,
    },
    /// It is not what the pod's node selector or required node affinity asks for.
    Affinity,
    /// Another pod has a host port that the pod needs.
    Ports,
    /// Too little of a resource is left.
    Insufficient {
        /// `cpu`, `memory`, `ephemeral-storage`, `nvidia.com/gpu`.
        resource: Box<str>,
        /// What the pod asks for: millicores or bytes.
        wanted: i64,
        /// What the node has left.
        free: i64,
    },
    /// It runs as many pods as it may.
    TooManyPods,
    /// Its domain has no pod that the pod must be near.
    PodAffinity,
    /// Its domain has a pod that the pod must stay away from.
    PodAntiAffinity,
    /// Its domain has a pod that must stay away from the pod.
    OthersAntiAffinity,
    /// Its domain would have too many more pods than the emptiest one.
    Spread,
    /// It lacks the label that the pod is spread by.
    SpreadLabel,
    /// A volume of the pod is elsewhere, or is being made elsewhere.
    VolumeAffinity,
    /// No volume for a claim of the pod is there, or can be made there.
    NoVolume,
    /// A claim for one node is in use on another node.
    ClaimOnOtherNode,
    /// A claim for one pod is in use.
    ClaimInUse,
}

/// Kubernetes' words, which come behind the number of nodes.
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

        }
    }
}

/// What a node says to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The node's name.
    pub node: Arc<str>,
    /// Why it does not fit; empty if it does.
    pub unfit: Vec<Unfit>,
}

/// `0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu.`
#[must_use]
pub fn unavailable(verdicts: &[Verdict]) -> String {
    if verdicts.is_empty() {
        return "no nodes available to schedule pods".to_owned();
    }
    let mut reasons: BTreeMap<String, usize> = BTreeMap::new();
    for unfit in verdicts.iter().flat_map(|verdict| &verdict.unfit) {
        *reasons.entry(unfit.to_string()).or_default() += 1;
    }
    let fitting = verdicts
        .iter()
        .filter(|verdict| verdict.unfit.is_empty())
        .count();
    let mut reasons: Vec<String> = reasons
        .into_iter()
        .map(|(reason, nodes)| format!("{nodes} {reason}"))
        .collect();
    reasons.sort();
    let all = verdicts.len();
    format!(
        "{fitting}/{all} nodes are available: {}.",
        reasons.join(", ")
    )
}
