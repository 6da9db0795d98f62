//! Turns the scheduler's verdict on a node into a problem with one of the pod's fields.

use std::collections::BTreeSet;

use serde_json::json;
use skiff_api::finding::{Cause, Reference};
use skiff_api::json::{at, entries, items, text};
use skiff_api::quantity::size;
use skiff_api::{Kind, LabelSelector, Object, quantity};
use skiff_engine::object::owners;
use skiff_engine::policy::network::port_table::{Holder, PortTable};
use skiff_engine::policy::volume::{bound_volume, claims_of};
use skiff_engine::schedule::{Unfit, Verdict};
use skiff_objects::{Parse as _, PersistentVolumeClaim, PodAffinityTerm};

use super::Pod;
use crate::environment::{containers, each};
use crate::problem::{Problem, Repair};
use crate::rules::workloads::without_surge;
use crate::text::{escaped, intended, listed, resembles};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// How many of the scheduler's checks a node passes before this one fails.
pub(super) const fn progress(unfit: &Unfit) -> u8 {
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

pub(super) fn verdict_line(verdict: &Verdict) -> String {
    let reasons = verdict.unfit.iter().map(|unfit| {
        if let Unfit::Insufficient { resource, wanted, free } = unfit {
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

/// The cause, the field, the summary and the advice for a verdict.
#[rustfmt::skip]
const fn wording(unfit: &Unfit) -> (Cause, &'static str, &'static str, &'static str) {
    match unfit {
        Unfit::Unschedulable => (Cause::NodeCordoned, "", "The nodes that the pod could use are cordoned.", "Have a node uncordoned, or allow other nodes"),
        Unfit::TooManyPods | Unfit::Insufficient { .. } => (Cause::NodesFull, "", "The nodes run as many pods as they allow.", "Add a node, or run fewer pods"),
        Unfit::Affinity => (Cause::NoMatchingNode, "/spec/affinity/nodeAffinity", "No node has the labels that the pod requires.", "Label a node, or correct the rule"),
        Unfit::Taint { .. } => (Cause::NodeTainted, "/spec/tolerations", "The pod does not tolerate the taints of the nodes.", "Remove the taint, or add a toleration"),
        Unfit::Ports => (Cause::HostPortTaken, "/spec/containers/0/ports", "Its host port is taken on each possible node.", "Use another hostPort, or a Service"),
        Unfit::PodAffinity => (Cause::PodAffinity, "/spec/affinity/podAffinity", "No node runs the pods that this pod must be near.", "Start those pods, or make the rule preferred"),
        Unfit::PodAntiAffinity => (Cause::PodAntiAffinity, "/spec/affinity/podAntiAffinity", "Each possible node already runs a pod that this pod must not be near.", "Add a node, or make the rule preferred and set maxUnavailable to 1"),
        Unfit::OthersAntiAffinity => (Cause::PodAntiAffinity, "/metadata/labels", "Each possible node runs a pod whose anti-affinity repels this pod.", "Add a node, or change that pod's rule or this pod's labels"),
        Unfit::Spread => (Cause::TopologySpread, "/spec/topologySpreadConstraints", "No node satisfies its spread constraints.", "Add or label nodes, or use ScheduleAnyway"),
        Unfit::SpreadLabel => (Cause::TopologySpread, "/spec/topologySpreadConstraints", "The nodes lack the label in the topologyKey of its spread constraint.", "Label the nodes, or use ScheduleAnyway"),
        Unfit::ClaimInUse | Unfit::ClaimOnOtherNode => (Cause::ClaimInUse, "/spec/volumes", "Another pod uses its claim, whose access mode allows no second user.", "Stop that pod, or use a separate claim"),
        Unfit::VolumeAffinity | Unfit::NoVolume | Unfit::NoCopy | Unfit::NoReplication => (Cause::VolumeElsewhere, "/spec/volumes", "No node that the pod may use can provide its volumes.", "Move the data with `skiff volume move`, or allow the volume's node"),
    }
}

impl Pod<'_> {
    pub(super) fn excluded(&self, unfit: &Unfit, verdicts: &[Verdict]) -> Problem {
        let specific = match unfit {
            Unfit::Insufficient { resource, wanted, .. } => {
                self.preempted().or_else(|| self.too_large(resource, *wanted, verdicts))
            }
            Unfit::Affinity => self.unmatched_selector(),
            Unfit::NoVolume => self.unbindable_claim(),
            Unfit::Unschedulable
            | Unfit::Taint { .. }
            | Unfit::Ports
            | Unfit::TooManyPods
            | Unfit::PodAffinity
            | Unfit::PodAntiAffinity
            | Unfit::OthersAntiAffinity
            | Unfit::Spread
            | Unfit::SpreadLabel
            | Unfit::VolumeAffinity
            | Unfit::ClaimOnOtherNode
            | Unfit::ClaimInUse
            | Unfit::NoCopy
            | Unfit::NoReplication => None,
        };
        let mut problem = specific.unwrap_or_else(|| {
            let (cause, pointer, summary, advice) = wording(unfit);
            let rule =
                Some(self.written(pointer)).filter(|rule| !pointer.is_empty() && !rule.is_null());
            let problem = self.at(cause, pointer, summary).fix(self.advise(advice));
            problem
                .seen_all(rule.map(|rule| format!("It has: {rule}")))
                .or_try(self.relaxed(cause, pointer))
        });
        let holder = verdicts
            .first()
            .filter(|_| *unfit == Unfit::Ports)
            .and_then(|verdict| self.port_holder(&verdict.node));
        let absent = (*unfit == Unfit::PodAffinity).then(|| self.absent_neighbours()).flatten();
        let related = holder.into_iter().chain(absent).chain(self.ties());
        problem.summary.extend(related.map(|line| format!(" {line}")));
        problem
    }

    fn port_holder(&self, node: &str) -> Option<String> {
        let state = self.rules.state;
        let (port, holder) = PortTable::read(state).holder(node, self.object)?;
        let visible = match &holder {
            Holder::Object(key) => self.rules.get(owners::top(state, state.get(key)?).key()),
            Holder::Skiff(_) => None,
        };
        let name = match visible {
            Some(owner) => Reference::from(owner.key()).to_string(),
            None => holder.seen_from(&self.object.key().namespace),
        };
        Some(format!("On {node}, {name} has port {port}."))
    }

    /// A term of the pod affinity that no pod of the namespace matches.
    fn absent_neighbours(&self) -> Option<String> {
        let rules = self.rules;
        let terms = items(&self.value.spec().affinity().pod_affinity()[REQUIRED], "");
        let mut local = terms.iter().filter(|term| {
            let term = PodAffinityTerm::of(term);
            !term.has_namespaces() && !term.has_namespace_selector()
        });
        local.find_map(|term| {
            let selector =
                LabelSelector::from_json(PodAffinityTerm::of(term).label_selector()).ok()?;
            let has_pods = |namespace: &&str| {
                !rules.selected(namespace, &|labels| selector.matches(labels)).is_empty()
            };
            if has_pods(&&*self.object.key().namespace) {
                return None;
            }
            let other = rules.names(Kind::Namespace, "").into_iter().find(has_pods);
            let hint = other
                .map(|name| {
                    format!(" Such pods run in {name}, which the term's namespaces must list.")
                })
                .unwrap_or_default();
            Some(format!("No pod of its own namespace has {selector}.{hint}"))
        })
    }

    /// The fix that turns a required rule into a preferred one.
    fn relaxed(&self, cause: Cause, pointer: &str) -> Option<Repair> {
        if cause == Cause::TopologySpread {
            let fields =
                each(&self.value, pointer).map(|constraint| constraint + "/whenUnsatisfiable");
            let strict =
                fields.into_iter().find(|field| at(&self.value, field) == "DoNotSchedule")?;
            return self.set(&strict, "ScheduleAnyway").testable();
        }
        const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
        let rule = self.written(pointer);
        // Replicas that share a claim must not be put side by side.
        let required = rule[REQUIRED].as_array()?;
        if !self.ties().is_empty() {
            return None;
        }
        let mut terms = items(&rule[PREFERRED], "").to_vec();
        terms.extend(required.iter().map(|term| json!({"weight": 100, "podAffinityTerm": term})));
        let edit =
            self.set(pointer, json!({PREFERRED: terms})).described("make the rule preferred");
        match (cause, self.source.kind()) {
            // The old pods keep their rule until they are replaced.
            (Cause::PodAntiAffinity, Kind::Deployment) => without_surge(edit).testable(),
            _ => edit.testable(),
        }
    }

    /// The claims that tie the pod to a node.
    fn ties(&self) -> Vec<String> {
        let ties = claims_of(self.object).into_iter().filter_map(|key| {
            let volume =
                bound_volume(self.rules.state, &self.rules.get(&key)?.to_value())?.to_value();
            Some(format!(
                "Its claim {} ties it to node {}, which has the data.",
                key.name,
                skiff_api::volume::node(&volume)?
            ))
        });
        ties.collect()
    }

    fn unbindable_claim(&self) -> Option<Problem> {
        claims_of(self.object).iter().find_map(|key| {
            let claim = self.rules.get(key)?;
            let value = Some(claim.parse::<PersistentVolumeClaim>())
                .filter(|value| value.status().phase() != "Bound")?;
            Some(self.rules.unbound(claim, &value).below(key))
        })
    }

    /// A `nodeSelector` that no node satisfies, alone or together with the node affinity.
    pub(in crate::rules) fn unmatched_selector(&self) -> Option<Problem> {
        const SELECTOR: &str = "/spec/nodeSelector";
        let selector = self.value.pointer(SELECTOR).filter(|selector| **selector != json!({}))?;
        let nodes = self.rules.list(Kind::Node, "");
        let labels: BTreeSet<_> = nodes.iter().flat_map(|node| node.meta().labels.iter()).collect();
        let mut wanted = entries(selector, "").map(|(key, value)| (key, text(value, "")));
        let own = |summary: String| {
            self.at(Cause::NoMatchingNode, SELECTOR, summary)
                .fix(self.advise("Label a node, or correct the selector"))
        };
        let Some((key, value)) = wanted.find(|pair| !labels.contains(pair) && !nodes.is_empty())
        else {
            return Some(match self.value.spec().affinity().node_affinity().get(REQUIRED) {
                None => own(format!("No node has all of the labels {selector}.")),
                Some(affinity) => own(format!(
                    "No node satisfies both its nodeSelector {selector} and its node affinity."
                ))
                .seen(format!("The affinity: {affinity}")),
            });
        };
        let near: Vec<_> = labels.iter().filter(|(other, _)| resembles(key, other)).collect();
        let is_meant = |(other, text): &&&(&str, &str)| {
            *text == value || (*other == key && intended(value, [*text]).is_some())
        };
        let meant = near
            .iter()
            .find(is_meant)
            .map(|(key, value)| format!("The label {key}={value} is meant."));
        let known = (!near.is_empty()).then(|| {
            format!(
                "The nodes have: {}.",
                listed(near.iter().map(|(key, value)| format!("{key}={value}")))
            )
        });
        Some(own(format!("No node has the label {key}={value}.")).seen_all(known).perhaps(meant))
    }

    fn too_large(&self, resource: &str, wanted: i64, verdicts: &[Verdict]) -> Option<Problem> {
        let requests = containers(&self.value)
            .map(|container| format!("{container}/resources/requests/{}", escaped(resource)));
        let pointer = requests
            .max_by_key(|request| quantity::billionths(text(&self.value, request)).unwrap_or(0))?;
        let summary = format!(
            "No node that the pod may use has {} of {resource} free.",
            amount(resource, wanted)
        );
        let neighbour =
            verdicts.first().and_then(|verdict| self.largest_neighbour(&verdict.node, resource));
        let problem = self
            .at(Cause::RequestsTooLarge, &pointer, summary)
            .seen_all(self.defaulted(&pointer))
            .seen_all(neighbour);
        Some(problem.fix(self.advise("Add a node, or lower this request or those of other pods")))
    }

    fn largest_neighbour(&self, node: &str, resource: &str) -> Option<String> {
        let request = |pod: &Object| {
            let requests = &pod.pod().filter(|view| !view.phase.is_terminal())?.requests;
            match resource {
                "cpu" => Some(requests.cpu_millicores),
                "memory" => Some(requests.memory_bytes),
                _ => None,
            }
        };
        let pod = self.rules.state.pods_on(node).max_by_key(|pod| request(pod))?;
        let taken = amount(resource, request(pod).filter(|taken| *taken > 0)?);
        let owner = self.rules.get(owners::top(self.rules.state, pod).key())?;
        Some(format!(
            "The largest request on {node} is {taken}, by {}.",
            Reference::from(owner.key())
        ))
    }

    /// Whether this pod replaces one that a pod of higher priority has displaced.
    fn preempted(&self) -> Option<Problem> {
        let owner = &self.object.meta().controller()?.name;
        let events = self.rules.events_near(&self.key_of(Kind::Pod, &format!("{owner}-")));
        let event = events.iter().find(|event| event.reason() == "Preempted")?;
        let summary = "A pod of higher priority has taken its place, and no node has room for the replacement.";
        let problem = self.at(Cause::Preempted, "/spec/priorityClassName", summary);
        Some(
            problem
                .seen(self.rules.preemption(event))
                .fix(self.advise("Add a node, or raise its priority")),
        )
    }
}
