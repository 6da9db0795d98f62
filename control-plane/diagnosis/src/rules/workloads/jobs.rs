//! Rules about Jobs and CronJobs.

use skiff_api::finding::{Cause, Finding};
use skiff_api::{Kind, Object, Phase};
use skiff_engine::object::cron::{Schedule, zone};
use skiff_engine::object::owners;
use skiff_engine::policy::queue::{self, Wait};
use skiff_engine::policy::release::COMPOSE_PROJECT;
use skiff_objects::{
    Condition, CronJob, Parse as _, ResourceQuotaStatus, Workload, WorkloadStatus,
};

use crate::problem::{Problem, edit, symptom};
use crate::rules::pods::{PATIENCE, workload_of};
use crate::rules::{Classifier, Purpose, holds, seconds};
use crate::text::{command, human, listed};

impl Classifier<'_> {
    pub(super) fn job(&self, job: &Object, value: &Workload) -> Vec<Problem> {
        if holds(value, "Complete", "True").is_some() {
            self.checked("It has completed.");
            return Vec::new();
        }
        if let Some(problem) = Wait::of(value).and_then(|wait| self.waiting_job(job, value, wait)) {
            let queued = holds(value, "Queued", "True");
            return vec![problem.seen(queued.map_or("", |condition| condition.message()))];
        }
        let failure = holds(value, "Failed", "True");
        // A Job is expected to retry, so its failed pods count only once none is left that works.
        let is_retrying = value.status().ready() > 0;
        let pods = || owners::pods(self.state, job);
        let mut found = self.sample(pods().filter(|pod| {
            pod.pod().is_some_and(|view| !is_retrying || view.phase != Phase::Failed)
        }));
        if let Some(failure) = failure {
            return self.failed_job(job, value, failure, found);
        }
        if found.is_empty() && value.status().active() == 0 {
            found.extend(self.uncreated(job, value));
        }
        if found.is_empty() {
            self.checked(format!(
                "It has {} active pod(s), and none is failing.",
                value.status().active()
            ));
        }
        found
    }

    /// `None` if the Job has pods, which know more.
    fn waiting_job(&self, job: &Object, value: &Workload, wait: Wait) -> Option<Problem> {
        let place = queue::place(value);
        let (cause, summary, advice) = match wait {
            Wait::Nodes if value.status().active() > 0 => return None,
            Wait::Reserved if place.is_some() => return Some(self.queued(job)),
            Wait::Nodes | Wait::Reserved => return Some(self.waiting_for_nodes(job, place)),
            Wait::Quota => return Some(self.queued(job)),
            Wait::GangIncomplete => (
                Cause::Unscheduled,
                "The Job's gang cannot start, because its PodGroup or some of its members are missing, suspended or refused.",
                "Create, resume or correct them, raise the Job's parallelism, or lower the PodGroup's minCount.",
            ),
            Wait::GangExceedsQuota => (
                Cause::QuotaExceeded,
                "The Job's gang exceeds the namespace's quota, even if no other Job runs.",
                "Raise the quota, or lower the PodGroup's minCount or the pods' requests.",
            ),
            Wait::GangExceedsNodes => (
                Cause::Unscheduled,
                "The Job's gang does not fit on the nodes, even if no other Job runs.",
                "Add a node, or lower the PodGroup's minCount or the pods' requests.",
            ),
        };
        let is_early = wait == Wait::GangIncomplete && self.age(job) < PATIENCE;
        let problem = Problem::new(cause, job.key(), "", summary).info_if(is_early);
        Some(problem.fix(advice))
    }

    fn waiting_for_nodes(&self, job: &Object, place: Option<usize>) -> Problem {
        let place = place.map_or_else(String::new, |place| {
            format!(" It is at place {place} among the waiting gangs. Freed room is reserved for the first.")
        });
        let summary = format!(
            "The Job has waited {}, and its gang needs room on the nodes. It has no pods and uses no quota until then.{place}",
            human(self.age(job))
        );
        let problem = Problem::new(Cause::JobQueued, job.key(), "", summary).info();
        problem.fix("Wait for the running Jobs, or add a node.")
    }

    fn queued(&self, job: &Object) -> Problem {
        let namespace = &job.key().namespace;
        let quotas = self.list(Kind::ResourceQuota, namespace);
        let usage = quotas.into_iter().map(|quota| {
            let status = quota.parse_status::<ResourceQuotaStatus>();
            format!(
                "ResourceQuota {} allows {}, and {} is in use.",
                quota.key().name,
                status.hard(),
                status.used()
            )
        });
        let running = (self.purpose == Purpose::Question).then(|| {
            let running = self
                .list(Kind::Job, namespace)
                .into_iter()
                .filter(|job| WorkloadStatus::of(&job.status()).active() > 0);
            format!("The running Jobs: {}.", listed(running.map(|job| &job.key().name)))
        });
        let place = queue::place(&job.to_value()).map_or_else(String::new, |place| {
            format!(" It is at place {place} in its namespace's queue.")
        });
        let summary =
            format!("The Job has waited {} for room in the quota.{place}", human(self.age(job)));
        let problem = Problem::new(Cause::JobQueued, job.key(), "", summary)
            .info()
            .seen_all(usage)
            .seen_all(running);
        problem.fix("Wait for the running Jobs, or raise the quota.")
    }

    fn failed_job(
        &self,
        job: &Object,
        value: &Workload,
        failure: &Condition,
        mut found: Vec<Problem>,
    ) -> Vec<Problem> {
        let key = job.key();
        let verdict =
            format!("Job {} failed: {}: {}.", key.name, failure.reason(), failure.message());
        if failure.reason() == "DeadlineExceeded" {
            let summary = format!(
                "The Job was stopped at its deadline of {}.",
                human(seconds(value.spec().active_deadline_seconds()))
            );
            found = vec![
                Problem::new(Cause::JobFailed, key, "spec.activeDeadlineSeconds", summary)
                    .fix("Raise the deadline, and create the Job again."),
            ];
        } else if found.is_empty() {
            let problem = Problem::new(
                Cause::JobFailed,
                key,
                "",
                "The Job has failed, and its pods are gone.",
            );
            found.push(problem.fix(format!("Read its output: {}", command("logs", key))));
        }
        let dismissal = match owners::parent(self.state, job) {
            Some(schedule) if schedule.meta().labels.get(COMPOSE_PROJECT).is_some() => {
                format!("The last run of {} has failed.", schedule.key().name)
            }
            Some(_) | None => format!("{verdict} Deleting the Job dismisses this finding."),
        };
        let finding = Finding {
            workload: workload_of(self.state, job),
            ..symptom(Cause::JobFailed, key, &dismissal, failure.last_transition_time())
        };
        let failed = found.into_iter().map(|mut problem| {
            if problem.cause == Cause::ContainerFailed {
                problem.cause = Cause::JobFailed;
            }
            problem.seen(&verdict).causing(finding.clone())
        });
        failed.collect()
    }

    /// Examines the newest run, and the newest failed one unless a later run has succeeded.
    pub(super) fn cron_job(&self, object: &Object, value: &CronJob) -> Vec<Problem> {
        let mut jobs: Vec<_> = self
            .state
            .owned_by(&object.meta().uid)
            .filter(|object| object.kind() == Kind::Job)
            .collect();
        jobs.sort_by_key(|job| std::cmp::Reverse(job.meta().created));
        let succeeded = value.status().last_successful_time();
        let failed_at =
            |job: &Object| holds(&job.to_value(), "Failed", "True")?.last_transition_time();
        let newest = jobs.first().filter(|job| failed_at(job).is_none());
        let failed = jobs.iter().find(|job| failed_at(job).is_some_and(|at| Some(at) >= succeeded));
        let mut found: Vec<_> =
            failed.into_iter().chain(newest).flat_map(|job| self.follow(job)).collect();
        found.extend(self.uncreated(object, value));
        if !found.iter().any(Problem::is_alarming) {
            found.extend(self.missed_run(object, value));
        }
        found
    }

    fn missed_run(&self, object: &Object, value: &CronJob) -> Option<Problem> {
        let key = object.key();
        let spec = value.spec();
        let own = |field: &str, summary: String, advice: &str| {
            Some(Problem::new(Cause::ScheduleMissed, key, field, summary).fix(edit(advice, key)))
        };
        let schedule = Schedule::parse(spec.schedule(), zone(spec.time_zone())).ok()?;
        let last = value.status().last_schedule_time().unwrap_or(object.meta().created);
        let Some(next) = schedule.around(last, self.now).1 else {
            return own(
                "spec.schedule",
                format!("The schedule {} names no date that exists.", spec.schedule_json()),
                "Correct it",
            );
        };
        self.checked(format!("Its next run is due at {next}."));
        let missed = schedule.around(last, self.now.before(PATIENCE)).0?;
        if let Some(active) = value.status().active().first()
            && spec.concurrency_policy() == "Forbid"
        {
            let summary = format!(
                "Job {} has been running for {}, and concurrencyPolicy Forbid skips all runs until it ends.",
                active.name(),
                human(self.now.since(last))
            );
            // Skipping one run is what the policy is for.
            let is_first = schedule.around(last, last).1 == Some(missed);
            let (job, namespace) = (active.name(), &key.namespace);
            let advice = format!(
                "If it hangs, run `skiff delete job {job} -n {namespace}`, and give the runs a time limit"
            );
            let field = "spec.jobTemplate.spec.activeDeadlineSeconds";
            return Some(own(field, summary, &advice)?.info_if(is_first));
        }
        self.events(object).first().filter(|event| event.reason() == "MissSchedule")?;
        // A Compose service is meant to skip the runs that it misses, and has no key for the deadline.
        if object.meta().labels.get(COMPOSE_PROJECT).is_some() {
            self.checked(format!("Its run of {missed} was skipped."));
            return None;
        }
        own(
            "spec.startingDeadlineSeconds",
            format!("The run of {missed} could not start within its deadline."),
            "Raise the deadline",
        )
    }
}
