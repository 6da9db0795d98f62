//! Counts a Job's succeeded and failed pods, per index and according to its `podFailurePolicy`.

use std::collections::BTreeMap;

use serde_json::json;
use skiff_api::json::{annotation, items, text};
use skiff_api::{Object, Phase};
use skiff_objects::{AnyObject as _, ContainerStatus, Parse as _, Pod, WorkloadSpec};

use super::{INDEX, number, run};
use crate::controllers::workloads::workload::Workload;
use crate::object::indexes::Indexes;

/// The annotation of a Job with `backoffLimitPerIndex`: a JSON map from each unfinished index to its failure count.
const FAILURES: &str = "skiff.io/index-failures";

/// The success and failure counts of a Job.
pub(super) struct Tally<'a> {
    spec: &'a WorkloadSpec,
    pub(super) succeeded: usize,
    pub(super) failed: usize,
    pub(super) completed: Indexes,
    /// The indexes that have failed permanently.
    pub(super) failed_indexes: Indexes,
    pub(super) failures: BTreeMap<usize, usize>,
    /// The message for the first pod that matched a `FailJob` rule.
    pub(super) fatal: Option<String>,
}

impl<'a> Tally<'a> {
    pub(super) fn read(job: &Workload<'a>) -> Self {
        let status = job.draft.get::<skiff_objects::Workload>().status();
        let end = number(job.spec, "completions").unwrap_or(0);
        let indexes = |field| Indexes::parse(text(status, field)).unwrap_or_default().below(end);
        let completed = indexes("/completedIndexes");
        let is_indexed = job.spec.completion_mode() == "Indexed";
        Self {
            spec: job.spec,
            succeeded: if is_indexed {
                completed.len()
            } else {
                number(status, "succeeded").unwrap_or(0)
            },
            failed: number(status, "failed").unwrap_or(0),
            completed,
            failed_indexes: indexes("/failedIndexes"),
            failures: serde_json::from_str(annotation(&job.draft.value, FAILURES))
                .unwrap_or_default(),
            fatal: None,
        }
    }

    pub(super) fn is_indexed(&self) -> bool {
        self.spec.completion_mode() == "Indexed"
    }

    /// A pod's completion index, if that index has neither succeeded nor failed permanently.
    pub(super) fn open_index(&self, pod: &Object) -> Option<usize> {
        let index = pod.meta().labels.get(INDEX)?.parse().ok()?;
        let is_open = !self.completed.contains(index) && !self.failed_indexes.contains(index);
        (self.is_indexed() && is_open && index < number(self.spec, "completions")?).then_some(index)
    }

    /// Counts a pod that has terminated or was deleted.
    pub(super) fn count(&mut self, job: &Workload<'_>, pod: &Object) {
        let index = self.open_index(pod);
        if self.is_indexed() && index.is_none() {
            return;
        }
        if pod.pod().is_some_and(|view| view.phase == Phase::Succeeded) {
            self.succeeded =
                (self.succeeded + 1).min(number(self.spec, "completions").unwrap_or(usize::MAX));
            if let Some(index) = index {
                self.completed.insert(index);
                self.failures.remove(&index);
            }
        } else if !run::is_replaced(job, pod) {
            self.fail(pod, index);
        }
    }

    fn fail(&mut self, pod: &Object, index: Option<usize>) {
        let (action, why) = rule(self.spec, pod).unwrap_or_default();
        match action {
            "Ignore" => return,
            "FailJob" => drop(self.fatal.get_or_insert(why)),
            _ => {}
        }
        self.failed += 1;
        if let Some((index, limit)) = index.zip(number(self.spec, "backoffLimitPerIndex")) {
            let failures = self.failures.remove(&index).unwrap_or(0);
            if action == "FailIndex" || failures >= limit {
                self.failed_indexes.insert(index);
            } else {
                self.failures.insert(index, failures + 1);
            }
        }
    }

    pub(super) fn write(&self, job: &mut Workload<'_>) {
        job.count("succeeded", self.succeeded);
        job.count("failed", self.failed);
        job.report(
            "completedIndexes",
            Some(self.completed.to_string()).filter(|text| !text.is_empty()),
        );
        if self.spec.has_backoff_limit_per_index() {
            job.report("failedIndexes", Some(self.failed_indexes.to_string()));
            job.draft.annotate(FAILURES, Some(&json!(self.failures).to_string()));
        }
    }
}

/// The statuses of a pod's containers, including init containers.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status().container_statuses().iter().chain(pod.status().init_container_statuses())
}

/// The action of the first `podFailurePolicy` rule that a failed pod matches, with Kubernetes' message for the match.
fn rule<'a>(spec: &'a WorkloadSpec, pod: &Object) -> Option<(&'a str, String)> {
    let name = format!("{}/{}", pod.key().namespace, pod.key().name);
    let pod = pod.parse::<Pod>();
    spec.pod_failure_policy().rules().iter().enumerate().find_map(|(rule_index, rule)| {
        let by_code = containers(&pod).find_map(|container| {
            let wanted = Some(rule.on_exit_codes()).filter(|codes| codes.exists())?;
            let code = container.state().terminated().exit_code();
            let is_meant = wanted.container_name_opt().is_none_or(|name| name == container.name());
            let matches =
                items(wanted.values(), "").contains(&code.into()) == (wanted.operator() == "In");
            let container = container.name();
            (code != 0 && is_meant && matches).then(|| {
                format!("Container {container} for pod {name} failed with exit code {code}")
            })
        });
        let by_condition = rule.on_pod_conditions().iter().find_map(|wanted| {
            let kind = wanted.type_();
            let found = pod.condition(kind)?;
            (found.status_opt() == wanted.status_opt())
                .then(|| format!("Pod {name} has condition {kind}"))
        });
        let action = rule.action();
        let why = by_code.or(by_condition)?;
        let message = format!("{why} matching {action} rule at index {rule_index}");
        Some((action, message))
    })
}
