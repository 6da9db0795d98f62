//! Explains a pod without a node, from the scheduler's verdict on each node. It blames the rule that excludes the node
//! that comes closest, because changing that rule is the smallest fix.

use serde_json::Value;
use skiff_api::json::{self, at, items, text};
use skiff_api::{Key, Kind, Object, quantity, volume};

use super::pods::Pod;
use super::problem::{Problem, listed};
use crate::Draft;
use crate::findings::size;
use crate::policy::node_affinity::Affinity;
use crate::schedule::{self, Unfit, Verdict};

/// How many nodes' verdicts are shown.
const VERDICTS_MAX: usize = 6;

/// How many of the scheduler's checks a node passes before this one fails.
const fn progress(unfit: &Unfit) -> u8 {
    match unfit {
        Unfit::Affinity => 0,
        Unfit::VolumeAffinity | Unfit::NoVolume | Unfit::NoReplication => 1,
        Unfit::Unschedulable | Unfit::Taint { .. } => 2,
        Unfit::NoCopy | Unfit::ClaimOnOtherNode => 3,
        Unfit::Ports | Unfit::Insufficient { .. } | Unfit::TooManyPods => 4,
        Unfit::PodAffinity
        | Unfit::PodAntiAffinity
        | Unfit::OthersAntiAffinity
        | Unfit::Spread
        | Unfit::SpreadLabel
        | Unfit::ClaimInUse => 5,
    }
}

fn amount(resource: &str, amount: i64) -> String {
    match resource {
        "cpu" => quantity::format_millicores(amount.max(0)),
        "memory" | "ephemeral-storage" => size(amount.max(0).unsigned_abs()),
        _ => amount.to_string(),
    }
}

fn verdict_line(verdict: &Verdict) -> String {
    let reasons = verdict.unfit.iter().map(|unfit| {
        if let Unfit::Insufficient {
            resource,
            wanted,
            free,
        } = unfit
        {
            return format!(
                "{resource}: {} requested, {} free",
                amount(resource, *wanted),
                amount(resource, *free)
            );
        }
        unfit
            .to_string()
            .replace("node(s) were unschedulable", "is cordoned")
            .replace("node(s) ", "")
    });
    format!("Node {}: {}", verdict.node, listed(reasons))
}

impl Pod<'_> {
    pub(super) fn unscheduled(&self) -> Vec<Problem> {
        let why = self.why;
        if let Some(problem) = self.not_submitted() {
            return vec![problem];
        }
        let mut claims = self.claims();
        claims.retain(|one| {
            !["VolumeFull", "VolumeDegraded", "WaitingForPod"].contains(&one.cause.as_str())
                && !one.cause.starts_with("Backup")
        });
        if !claims.is_empty() {
            return claims;
        }
        let message = json::condition(&self.value, "PodScheduled")
            .map_or("", |found| text(found, "/message"));
        let mut verdicts = schedule::explain(why.state, self.object).unwrap_or_default();
        let (affinity, sees_nodes) = (
            Affinity::read(&self.value["spec"]),
            why.viewer.may_list(Kind::Node, ""),
        );
        for verdict in verdicts.iter_mut().filter(|_| sees_nodes) {
            if self
                .node(&verdict.node)
                .is_some_and(|node| !affinity.admits(&verdict.node, &node.meta().labels))
            {
                verdict.unfit = vec![Unfit::Affinity];
            }
        }
        verdicts.sort_by_key(|one| std::cmp::Reverse(one.unfit.first().map_or(u8::MAX, progress)));
        let Some(closest) = verdicts.first().and_then(|one| one.unfit.first()) else {
            let fix = if verdicts.is_empty() {
                "Correct what the message names, or add a node."
            } else {
                "Wait for the scheduler, or for the other pods of its group."
            };
            return vec![
                self.at("Unscheduled", "", "The pod has no node yet.")
                    .seen(message)
                    .fix(fix),
            ];
        };
        let of_node = sees_nodes
            .then(|| self.unavailable_node(&verdicts))
            .flatten();
        let problem = of_node.unwrap_or_else(|| self.rule(closest));
        let lines = verdicts
            .iter()
            .take(if sees_nodes { VERDICTS_MAX } else { 0 })
            .map(verdict_line);
        let totals = if sees_nodes && verdicts.len() <= VERDICTS_MAX {
            ""
        } else {
            message
        };
        vec![lines.fold(problem, Problem::seen).seen(totals)]
    }

    fn node(&self, name: &str) -> Option<&Object> {
        self.why.state.get(&Key::cluster(Kind::Node, name))
    }

    /// The reasons for which the scheduler does not look at any node.
    fn not_submitted(&self) -> Option<Problem> {
        if let [gate, ..] = items(&self.value, "/spec/schedulingGates") {
            let summary = format!(
                "The scheduling gate {} holds the pod back.",
                text(gate, "/name")
            );
            return Some(
                self.at("SchedulingGated", "/spec/schedulingGates", summary)
                    .fix("Check the controller that removes the gate."),
            );
        }
        let scheduler = text(&self.value, "/spec/schedulerName");
        if !["", "default-scheduler"].contains(&scheduler) {
            return Some(
                self.at(
                    "OtherScheduler",
                    "/spec/schedulerName",
                    format!("The scheduler {scheduler} has not placed the pod."),
                )
                .fix(self.edit("Start that scheduler, or remove the field")),
            );
        }
        items(&self.value, "/spec/volumes")
            .iter()
            .enumerate()
            .find_map(|(index, one)| {
                let key = Key::new(
                    Kind::PersistentVolumeClaim,
                    &self.source.namespace,
                    &volume::claim_name(&self.value, one)?,
                );
                let problem = self.at(
                    "ClaimMissing",
                    &format!("/spec/volumes/{index}/persistentVolumeClaim/claimName"),
                    format!("The claim {} does not exist.", key.name),
                );
                self.why.is_missing(&key).then(|| {
                    problem
                        .involving(&key)
                        .below(&key)
                        .fix(self.edit("Create the claim, or correct its name"))
                })
            })
    }

    /// A cordoned or failed node on which the pod would fit otherwise.
    fn unavailable_node(&self, verdicts: &[Verdict]) -> Option<Problem> {
        let excluded = verdicts.iter().filter(|one| {
            matches!(
                one.unfit.first(),
                Some(Unfit::Unschedulable | Unfit::Taint { .. })
            )
        });
        let nodes = Vec::from_iter(excluded.filter_map(|one| self.node(&one.node)));
        nodes.first()?;
        let mut repaired = self.why.state.clone();
        for mut node in nodes.into_iter().map(Draft::of) {
            let own = items(&node.value, "/spec/taints")
                .iter()
                .filter(|taint| !text(taint, "/key").starts_with("node.kubernetes.io/"));
            node.value["spec"] = serde_json::json!({"taints": Vec::from_iter(own)});
            node.value["status"]["conditions"] =
                serde_json::json!([{"type": "Ready", "status": "True"}]);
            repaired.insert(node.object());
        }
        let fitting = schedule::explain(&repaired, self.object)
            .ok()?
            .into_iter()
            .find(|one| one.unfit.is_empty())?;
        self.why
            .follow(self.node(&fitting.node)?)
            .into_iter()
            .next()
    }

    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each verdict"
    )]
    fn rule(&self, unfit: &Unfit) -> Problem {
        let selector = if self.value["spec"]["nodeSelector"].is_object() {
            "/spec/nodeSelector"
        } else {
            "/spec/affinity/nodeAffinity"
        };
        let (cause, pointer, summary, advice) = match unfit {
            Unfit::Insufficient {
                resource, wanted, ..
            } => {
                return self
                    .preempted()
                    .unwrap_or_else(|| self.too_large(resource, *wanted));
            }
            Unfit::Unschedulable => {
                return self
                    .at(
                        "NodeCordoned",
                        "",
                        "The nodes that the pod could use are cordoned.",
                    )
                    .fix("An administrator can run: skiff uncordon NODE");
            }
            Unfit::TooManyPods => {
                return self
                    .at("NodesFull", "", "The nodes run as many pods as they allow.")
                    .fix("Add a node, or remove pods.");
            }
            Unfit::Affinity => (
                "NoMatchingNode",
                selector,
                "No node has the labels that the pod requires.",
                "Label a node, or correct the selector",
            ),
            Unfit::Taint { .. } => (
                "NodeTainted",
                "/spec/tolerations",
                "The pod does not tolerate the taints of the nodes.",
                "Remove the taint, or add a toleration",
            ),
            Unfit::Ports => (
                "HostPortTaken",
                "/spec/containers/0/ports",
                "Its host port is in use on the nodes.",
                "Use another hostPort, or a Service",
            ),
            Unfit::PodAffinity => (
                "PodAffinity",
                "/spec/affinity/podAffinity",
                "No node runs the pods that this pod must be near.",
                "Start those pods, or make the rule preferred",
            ),
            Unfit::PodAntiAffinity | Unfit::OthersAntiAffinity => (
                "PodAntiAffinity",
                "/spec/affinity/podAntiAffinity",
                "Each possible node already runs a pod that this pod must not be near.",
                "Add a node, or make the rule preferred",
            ),
            Unfit::Spread | Unfit::SpreadLabel => (
                "TopologySpread",
                "/spec/topologySpreadConstraints",
                "No node satisfies its spread constraints.",
                "Add or label nodes, or use ScheduleAnyway",
            ),
            Unfit::ClaimInUse | Unfit::ClaimOnOtherNode => (
                "ClaimInUse",
                "/spec/volumes",
                "Another pod uses its claim.",
                "Stop that pod, or use a separate claim",
            ),
            Unfit::VolumeAffinity | Unfit::NoVolume | Unfit::NoCopy | Unfit::NoReplication => (
                "VolumeElsewhere",
                "/spec/volumes",
                "No possible node can provide its volume.",
                "Move the data with `skiff volume move`, or allow the volume's node",
            ),
        };
        let rule = Some(at(&self.value, pointer))
            .filter(|rule| rule.is_object())
            .map(|rule| format!("The rule: {rule}"));
        self.at(cause, pointer, summary)
            .seen(rule.unwrap_or_default())
            .fix(self.edit(advice))
    }

    fn too_large(&self, resource: &str, wanted: i64) -> Problem {
        let requests = ["initContainers", "containers"]
            .into_iter()
            .flat_map(|list| {
                let request = |one: &Value| {
                    quantity::billionths(
                        one["resources"]["requests"][resource]
                            .as_str()
                            .unwrap_or("0"),
                    )
                    .unwrap_or(0)
                };
                items(&self.value["spec"][list], "")
                    .iter()
                    .enumerate()
                    .map(move |(index, one)| {
                        (
                            request(one),
                            format!("/spec/{list}/{index}/resources/requests"),
                        )
                    })
            });
        let summary = format!(
            "No node has {} of {resource} free.",
            amount(resource, wanted)
        );
        let mut problem = self.at(
            "RequestsTooLarge",
            &requests.max().unwrap_or_default().1,
            summary,
        );
        problem.field = problem.field.map(|field| format!("{field}.{resource}"));
        problem.fix(self.edit("Add a node, or lower the request"))
    }

    /// Whether this pod replaces one that a pod of higher priority has displaced.
    fn preempted(&self) -> Option<Problem> {
        let owner = &self.object.meta().controller()?.name;
        let events = self.why.events_near(&Key::new(
            Kind::Pod,
            &self.source.namespace,
            &format!("{owner}-"),
        ));
        let event = events.iter().find(|event| event["reason"] == "Preempted")?;
        let problem = self.at("Preempted", "/spec/priorityClassName", "A pod of higher priority has taken its place, and no node has room for the replacement.");
        Some(
            problem
                .seen(self.why.preemption(event))
                .fix(self.edit("Add a node, or raise its priority")),
        )
    }
}
