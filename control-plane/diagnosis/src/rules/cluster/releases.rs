//! Findings about releases that have neither succeeded nor been taken back.

use skiff_api::finding::{Cause, Finding, Severity};
use skiff_api::{Millis, Object};
use skiff_engine::State;
use skiff_engine::policy::release::{self, LABEL, Outcome, Record};

use crate::problem::warning;

pub(super) fn find(state: &State, now: Millis) -> Vec<Finding> {
    let records = release::records(state, None);
    let idle = records.filter(|(object, _)| !release::is_held(state, object.key(), now));
    idle.filter_map(|(object, record)| examine(object, record))
        .collect()
}

fn examine(object: &Object, mut record: Record) -> Option<Finding> {
    let was_running = record.items.last()?.outcome == Outcome::Running;
    record.interrupt();
    let last = record.items.last().filter(|_| was_running);
    let attempt = record.unfinished().or(last)?;
    let namespace = &object.key().namespace;
    let project = object.meta().labels.get(LABEL)?;
    // The command that failed has said so itself, and the pods' own problems are findings.
    let (severity, what) = match (attempt.outcome, attempt.left.is_empty()) {
        _ if *attempt.namespace != **namespace => return None,
        (Outcome::Interrupted, true) => {
            (Severity::Info, "was interrupted before it changed anything")
        }
        (Outcome::Interrupted, false) => {
            (Severity::Warning, "was interrupted, and may run in part")
        }
        _ => (Severity::Info, "has failed, and runs in part"),
    };
    let evidence = format!("Release {} of project {project} {what}.", attempt.number);
    let remedy = match record.current().filter(|_| !attempt.left.is_empty()) {
        Some(current) => format!(
            "Deploy again, or return to release {0}: skiff rollback {0} -p {project} -n {namespace}",
            current.number
        ),
        None => "Deploy again.".to_owned(),
    };
    let cause = Cause::ReleaseUnfinished;
    Some(Finding {
        severity,
        ..warning(cause, object.key().into(), &evidence, remedy)
    })
}
