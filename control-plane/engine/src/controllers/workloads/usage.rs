//! Resource usage reported by agents. A pod's usage is only ever read from its own node's report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Object;
use skiff_api::usage::{NodeUsage, Usage};

use crate::object::names;

/// The latest usage reports, by node name.
#[derive(Clone, Debug, Default)]
pub struct Measured(BTreeMap<Arc<str>, NodeUsage>);

impl Measured {
    /// Stores a node's report. Drops invalid container names, which would otherwise be printed to users' terminals.
    pub fn insert(&mut self, node: Arc<str>, mut usage: NodeUsage) {
        for containers in usage.pods.values_mut() {
            containers.retain(|name, _| names::dns_label(name).is_empty());
        }
        self.0.insert(node, usage);
    }

    /// A node's usage, and the measurement window.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<(Usage, Duration)> {
        let usage = self.0.get(name)?;
        Some((usage.node?, window(usage)))
    }

    /// The usage of each of a pod's containers, and the measurement window.
    #[must_use]
    pub fn pod(&self, pod: &Object) -> Option<(&BTreeMap<String, Usage>, Duration)> {
        let usage = self.0.get(pod.pod()?.node.as_ref()?)?;
        Some((usage.pods.get(pod.meta().uid.as_str())?, window(usage)))
    }
}

fn window(usage: &NodeUsage) -> Duration {
    Duration::from_millis(usage.window_millis.into())
}
