//! Compares what `skiff status --risks` has said about a machine with what happens when it loses power.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::checks::{Check, require};
use super::lab::Lab;
use super::round::LIMIT;
use crate::cluster::{items, text};

/// The forecast for one machine.
pub(super) struct Forecast {
    /// The downtime of each application. Those of the campaign have one workload, whose name they bear.
    downtimes: BTreeMap<String, Value>,
    /// The applications that were seen without a ready pod.
    seen_down: BTreeSet<String>,
}

/// The workloads that have no ready pod, as `NAMESPACE/NAME`.
fn down(lab: &Lab) -> Result<BTreeSet<String>, String> {
    let all = lab.query("get deployments,statefulsets,daemonsets -A")?;
    let is_down = |workload: &&Value| {
        let counts =
            ["readyReplicas", "numberReady"].map(|field| workload["status"][field].as_u64());
        workload["spec"]["replicas"] != 0 && counts.into_iter().flatten().sum::<u64>() == 0
    };
    let name = |workload: &Value| {
        let metadata = &workload["metadata"];
        format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"]))
    };
    Ok(items(&all).filter(is_down).map(name).collect())
}

impl Forecast {
    /// Fails while a workload is down, of which a forecast says nothing.
    pub(super) fn read(lab: &Lab, machine: usize) -> Result<Self, String> {
        let already = down(lab)?;
        require(already.is_empty(), || format!("{already:?} are down"))?;
        let risks = lab.query("status --risks")?;
        let losses = risks["losses"].as_array().into_iter().flatten();
        let own = losses.filter(|loss| loss["machine"] == format!("m{machine}"));
        let downtimes: BTreeMap<_, _> =
            own.map(|loss| (text(&loss["application"]), loss["downtime"].clone())).collect();
        require(!downtimes.is_empty(), || format!("no loss of m{machine} is in {risks}"))?;
        Ok(Self { downtimes, seen_down: BTreeSet::new() })
    }

    /// Notes which applications are down now. The API may not answer during an election.
    pub(super) fn sample(&mut self, lab: &Lab) {
        self.seen_down.extend(down(lab).unwrap_or_default());
    }

    /// Whether each application is now as forecast.
    pub(super) fn has_come_true(&self, lab: &Lab) -> Check {
        let now = down(lab)?;
        for (name, downtime) in &self.downtimes {
            let is_slow = downtime["seconds"].as_u64() > Some(LIMIT.as_secs());
            let holds = match downtime["kind"].as_str() {
                Some("none") => !self.seen_down.contains(name) && !now.contains(name),
                Some("failover") => is_slow || !now.contains(name),
                Some("untilRepaired") => now.contains(name),
                _ => false,
            };
            require(holds, || {
                format!(
                    "--risks said {downtime} of {name}, but {now:?} are down, and {:?} were",
                    self.seen_down
                )
            })?;
        }
        Ok(())
    }

    /// The applications that it expects to be down.
    pub(super) fn summary(&self) -> String {
        let affected = self.downtimes.iter().filter(|(_, downtime)| downtime["kind"] != "none");
        affected.map(|(name, downtime)| format!("{name} {downtime}")).collect::<Vec<_>>().join(", ")
    }
}
