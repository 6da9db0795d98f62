//! The figures that agents have sent. A pod's figures are looked up on its own node only.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Object;
use skiff_api::usage::{NodeUsage, Usage};

use crate::admit::names;

/// The figures of the nodes that have answered.
#[derive(Clone, Debug, Default)]
pub struct Measured(BTreeMap<Arc<str>, NodeUsage>);

impl Measured {
    /// Takes a node's answer. Names that no container can have are dropped: they would reach terminals.
    pub fn insert(&mut self, node: Arc<str>, mut usage: NodeUsage) {
        for containers in usage.pods.values_mut() {
            containers.retain(|name, _| names::dns_label(name).is_empty());
        }
        self.0.insert(node, usage);
    }

    /// What a node uses, and the time that the rate covers.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<(Usage, Duration)> {
        let usage = self.0.get(name)?;
        Some((usage.node?, window(usage)))
    }

    /// What the containers of a pod use, and the time that the rates cover.
    #[must_use]
    pub fn pod(&self, pod: &Object) -> Option<(&BTreeMap<String, Usage>, Duration)> {
        let usage = self.0.get(pod.pod()?.node.as_ref()?)?;
        Some((usage.pods.get(pod.meta().uid.as_str())?, window(usage)))
    }
}

fn window(usage: &NodeUsage) -> Duration {
    Duration::from_millis(usage.window_millis.into())
}
