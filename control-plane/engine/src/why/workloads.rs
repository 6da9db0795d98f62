//! Explains workloads: by their pods if those are at fault, and otherwise by what keeps pods from being created.

use std::cmp::Reverse;

use serde_json::Value;
use skiff_api::json::{self, flag, int, text};
use skiff_api::{Key, Kind, Object, Phase};

use super::problem::{Problem, field_of};
use super::{Why, autoscaler_of};
use crate::findings::command;
use crate::object::owners;
use crate::object::references::{mentions, missing_config};

/// How many pods of a workload or a Service are examined.
const SAMPLE_MAX: usize = 4;
/// How long an evicted pod counts against its workload.
const EVICTION_COUNTS_FOR: std::time::Duration = std::time::Duration::from_secs(120);

/// The text between two marks; up to its end if the second is missing.
pub(super) fn between<'a>(text: &'a str, start: &str, end: &[char]) -> Option<&'a str> {
    text.split_once(start)?.1.split(end).next()
}

pub(super) fn holds<'a>(object: &'a Value, condition: &str, status: &str) -> Option<&'a Value> {
    json::condition(object, condition).filter(|one| one["status"] == status)
}

/// The field of an object that has its pods' spec.
pub(super) const fn pod_spec_field(kind: Kind) -> &'static str {
    match kind {
        Kind::Pod => "spec",
        Kind::CronJob => "spec.jobTemplate.spec.template.spec",
        _ => "spec.template.spec",
    }
}

impl Why<'_> {
    /// Follows the pods that are most likely to be at fault.
    pub(super) fn sample<'p>(&self, pods: impl Iterator<Item = &'p Object>) -> Vec<Problem> {
        let mut pods = Vec::from_iter(pods.filter(|pod| {
            pod.meta()
                .deletion
                .is_none_or(|deletion| deletion.due < self.now)
        }));
        pods.sort_by_key(|pod| {
            (
                pod.pod().map(|view| (view.ready, view.phase.is_terminal())),
                Reverse((pod.last_exit(), pod.meta().created)),
            )
        });
        pods.into_iter()
            .take(SAMPLE_MAX)
            .flat_map(|pod| self.follow(pod))
            .collect()
    }

    pub(super) fn workload(&self, object: &Object) -> Vec<Problem> {
        let (key, value) = (object.key(), object.to_value());
        if flag(&value, "/spec/suspend") {
            let fix = format!(
                r#"{} --type merge -p '{{"spec":{{"suspend":false}}}}'"#,
                command("patch", key)
            );
            return vec![
                Problem::new(
                    "Suspended",
                    key,
                    "spec.suspend",
                    "It is suspended, and starts no pods.",
                )
                .fix(fix),
            ];
        }
        let mut found = match key.kind {
            Kind::CronJob => {
                let jobs = self
                    .state
                    .owned_by(&object.meta().uid)
                    .filter(|one| one.kind() == Kind::Job);
                let newest = jobs.max_by_key(|job| job.meta().created);
                self.uncreated(object, &value)
                    .into_iter()
                    .chain(newest.into_iter().flat_map(|job| self.follow(job)))
                    .collect()
            }
            Kind::Job => return self.job(object, &value),
            _ => self.replicas(object, &value),
        };
        if found.is_empty() {
            found.extend(self.next_pod(key, &value));
        }
        found
    }

    /// Missing configuration that would keep the workload's next pod from starting.
    fn next_pod(&self, key: &Key, value: &Value) -> Option<Problem> {
        let prefix = pod_spec_field(key.kind);
        let spec = json::at(value, &format!("/{}", prefix.replace('.', "/")));
        let pod = serde_json::json!({"metadata": {"namespace": &*key.namespace}, "spec": spec});
        let missing = missing_config(self.state, &pod)
            .into_iter()
            .find(|one| self.viewer.may_get(&one.object))?;
        let what = if missing.key.is_some() {
            "Key"
        } else {
            missing.object.kind.info().name
        };
        let field = field_of(&missing.pointer).replacen("spec", prefix, 1);
        let problem = Problem::new(&format!("{what}Missing"), key, &field, missing.to_string());
        Some(
            problem
                .seen("Its next pod cannot start.")
                .involving(&missing.object)
                .fix("Create what is missing, or correct the reference."),
        )
    }

    fn job(&self, job: &Object, value: &Value) -> Vec<Problem> {
        if holds(value, "Complete", "True").is_some() {
            self.checked("It has completed.".into());
            return Vec::new();
        }
        let is_retrying = int(value, "/status/ready") > 0;
        let mut found = self.sample(owners::pods(self.state, job).filter(|pod| {
            pod.pod().is_some_and(|view| {
                view.phase != Phase::Succeeded && !(is_retrying && view.phase == Phase::Failed)
            })
        }));
        let Some(failed) = holds(value, "Failed", "True") else {
            return if found.is_empty() && int(value, "/status/active") == 0 {
                self.uncreated(job, value)
            } else {
                found
            };
        };
        let verdict = format!(
            "The Job has failed: {}: {}",
            text(failed, "/reason"),
            text(failed, "/message")
        );
        if failed["reason"] == "DeadlineExceeded" {
            return vec![
                Problem::new(
                    "JobFailed",
                    job.key(),
                    "spec.activeDeadlineSeconds",
                    verdict,
                )
                .fix("Raise the deadline, and create the Job again."),
            ];
        }
        if found.is_empty() {
            return vec![
                Problem::new("JobFailed", job.key(), "", verdict)
                    .fix(format!("Read its output: {}", command("logs", job.key()))),
            ];
        }
        for problem in &mut found {
            problem.evidence.push(verdict.clone());
            if problem.cause == "ContainerFailed" {
                problem.cause = "JobFailed".into();
            }
        }
        found
    }

    fn replicas(&self, object: &Object, value: &Value) -> Vec<Problem> {
        let key = object.key();
        let [wanted, ready, updated] = Self::counts(key, value);
        let autoscaler =
            autoscaler_of(self.state, key).filter(|one| self.viewer.may_get(one.key()));
        if wanted == 0 {
            return self
                .without_replicas(object, autoscaler)
                .into_iter()
                .collect();
        }
        let has_old = key.kind == Kind::Deployment && int(value, "/status/replicas") > updated;
        let is_observed = int(value, "/status/observedGeneration") >= object.meta().generation;
        let is_complete = ready >= wanted && updated >= wanted && is_observed && !has_old;
        // Lost and evicted pods are replaced. Only a recent eviction is likely to repeat.
        let matters = |pod: &&Object| {
            pod.pod().is_some_and(|view| match view.phase {
                Phase::Failed => pod
                    .last_exit()
                    .is_some_and(|at| self.now.since(at) < EVICTION_COUNTS_FOR),
                Phase::Succeeded => false,
                Phase::Pending | Phase::Running | Phase::Unknown => view.ready || !is_complete,
            })
        };
        let mut found = self.sample(owners::pods(self.state, object).filter(matters));
        if !is_complete && (found.is_empty() || holds(value, "ReplicaFailure", "True").is_some()) {
            found.extend(self.uncreated(object, value));
        }
        let counts = format!("{ready} of {wanted} pods are ready, and {updated} are up to date.");
        if found.is_empty() && !is_complete {
            found.push(unfinished(key, value).seen(counts));
        } else if is_complete {
            self.checked(counts);
        }
        found.extend(
            autoscaler
                .into_iter()
                .filter(|_| is_complete)
                .flat_map(|one| self.follow(one)),
        );
        found
    }

    fn counts(key: &Key, value: &Value) -> [i64; 3] {
        let [wanted, ready, updated] = match key.kind {
            Kind::DaemonSet => [
                "/status/desiredNumberScheduled",
                "/status/numberReady",
                "/status/updatedNumberScheduled",
            ],
            Kind::Deployment | Kind::StatefulSet => [
                "/spec/replicas",
                "/status/readyReplicas",
                "/status/updatedReplicas",
            ],
            _ => [
                "/spec/replicas",
                "/status/readyReplicas",
                "/status/replicas",
            ],
        }
        .map(|field| int(value, field));
        [wanted, ready, updated]
    }

    fn without_replicas(&self, object: &Object, autoscaler: Option<&Object>) -> Option<Problem> {
        let key = object.key();
        if key.kind == Kind::DaemonSet {
            let problem = Problem::new(
                "NoMatchingNode",
                key,
                "spec.template.spec.nodeSelector",
                "No node matches its selector, affinity and tolerations.",
            );
            return Some(problem.fix("Correct the selector, or label a node."));
        }
        if owners::parent(self.state, object).is_some()
            || autoscaler.is_some_and(|one| mentions(one, skiff_api::usage::ZERO_AFTER))
        {
            self.checked("Its controller has scaled it to zero.".into());
            return None;
        }
        let summary = format!("{} {} is scaled to zero.", key.kind.info().name, key.name);
        Some(
            Problem::new("ScaledToZero", key, "spec.replicas", summary)
                .fix(format!("{} --replicas 1", command("scale", key))),
        )
    }

    /// Why admission refuses a workload's pods.
    fn uncreated(&self, object: &Object, value: &Value) -> Vec<Problem> {
        let (key, events) = (object.key(), self.events_near(object.key()));
        let family = Vec::from_iter(
            self.state
                .owned_by(&object.meta().uid)
                .chain([object])
                .map(|one| one.meta().uid.as_str()),
        );
        let is_create = |event: &&Value| {
            text(event, "/reason").ends_with("Create")
                && family.contains(&text(event, "/involvedObject/uid"))
        };
        let event = events
            .iter()
            .find(is_create)
            .filter(|event| event["reason"] == "FailedCreate");
        let Some(message) = holds(value, "ReplicaFailure", "True")
            .or(event)
            .map(|one| text(one, "/message"))
        else {
            return Vec::new();
        };
        let hook = between(message, "failed calling webhook \"", &['"']);
        if let Some(found) = hook
            .map(|name| self.webhook_named(name))
            .filter(|found| !found.is_empty())
        {
            return found.into_iter().map(|one| one.seen(message)).collect();
        }
        vec![Self::refusal(key, message)]
    }

    fn refusal(key: &Key, message: &str) -> Problem {
        let own = |cause, field: &str, fix: &str| {
            Problem::new(
                cause,
                key,
                &format!("{}{field}", pod_spec_field(key.kind)),
                "Its pods cannot be created.",
            )
            .fix(fix)
        };
        let problem = if let Some(name) = between(message, "exceeded quota: ", &[',']) {
            let quota = Key::new(Kind::ResourceQuota, &key.namespace, name);
            let field = format!(
                "spec.hard.{}",
                between(message, "limited: ", &['=']).unwrap_or_default()
            );
            let problem = Problem::new(
                "QuotaExceeded",
                &quota,
                &field,
                format!("ResourceQuota {name} has no room for more pods."),
            );
            problem.involving(key).fix(format!(
                "Request less, or raise the quota: {}",
                command("edit", &quota)
            ))
        } else if message.contains("failed quota: ") {
            own(
                "QuotaExceeded",
                ".containers[0].resources",
                "Set the requests and limits that the quota requires.",
            )
        } else if message.contains("failed calling webhook") {
            own(
                "WebhookUnavailable",
                "",
                "Ask an administrator to repair the webhook.",
            )
        } else {
            let fields = [
                ("serviceaccount", ".serviceAccountName"),
                ("priorityclass", ".priorityClassName"),
                ("runtimeclass", ".runtimeClassName"),
                ("podsecurity", ".securityContext"),
            ];
            let field = fields
                .iter()
                .find(|(word, _)| message.to_lowercase().contains(word));
            own(
                "PodsRefused",
                field.map_or("", |(_, field)| field),
                "Change the template as the message asks, or create what it refers to.",
            )
        };
        problem.seen(message)
    }
}

/// Why a rollout without failing pods is not finished.
fn unfinished(key: &Key, value: &Value) -> Problem {
    let held = |field| Problem::new("RolloutPaused", key, field, "The rollout is paused.");
    if flag(value, "/spec/paused") {
        held("spec.paused").fix(command("rollout resume", key))
    } else if int(value, "/spec/updateStrategy/rollingUpdate/partition") > 0 {
        held("spec.updateStrategy.rollingUpdate.partition").fix("Set the partition to 0.")
    } else if text(value, "/spec/updateStrategy/type") == "OnDelete" {
        held("spec.updateStrategy.type").fix("Delete the old pods, or use RollingUpdate.")
    } else {
        Problem::new(
            "RolloutInProgress",
            key,
            "",
            "Pods are still being replaced or started.",
        )
        .fix(format!("Wait for it: {}", command("rollout status", key)))
    }
}
