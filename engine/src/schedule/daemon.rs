//! On which nodes the pod of a DaemonSet belongs, whatever else runs there.

use serde_json::Value;
use skiff_api::{Effect, Object, Toleration, json};

use super::affinity::Affinity;

/// How a node stands to a daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Welcome {
    /// It should have one.
    Wanted,
    /// It gets no new one, and keeps the one that it has.
    Kept,
    /// It should have none.
    Unwanted,
}

/// Judges nodes for the pods of a spec.
pub(crate) fn welcome(spec: &Value) -> impl Fn(&Object) -> Welcome {
    let affinity = Affinity::read(spec);
    let tolerations: Vec<_> = json::items(spec, "/tolerations")
        .iter()
        .map(Toleration::read)
        .collect();
    move |node| {
        let (name, named) = (&node.key().name, json::text(spec, "/nodeName"));
        let repels = |effect| {
            let mut taints = node.node().into_iter().flat_map(|view| &view.taints);
            taints.any(|taint| {
                taint.effect == effect && !tolerations.iter().any(|one| one.tolerates(taint))
            })
        };
        let is_meant =
            (named.is_empty() || named == &**name) && affinity.admits(name, &node.meta().labels);
        if !is_meant || repels(Effect::NoExecute) {
            Welcome::Unwanted
        } else if repels(Effect::NoSchedule) {
            Welcome::Kept
        } else {
            Welcome::Wanted
        }
    }
}
