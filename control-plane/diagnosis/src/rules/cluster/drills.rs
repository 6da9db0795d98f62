//! Findings about scheduled restore drills. Never quotes a check or its output.

use skiff_api::Millis;
use skiff_api::finding::{Cause, Finding, Reference};
use skiff_engine::State;
use skiff_engine::policy::backup::Damaged;
use skiff_engine::policy::backup::drill::{self, Drill};

use super::storage::LATENESS;
use crate::problem::warning;
use crate::text::human;

pub(super) fn find(state: &State, now: Millis) -> impl Iterator<Item = Finding> {
    drill::all(state).filter_map(move |(namespace, drill)| check(namespace, drill, now))
}

fn check(namespace: &str, drill: Result<Drill, Damaged>, now: Millis) -> Option<Finding> {
    let object = Reference {
        kind: "RestoreDrill".to_owned(),
        namespace: String::new(),
        name: namespace.to_owned(),
    };
    let command = format!("skiff backup drill {namespace}");
    let Ok(drill) = drill else {
        let remedy = format!("Remove it, and schedule it again: {command} --remove");
        return Some(warning(Cause::DrillFailed, object, "Its settings are damaged.", remedy));
    };
    let remedy = format!("Run it now, and see its output: {command}");
    if let Some(result) = &drill.result
        && let Some(failure) = &result.failure
    {
        let of = result.backup.as_ref().map(|id| format!(" of backup {id}"));
        let evidence = format!("The latest drill{} failed: {failure}.", of.unwrap_or_default());
        return Some(warning(Cause::DrillFailed, object, &evidence, remedy));
    }
    let due = drill.due(now);
    let delay = now.since(due);
    let evidence = format!("A drill was due {} ago, and has not finished.", human(delay));
    (delay > drill.every().clamp(LATENESS.0, LATENESS.1)).then(|| Finding {
        since: Some(due.rfc3339()),
        ..warning(Cause::DrillOverdue, object, &evidence, remedy)
    })
}

#[cfg(test)]
mod tests {
    use super::drill::{DrillFailure, Outcome, Settings};
    use super::*;

    #[test]
    fn failed_and_late_drills_are_findings() {
        let daily = |failure| {
            Ok(Drill {
                settings: Settings { every_seconds: 86_400, ..Settings::default() },
                result: Some(Outcome {
                    ended: Millis(0).rfc3339(),
                    backup: None,
                    failure,
                    untested: Vec::new(),
                }),
            })
        };
        let cases = [
            ("running", daily(None), 29, None),
            ("late", daily(None), 31, Some(Cause::DrillOverdue)),
            ("failed", daily(Some(DrillFailure::NotReady)), 1, Some(Cause::DrillFailed)),
            ("damaged", Err(Damaged), 1, Some(Cause::DrillFailed)),
        ];
        for (name, drill, hours, expected) in cases {
            let found = check("shop", drill, Millis(hours * 3_600_000));
            assert_eq!(found.map(|finding| finding.cause), expected, "{name}");
        }
    }
}
