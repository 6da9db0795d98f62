//! Decides whether a Job has succeeded or failed, with Kubernetes' reasons and messages. The outcome is first recorded
//! as the `SuccessCriteriaMet` or `FailureTarget` condition. `Complete` or `Failed` follows once the pods have
//! terminated.

use std::time::Duration;

use skiff_api::Object;
use skiff_objects::{Parse as _, SuccessPolicyRule, WorkloadSpec};

use super::tally::{Tally, containers};
use super::{holds, number};
use crate::controllers::workloads::workload::Workload;
use crate::object::condition::{self, Condition};
use crate::object::event::Severity;
use crate::object::indexes::Indexes;

const SUCCESS: &str = "SuccessCriteriaMet";
const FAILURE: &str = "FailureTarget";

/// A condition's reason and message.
type Why = (&'static str, String);

/// Records the Job's outcome if it has just been decided. Returns whether the Job has an outcome.
pub(super) fn record_outcome(
    job: &mut Workload<'_>,
    tally: &Tally<'_>,
    running: &[&Object],
) -> bool {
    if holds(&job.draft.value, SUCCESS).is_some() || holds(&job.draft.value, FAILURE).is_some() {
        return true;
    }
    let failed = failure(job.spec, tally, running).map(|why| (FAILURE, why));
    // Check success before the deadline, so that a finished Job does not fail just because the leader noticed late.
    let verdict = failed.or_else(|| Some((SUCCESS, success(job.spec, tally, running)?)));
    let Some((kind, (reason, message))) = verdict.or_else(|| Some((FAILURE, overdue(job)?))) else {
        return false;
    };
    set_true(job, kind, reason, &message);
    true
}

/// Whether the recorded outcome is a failure.
pub(super) fn has_failed(job: &Workload<'_>) -> bool {
    holds(&job.draft.value, FAILURE).is_some()
}

/// Sets the final `Complete` or `Failed` condition from the recorded outcome.
pub(super) fn conclude(job: &mut Workload<'_>) {
    let value = &job.draft.value;
    let verdict = holds(value, FAILURE).or(holds(value, SUCCESS)).cloned().unwrap_or_default();
    let reason = verdict.reason();
    let message = verdict.message();
    let kind = if verdict.type_() == SUCCESS {
        job.report("completionTime", Some(job.now().rfc3339()));
        job.note(Severity::Normal, "Completed", "Job completed");
        "Complete"
    } else {
        job.note(Severity::Warning, reason, message);
        "Failed"
    };
    set_true(job, kind, reason, message);
}

fn set_true(job: &mut Workload<'_>, kind: &str, reason: &str, message: &str) {
    let condition = Condition { kind, status: "True", reason, message };
    condition::set(job.draft.status_mut(), &condition, job.stamper.at());
}

fn failure(spec: &WorkloadSpec, tally: &Tally<'_>, running: &[&Object]) -> Option<Why> {
    let limit = number(spec, "backoffLimit").unwrap_or(usize::MAX);
    let given_up = tally.failed_indexes.len();
    let (reason, message) = if let Some(why) = &tally.fatal {
        ("PodFailurePolicy", why.as_str())
    } else if tally.failed > limit || restarts(spec, running) >= limit.max(1) {
        ("BackoffLimitExceeded", "Job has reached the specified backoff limit")
    } else if number(spec, "maxFailedIndexes").is_some_and(|most| given_up > most) {
        (
            "MaxFailedIndexesExceeded",
            "Job has exceeded the specified maximal number of failed indexes",
        )
    } else if given_up > 0 && Some(given_up + tally.succeeded) >= number(spec, "completions") {
        ("FailedIndexes", "Job has failed indexes")
    } else {
        return None;
    };
    Some((reason, message.to_owned()))
}

/// The total container restart count of the running pods, if the restart policy is `OnFailure`.
fn restarts(spec: &WorkloadSpec, running: &[&Object]) -> usize {
    let pods = running.iter().filter(|_| spec.template().spec().restart_policy() == "OnFailure");
    let of = |pod: &&Object| {
        containers(&pod.parse()).filter_map(|status| number(status, "restartCount")).sum::<usize>()
    };
    pods.map(of).sum()
}

fn success(spec: &WorkloadSpec, tally: &Tally<'_>, running: &[&Object]) -> Option<Why> {
    let is_met = |rule: &SuccessPolicyRule| {
        let among = rule.succeeded_indexes_opt().and_then(Indexes::parse);
        let has = among.as_ref().map_or(tally.succeeded, |among| among.shared(&tally.completed));
        number(rule, "succeededCount")
            .or(among.map(|among| among.len()))
            .is_some_and(|needed| has >= needed)
    };
    if let Some(rule_index) = spec.success_policy().rules().iter().position(is_met) {
        let message = format!("Matched rules at index {rule_index}");
        return Some(("SuccessPolicy", message));
    }
    let is_done = match number(spec, "completions") {
        Some(completions) => tally.succeeded >= completions,
        None => tally.succeeded > 0 && running.iter().all(|pod| super::is_deleted(pod)),
    };
    let message = "Reached expected number of succeeded pods";
    is_done.then(|| ("CompletionsReached", message.to_owned()))
}

fn overdue(job: &mut Workload<'_>) -> Option<Why> {
    job.spec.get("activeDeadlineSeconds").filter(|_| !job.spec.suspend())?;
    let life = Duration::from_secs(job.spec.active_deadline_seconds().unsigned_abs());
    let begun = job.draft.get::<skiff_objects::Workload>().status().start_time()?;
    let message = "Job was active longer than specified deadline";
    job.is_due(begun.after(life)).then(|| ("DeadlineExceeded", message.to_owned()))
}
