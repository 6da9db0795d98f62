//! The CronJob controller: starts Jobs on schedule and deletes old ones. If several runs were missed, only the latest
//! is started. The Job and `status.lastScheduleTime` are written atomically, so no run starts twice
//! unless the clock is set back.

#[cfg(test)]
mod tests;

use serde_json::{Value, json};
use skiff_api::json::annotation;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{CronJob, CronJobStatus, Parse as _, Workload};

use super::job;
use super::workload::is_deleted;
use crate::admit::Propagation;
use crate::admit::deletion::{self, DeletionMode};
use crate::controllers::{Controller, Reconciliation, all, controllers_of, dependents};
use crate::kinds::cron_job::RESCHEDULED;
use crate::object::cron::{Schedule, zone};
use crate::object::event::{self, Note, Severity};
use crate::object::timestamp::is_future;
use crate::state::accepts_new_objects;
use crate::{Draft, Stamper, State, Write, kinds};

/// The Job annotation that holds its scheduled time.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

pub(crate) const CONTROLLER: Controller = Controller {
    name: "cron_job",
    wakes: |_, change| match change.key().kind {
        Kind::CronJob => vec![change.key().clone()],
        Kind::Job => controllers_of(change, Kind::CronJob).collect(),
        _ => Vec::new(),
    },
    resync: |state| all(state, Kind::CronJob),
    reconcile,
};

/// The working state of one pass over a CronJob.
struct CronJobPass<'a> {
    state: &'a State,
    owner: &'a Object,
    draft: Draft,
    stamper: &'a mut Stamper,
    result: Reconciliation,
}

fn reconcile(state: &State, key: &Key, stamper: &mut Stamper) -> Reconciliation {
    let Some(owner) = state
        .get(key)
        .filter(|owner| !is_deleted(owner) && accepts_new_objects(state, &key.namespace))
    else {
        return Reconciliation::default();
    };
    let mut pass = CronJobPass {
        state,
        owner,
        draft: Draft::of(owner),
        stamper,
        result: Reconciliation::default(),
    };
    let active = pass.review();
    let started = pass.due().map(|at| pass.start(at, &active)).unwrap_or_default();
    let CronJobPass { draft, mut result, .. } = pass;
    result.writes.extend(draft.write().into_iter().chain(started).reduce(Write::and));
    result.requeue_if_written(stamper.at());
    result
}

impl<'a> CronJobPass<'a> {
    /// Updates the status from the Jobs, and deletes Jobs beyond the history limits. Returns the unfinished scheduled
    /// Jobs.
    fn review(&mut self) -> Vec<&'a Object> {
        let mut jobs: Vec<&Object> = dependents(self.state, self.owner, Kind::Job).collect();
        self.record_ends(&jobs);
        // Times in the future come from a clock that has been corrected since, so they sort first.
        let now = self.stamper.at();
        let order = |at: Millis| (!is_future(at, now), at);
        jobs.sort_by_key(|job| order(job.meta().created));
        let spec = self.draft.get::<CronJob>().spec();
        let mut successes = spec.successful_jobs_history_limit_opt().unwrap_or(i64::MAX);
        let mut failures = spec.failed_jobs_history_limit_opt().unwrap_or(i64::MAX);
        let mut active = Vec::new();
        for job in jobs.into_iter().rev() {
            let value = job.parse::<Workload>();
            let Some(end) = job::end(&value) else {
                // A manually started Job does not count as active, so `concurrencyPolicy` ignores it.
                active.extend(Some(job).filter(|_| !annotation(&value, SCHEDULED).is_empty()));
                continue;
            };
            let done = value.status().completion_time();
            if let Some(done) = done
                .filter(|done| Some(order(*done)) > self.status().last_successful_time().map(order))
            {
                self.draft.edit::<CronJob>().status_mut().set_last_successful_time(done);
            }
            let left = if end.type_() == "Complete" { &mut successes } else { &mut failures };
            *left -= 1;
            if *left < 0 {
                let write = self.delete(job);
                self.result.writes.extend(write);
            }
        }
        self.set_active(&active);
        active
    }

    fn set_active(&mut self, active: &[&Object]) {
        let status = self.draft.edit::<CronJob>().status_mut();
        status.set_active(active.iter().map(|job| reference(job)).collect::<Vec<_>>());
        if active.is_empty() {
            status.remove_active();
        }
    }

    /// Records an Event for each Job in `status.active` that has ended or is gone.
    fn record_ends(&mut self, jobs: &[&Object]) {
        let now = self.stamper.at();
        let cron_job = self.owner.parse::<CronJob>();
        for listed in cron_job.status().active() {
            let name = listed.name();
            let Some(job) = jobs.iter().find(|job| job.meta().uid.as_str() == listed.uid()) else {
                let message = format!("Active job went missing: {name}");
                self.record_once(now, Severity::Normal, "MissingJob", &message);
                continue;
            };
            if let Some(end) = job::end(&job.to_value()) {
                let message = format!("Saw completed job: {name}, condition: {}", end.type_());
                self.record_once(now, Severity::Normal, "SawCompletedJob", &message);
            }
        }
    }

    /// The scheduled time of the run that should start now, if any.
    fn due(&mut self) -> Option<Millis> {
        let spec = Some(self.draft.get::<CronJob>().spec()).filter(|spec| !spec.suspend())?;
        let schedule = Schedule::parse(spec.schedule(), zone(spec.time_zone())).ok()?;
        let deadline = spec.starting_deadline_seconds_json().as_u64();
        let since = self.scheduled_since();
        let (last, next) = schedule.around(since, self.stamper.at());
        self.result.requeue_at = next;
        let at = last?;
        let late = self.stamper.at().since(at).as_secs();
        if deadline.is_some_and(|deadline| late > deadline) {
            let message = format!("Missed scheduled time to start a job: {}", at.rfc3339());
            self.record_once(at, Severity::Warning, "MissSchedule", &message);
            return None;
        }
        Some(at)
    }

    /// The time after which runs are due. If that is in the future, the schedule restarts now. `lastScheduleTime` stays,
    /// so that it counts again if the current clock turns out to be the wrong one.
    fn scheduled_since(&mut self) -> Millis {
        let now = self.stamper.at();
        let last = self.status().last_schedule_time().unwrap_or(self.owner.meta().created);
        let last = Some(last).filter(|last| !is_future(*last, now));
        let rescheduled = Millis::parse(annotation(&self.draft.value, RESCHEDULED));
        let since = last.max(rescheduled).filter(|since| !is_future(*since, now));
        since.unwrap_or_else(|| {
            self.draft.annotate(RESCHEDULED, Some(&now.rfc3339()));
            now
        })
    }

    /// The writes that start the Job scheduled for `at`, subject to `concurrencyPolicy`.
    fn start(&mut self, at: Millis, active: &[&Object]) -> Vec<Write> {
        let namespace = &self.owner.key().namespace;
        let name = format!("{}-{}", self.owner.key().name, at.0 / 60_000);
        let spec = self.draft.get::<CronJob>().spec().clone();
        if spec.concurrency_policy() == "Forbid" && !active.is_empty() {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            self.record_once(at, Severity::Normal, "JobAlreadyActive", message);
            return Vec::new();
        }
        self.draft.edit::<CronJob>().status_mut().set_last_schedule_time(at);
        if !annotation(&self.draft.value, RESCHEDULED).is_empty() {
            self.draft.annotate(RESCHEDULED, None);
        }
        let key = Key::new(Kind::Job, namespace, &name);
        if self.state.get(&key).is_some() {
            let message = format!("Job {name} already exists");
            self.record_once(at, Severity::Warning, "FailedCreate", &message);
            return Vec::new();
        }
        let mut job = Draft::new(Kind::Job, namespace, &name, self.stamper)
            .owned_by(self.owner)
            .with_template(spec.job_template())
            .with_meta("generation", 1.into())
            .with("status", json!({}));
        job.annotate(SCHEDULED, Some(&at.rfc3339()));
        (kinds::rules(Kind::Job).default)(&mut job.value);
        let message = format!("Created job {name}");
        self.record_once(at, Severity::Normal, "SuccessfulCreate", &message);
        if spec.concurrency_policy() != "Replace" {
            return vec![job.create()];
        }
        self.set_active(&[]);
        active.iter().filter_map(|job| self.delete(job)).chain([job.create()]).collect()
    }

    fn delete(&mut self, job: &Object) -> Option<Write> {
        let with_pods = Some(Propagation::Background);
        let write =
            deletion::delete(self.state, job, DeletionMode::Graceful, with_pods, self.stamper)?;
        let message = format!("Deleted job {}", job.key().name);
        self.record_once(job.meta().created, Severity::Normal, "SuccessfulDelete", &message);
        Some(write)
    }

    fn status(&self) -> &CronJobStatus {
        self.draft.get::<CronJob>().status()
    }

    /// Records an Event, unless an identical one was recorded at or after `since`.
    fn record_once(&mut self, since: Millis, severity: Severity, reason: &str, message: &str) {
        let note =
            Note { about: self.owner, severity, reason, message, source: "cronjob-controller" };
        if event::last_recorded(self.state, &note) < Some(since) {
            self.result.note(self.state, &note, self.stamper);
        }
    }
}

fn reference(job: &Object) -> Value {
    let (namespace, name) = (&job.key().namespace, &job.key().name);
    json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": &**namespace, "name": &**name, "uid": job.meta().uid.as_str()})
}
