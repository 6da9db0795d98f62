//! Checks that a CronJob creates at most one Job per scheduled time, unless the clock is set back in between.

use std::collections::BTreeSet;

use skiff_api::{Kind, Millis, json};
use skiff_engine::Change;

use super::CheckResult;

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a CronJob creates at most one Job per scheduled time";

/// The scheduled times that already have a Job. The workload has only one CronJob.
#[derive(Debug, Default)]
pub(super) struct Schedule(BTreeSet<String>);

impl Schedule {
    pub(super) fn changed(&mut self, change: &Change) -> CheckResult {
        if change.key().kind == Kind::CronJob {
            let cron_job = change.object().to_value();
            let restarted = Millis::parse(json::annotation(&cron_job, "skiff.io/rescheduled-at"));
            // The times after the restart of the schedule come again.
            self.0.retain(|time| restarted.is_none() || Millis::parse(time) <= restarted);
        }
        if change.was.is_some() || change.key().kind != Kind::Job {
            return Ok(());
        }
        let job = change.object().to_value();
        let time = json::annotation(&job, "batch.kubernetes.io/cronjob-scheduled-timestamp");
        if time.is_empty() || self.0.insert(time.to_owned()) {
            return Ok(());
        }
        Err(format!("{} is the second Job for {time}", change.key()))
    }
}
