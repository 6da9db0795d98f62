//! Rules about workloads: their pods if those are at fault, and otherwise what keeps pods from being created.

mod autoscalers;
mod jobs;
mod refusals;
mod rollouts;

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::Cause;
use skiff_api::json::at;
use skiff_api::{Kind, Object, Phase};
use skiff_engine::controllers::next_pod;
use skiff_engine::object::owners;
use skiff_engine::object::timestamp::is_recent;
use skiff_objects::{CronJob, Parse as _, Workload};

pub(crate) use self::autoscalers::autoscaler_of;
pub(super) use self::rollouts::{blocked_surge, without_surge};
use super::pods::{Pod, are_siblings};
use super::{Classifier, holds};
use crate::edit::Edit;
use crate::environment::template_of;
use crate::problem::Problem;
use crate::text::command;

/// How long an evicted pod counts against its workload, unless the template has changed since.
const EVICTION_COUNTS_FOR: Duration = Duration::from_secs(120);

/// The wanted, ready and updated pods.
fn counts(kind: Kind, value: &Value) -> [i64; 3] {
    let counts = Workload::of(value).pod_counts(kind);
    [counts.wanted, counts.ready, counts.updated]
}

impl Classifier<'_> {
    pub(super) fn workload(&self, object: &Object) -> Vec<Problem> {
        let key = object.key();
        let value = object.parse::<Workload>();
        if value.spec().suspend() {
            let advice = format!(
                r#"{} --type merge -p '{{"spec":{{"suspend":false}}}}'"#,
                command("patch", key)
            );
            let problem = Problem::new(
                Cause::Suspended,
                key,
                "spec.suspend",
                "It is suspended, and starts no pods.",
            );
            return vec![
                problem
                    .info()
                    .fix(advice)
                    .or_try(Edit::of(object).set("/spec/suspend", false).testable()),
            ];
        }
        let mut found = match key.kind {
            Kind::Job => return self.job(object, &value),
            Kind::CronJob => self.cron_job(object, CronJob::of(&value.0)),
            kind if counts(kind, &value)[0] == 0 => {
                return self.without_replicas(object, &value).into_iter().collect::<Vec<_>>();
            }
            _ => self.replicas(object, &value),
        };
        if found.iter().all(|problem| problem.cause == Cause::StaleConfiguration) {
            found.splice(
                ..0,
                self.next_pod(object, &value).map(|mut problem| {
                    problem.summary += " Its next pod cannot start.";
                    problem
                }),
            );
        }
        found
    }

    /// A workload's template, as a pod.
    fn open_template<'p>(&'p self, object: &'p Object, value: &Value) -> Pod<'p> {
        let template = at(value, template_of(object.kind()));
        let template = skiff_objects::Pod::of(template);
        let metadata = serde_json::json!({"namespace": &*object.key().namespace, "labels": template.metadata().labels()});
        self.open_as(object, serde_json::json!({"metadata": metadata, "spec": template.spec()}))
    }

    /// What would keep the workload's next pod from starting.
    fn next_pod(&self, object: &Object, value: &Workload) -> Option<Problem> {
        let pod = self.open_template(object, value);
        let template = at(value, template_of(object.kind()));
        // A mutating webhook may make the pod acceptable.
        let is_final = self.state.list(Kind::MutatingWebhookConfiguration, None).next().is_none();
        if let Err(refused) =
            next_pod(self.state, &object.key().namespace, skiff_objects::Pod::of(template))
            && (is_final || refusals::is_missing_reference(&refused.code))
        {
            return Some(pod.refused(&refused.code).seen(refused.message));
        }
        // A StatefulSet's claim templates replace the volumes of the same name.
        let has_templates = value.spec().has_volume_claim_templates();
        pod.missing_config()
            .or_else(|| pod.missing_claim().filter(|_| !has_templates))
            .or_else(|| pod.over_quota())
            .or_else(|| pod.lost_nodes())
    }

    fn replicas(&self, object: &Object, value: &Workload) -> Vec<Problem> {
        let [wanted, ready, updated] = counts(object.kind(), value);
        let has_old = object.kind() == Kind::Deployment && value.status().replicas() > updated;
        let is_observed = value.status().observed_generation() >= object.meta().generation;
        let is_complete = ready >= wanted && updated >= wanted && is_observed && !has_old;
        let pods: Vec<_> = owners::pods(self.state, object).collect();
        let is_live = |pod: &Object| {
            pod.meta().deletion.is_none() && pod.pod().is_some_and(|view| !view.phase.is_terminal())
        };
        // Lost and evicted pods are replaced. Only a recent eviction under the current template is likely to repeat.
        let matters = |pod: &&Object| {
            pod.pod().is_some_and(|view| match view.phase {
                Phase::Failed => {
                    let ended = pod.last_exit().unwrap_or(pod.meta().created);
                    is_recent(ended, EVICTION_COUNTS_FOR, self.now)
                        && (!is_complete
                            || pods.iter().any(|other| is_live(other) && are_siblings(other, pod)))
                }
                Phase::Succeeded => false,
                Phase::Pending | Phase::Running | Phase::Unknown => view.ready || !is_complete,
            })
        };
        let mut found = self.sample(pods.iter().copied().filter(matters));
        let counts = format!("{ready} of {wanted} pods are ready, and {updated} are up to date.");
        if is_complete {
            self.checked(counts);
            let autoscaler = autoscaler_of(self.state, object.key())
                .filter(|object| self.viewer.may_get(object.key()));
            found.extend(
                autoscaler
                    .into_iter()
                    .flat_map(|object| self.follow(object))
                    .filter(Problem::is_alarming),
            );
            return found;
        }
        if has_old || updated < ready {
            // The rollout replaces the pods that hold old values.
            found.retain(|problem| problem.cause != Cause::StaleConfiguration);
        }
        if found.is_empty() || holds(value, "ReplicaFailure", "True").is_some() {
            found.splice(..0, self.uncreated(object, value));
        }
        if found.is_empty() {
            found.push(self.unfinished(object, value, &pods).seen(counts));
        }
        self.with_rollout(object, value, &pods, found)
    }

    fn without_replicas(&self, object: &Object, value: &Value) -> Option<Problem> {
        let key = object.key();
        if key.kind == Kind::DaemonSet {
            let pod = self.open_template(object, value);
            let problem = pod.lost_nodes().unwrap_or_else(|| {
                let summary = "The nodes that it selects have taints that it does not tolerate.";
                pod.at(Cause::NoMatchingNode, "/spec/tolerations", summary)
                    .fix(pod.advise("Add a toleration"))
            });
            // It may be meant for nodes that will be added, unless its selector is misspelt.
            let is_intended = problem.guess.is_none();
            return Some(problem.info_if(is_intended));
        }
        let autoscaler = autoscaler_of(self.state, key);
        if owners::parent(self.state, object).is_some()
            || autoscaler
                .is_some_and(|object| object.annotation(skiff_api::usage::ZERO_AFTER).is_some())
        {
            self.checked("Its controller has scaled it to zero.");
            return None;
        }
        let summary = format!("{} {} is scaled to zero.", key.kind.info().name, key.name);
        let problem = Problem::new(Cause::ScaledToZero, key, "spec.replicas", summary).info();
        Some(
            problem
                .fix(format!("{} --replicas 1", command("scale", key)))
                .or_try(Edit::of(object).set("/spec/replicas", 1).testable()),
        )
    }
}
