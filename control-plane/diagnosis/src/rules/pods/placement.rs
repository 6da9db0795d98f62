//! Rules about a pod without a node. They blame what excludes the node that comes closest, because changing that is
//! the smallest fix.

use serde_json::json;
use skiff_api::finding::Cause;
use skiff_api::{Kind, Object};
use skiff_engine::object::owners;
use skiff_engine::policy::node_affinity::Affinity;
use skiff_engine::policy::queue;
use skiff_engine::policy::volume::find_node;
use skiff_engine::schedule::{self, Cluster, Unfit, Verdict};
use skiff_engine::{Draft, Fork, Write};
use skiff_objects::{AnyObject as _, Node};

use super::verdicts::{progress, verdict_line};
use super::{PATIENCE, Pod, are_siblings};
use crate::problem::Problem;
use crate::rules::Purpose;
use crate::rules::workloads::blocked_surge;

/// How many nodes' verdicts are shown.
const VERDICTS_MAX: usize = 6;

impl Pod<'_> {
    pub(super) fn unscheduled(&self) -> Vec<Problem> {
        let rules = self.rules;
        if let Some(problem) = self.not_submitted().or_else(|| self.missing_claim()) {
            return vec![problem];
        }
        let claims = self.blocking_claims();
        if !claims.is_empty() {
            return claims;
        }
        let message = self.value.condition("PodScheduled").map_or("", |found| found.message());
        if let Some(problem) = self.queued_gang() {
            return vec![problem.seen(message)];
        }
        let verdicts = self.verdicts();
        let Some(closest) = verdicts.first().and_then(|verdict| verdict.unfit.first()) else {
            if let Some(problem) = self.behind_gang()
                && !message.is_empty()
            {
                return vec![problem.seen(message)];
            }
            let is_early =
                (message.is_empty() || !verdicts.is_empty()) && rules.age(self.object) < PATIENCE;
            let problem = self.at(Cause::Unscheduled, "", "The pod has no node yet.").seen(message);
            return vec![
                problem.info_if(is_early).fix("Provide what the message names, or add a node."),
            ];
        };
        let sees_nodes = rules.viewer.may_list(Kind::Node, "");
        let of_node = || sees_nodes.then(|| self.unavailable_node(&verdicts)).flatten();
        let problem = of_node()
            .or_else(|| self.behind_predecessors(closest))
            .unwrap_or_else(|| self.excluded(closest, &verdicts));
        let shown = if sees_nodes { VERDICTS_MAX } else { 0 };
        let totals = if verdicts.len() > shown { message } else { "" };
        vec![problem.seen_all(verdicts.iter().take(shown).map(verdict_line)).seen(totals)]
    }

    /// A member of a gang that will fit once the running batch pods have ended.
    fn queued_gang(&self) -> Option<Problem> {
        let name = self.value.spec().scheduling_group().pod_group_name();
        let group = self.rules.state.get(&self.key_of(Kind::PodGroup, name))?;
        let place = queue::place(&group.to_value())?;
        let summary = format!(
            "Its gang {name} waits for room on the nodes, at place {place} among the waiting gangs. Freed room is reserved for the first."
        );
        let problem = Problem::new(Cause::JobQueued, self.source.key(), "", summary);
        Some(problem.info().fix("Wait for the running Jobs, or add a node."))
    }

    /// A batch pod that would fit, if no room were reserved for a gang.
    fn behind_gang(&self) -> Option<Problem> {
        let rules = self.rules;
        let spec = self.value.spec();
        if spec.restart_policy() == "Always" || spec.has_scheduling_group() {
            return None;
        }
        let mut groups = rules.state.list(Kind::PodGroup, None);
        let first = groups.find(|group| queue::place(&group.to_value()) == Some(1))?;
        let gang = if rules.viewer.may_get(first.key()) {
            format!("the gang {}/{}", first.key().namespace, first.key().name)
        } else {
            "a gang".to_owned()
        };
        let summary = format!("The free room is reserved for {gang}, which has waited longer.");
        let problem = Problem::new(Cause::JobQueued, self.source.key(), "", summary);
        Some(problem.info().fix("Wait until the gang has run, or add a node."))
    }

    /// The scheduler's verdicts, the closest node first.
    fn verdicts(&self) -> Vec<Verdict> {
        let rules = self.rules;
        if rules.purpose == Purpose::LargeSurvey {
            return Vec::new();
        }
        let cluster = rules.scheduler.get_or_init(|| Cluster::read(rules.state));
        let mut verdicts =
            schedule::explain_in(cluster, rules.state, self.object).unwrap_or_default();
        let affinity = Affinity::read(self.value.spec());
        for verdict in &mut verdicts {
            if find_node(rules.state, &verdict.node)
                .is_some_and(|node| !affinity.admits(&verdict.node, &node.meta().labels))
            {
                verdict.unfit = vec![Unfit::Affinity];
            }
        }
        verdicts.sort_by_key(|verdict| {
            std::cmp::Reverse(verdict.unfit.first().map_or(u8::MAX, progress))
        });
        verdicts
    }

    /// The reasons for which the scheduler does not look at any node.
    fn not_submitted(&self) -> Option<Problem> {
        if let [gate, ..] = self.value.spec().scheduling_gates() {
            let summary = format!("The scheduling gate {} holds the pod back.", gate.name());
            let problem = self.at(Cause::SchedulingGated, "/spec/schedulingGates", summary);
            // Queues hold batch pods for as long as they like.
            let is_batch = self.value.spec().restart_policy() != "Always";
            return Some(
                problem
                    .info_if(is_batch || self.rules.age(self.object) < PATIENCE)
                    .fix("Check the controller that removes the gate."),
            );
        }
        let scheduler = Some(self.value.spec().scheduler_name())
            .filter(|name| !["", "default-scheduler"].contains(name))?;
        let problem = self.at(
            Cause::OtherScheduler,
            "/spec/schedulerName",
            format!("The scheduler {scheduler} has not placed the pod."),
        );
        let problem = problem
            .info_if(self.rules.age(self.object) < PATIENCE)
            .or_try(self.set("/spec/schedulerName", ()).testable());
        Some(problem.fix(self.advise("Start that scheduler, or remove the field")))
    }

    /// A node on which the pod would fit after some writes.
    fn fit_after(&self, writes: Vec<Write>) -> Option<&Object> {
        writes.first()?;
        let mut fork = Fork::new(self.rules.state.clone());
        fork.apply(writes);
        let verdicts = schedule::explain(&fork.state, self.object).ok()?;
        find_node(self.rules.state, &verdicts.iter().find(|verdict| verdict.unfit.is_empty())?.node)
    }

    /// A cordoned or failed node on which the pod would fit otherwise.
    fn unavailable_node(&self, verdicts: &[Verdict]) -> Option<Problem> {
        let excluded = verdicts.iter().filter(|verdict| {
            matches!(verdict.unfit.first(), Some(Unfit::Unschedulable | Unfit::Taint { .. }))
        });
        let repairs = excluded.filter_map(|verdict| {
            let mut node = Draft::of(find_node(self.rules.state, &verdict.node)?);
            let own = node
                .get::<Node>()
                .spec()
                .taints()
                .iter()
                .filter(|taint| !taint.key().starts_with("node.kubernetes.io/"));
            let spec = json!({"taints": own.into_iter().collect::<Vec<_>>()});
            let edited = node.edit::<Node>();
            edited.set_spec(spec);
            edited.status_mut().set_conditions(json!([{"type": "Ready", "status": "True"}]));
            node.write()
        });
        self.rules.follow(self.fit_after(repairs.collect())?).into_iter().next()
    }

    /// A pod that would fit if the pods that it replaces were gone.
    fn behind_predecessors(&self, closest: &Unfit) -> Option<Problem> {
        let placed = owners::pods(self.rules.state, self.source)
            .filter(|pod| pod.pod().is_some_and(|view| view.node.is_some()));
        let (stopping, running): (Vec<&Object>, Vec<&Object>) =
            placed.partition(|pod| pod.meta().deletion.is_some());
        if self.fit_after(stopping.iter().copied().map(Write::remove).collect()).is_some() {
            return self.rules.follow(stopping.first()?).pop();
        }
        let old = running.into_iter().filter(|pod| !are_siblings(pod, self.object));
        let obstacle = self.excluded(closest, &[]);
        let problem = blocked_surge(
            self.source,
            obstacle.cause,
            "no node has a place for it while the old pods run",
        )?;
        self.fit_after(old.map(Write::remove).collect())?;
        Some(problem.seen(obstacle.summary))
    }
}
