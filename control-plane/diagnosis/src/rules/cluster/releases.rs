//! Findings about releases that have neither succeeded nor been taken back, and about services that a release has lost.

use skiff_api::finding::{Cause, Finding, Severity};
use skiff_api::json::annotation;
use skiff_api::{Kind, Millis, Object};
use skiff_engine::State;
use skiff_engine::policy::release::{self, COMPOSE_PROJECT, LABEL, Outcome, Record, STOPPED};

use crate::problem::warning;

const WORKLOADS: [Kind; 3] = [Kind::Deployment, Kind::Pod, Kind::CronJob];

pub(super) fn find(state: &State, now: Millis) -> Vec<Finding> {
    let records = release::records(state, None);
    let idle = records.filter(|(object, _)| !release::is_held(state, object.key(), now));
    idle.filter_map(|(object, record)| {
        missing(state, object, &record).or_else(|| examine(object, record))
    })
    .collect()
}

/// The services of the current release that have no workload, unless the project is down.
fn missing(state: &State, object: &Object, record: &Record) -> Option<Finding> {
    let namespace = &object.key().namespace;
    let project = object.meta().labels.get(LABEL)?;
    let current = record.current();
    let current = current.filter(|release| *release.namespace == **namespace)?;
    let is_own = |object: &&Object| object.meta().labels.get(COMPOSE_PROJECT) == Some(project);
    let own = |kind| state.list(kind, Some(namespace)).filter(is_own);
    let workloads: Vec<_> = WORKLOADS.into_iter().flat_map(own).collect();
    let is_down = workloads.is_empty() && own(Kind::Service).next().is_none();
    if is_down || record.attempts().any(|release| !release.left.is_empty()) {
        return None;
    }
    let mut lost: Vec<_> = current.services.iter().map(String::as_str).collect();
    lost.retain(|name| workloads.iter().all(|workload| *workload.key().name != **name));
    for service in own(Kind::Service).map(Object::to_value) {
        lost.retain(|name| current.stop_mark(name) != annotation(&service, STOPPED));
    }
    let evidence = format!(
        "Release {} of project {project} has the service {}, which no longer exists.",
        current.number,
        Some(lost.join(", ")).filter(|names| !names.is_empty())?
    );
    let remedy = format!("Deploy again: skiff compose up -n {namespace}");
    let cause = Cause::WorkloadMissing;
    Some(warning(cause, object.key().into(), &evidence, remedy))
}

fn examine(object: &Object, mut record: Record) -> Option<Finding> {
    let was_running = record.items.last()?.outcome == Outcome::Running;
    record.interrupt();
    let last = if was_running { record.items.last() } else { None };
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
    Some(Finding { severity, ..warning(cause, object.key().into(), &evidence, remedy) })
}
