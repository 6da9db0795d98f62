//! Findings about backup schedules. Never quotes a hook's output.

use skiff_api::Millis;
use skiff_api::finding::{Cause, Finding, Reference};
use skiff_engine::State;
use skiff_engine::policy::backup::{self, Run, Stored};

use super::storage::{LATENESS, describe_last};
use crate::problem::warning;
use crate::text::listed;

pub(super) fn find(state: &State, now: Millis) -> Vec<Finding> {
    let schedules = backup::schedules(state);
    schedules.iter().filter_map(|stored| check(stored, now)).collect()
}

fn check(stored: &Stored, now: Millis) -> Option<Finding> {
    let Stored { name, status, .. } = stored;
    let last = status.last_complete.as_deref().and_then(Millis::parse);
    let age = describe_last(last, now);
    let finding = |cause, detail: &str, remedy| {
        let object = Reference {
            kind: "BackupSchedule".to_owned(),
            namespace: String::new(),
            name: name.clone(),
        };
        warning(cause, object, &format!("{age} {detail}"), remedy)
    };
    if let Some(detail) = status.last_run.as_ref().and_then(failure) {
        return Some(finding(
            Cause::BackupFailed,
            &detail,
            format!("Repair the cause, then: skiff backup now {name}"),
        ));
    }
    let schedule = stored.schedule.as_ref().ok()?;
    let due = last.map_or(Some(stored.object.meta().created), |last| schedule.after(last))?;
    let (allowed, detail, remedy) = if schedule.suspend {
        (
            LATENESS.0,
            "The schedule is suspended.",
            format!("Resume it: skiff backup schedule {name} --resume"),
        )
    } else {
        (
            schedule.after(due)?.since(due).clamp(LATENESS.0, LATENESS.1),
            "The next one has not finished in time.",
            "Check that a backup takes less time than its interval: skiff backup schedule"
                .to_owned(),
        )
    };
    if now.since(due) > allowed {
        return Some(Finding {
            since: Some(due.rfc3339()),
            ..finding(Cause::BackupOverdue, detail, remedy)
        });
    }
    let is_blocked = status.last_run.as_ref()?.append_only && !schedule.retention.keeps_all();
    let detail = "The repository refuses deletions, so retention cannot free any space.";
    let remedy = "Give Skiff keys that may delete, or set the schedule's --keep-* rules to 0.";
    is_blocked.then(|| finding(Cause::RetentionBlocked, detail, remedy.into()))
}

fn failure(run: &Run) -> Option<String> {
    if !run.errors.is_empty() {
        return Some(format!("The latest run failed: {}", run.errors.join("; ")));
    }
    let pods = listed(run.hook_output.keys());
    (!run.hook_output.is_empty())
        .then(|| format!("Claims were saved without the failing hooks of: {pods}."))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::{Object, Revision};

    use super::*;

    #[test]
    fn an_append_only_repository_is_a_finding_if_backups_should_expire() {
        let cases = [
            ("blocked", "7", true, Some(Cause::RetentionBlocked)),
            ("nothing expires", "0", true, None),
            ("deletions work", "7", false, None),
        ];
        for (case, keep, append_only, expected) in cases {
            let now = Millis(1000);
            let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"to": "s3://b", "keep-last": keep},
                "metadata": {"namespace": backup::NAMESPACE, "name": backup::schedule_key("s").name, "uid": "s", "creationTimestamp": now.rfc3339()}});
            let state = State::restore(Revision(1), [Object::from_value(config).unwrap()]);
            let mut stored = Stored::get(&state, "s").unwrap();
            stored.status.last_run = Some(Run { append_only, ..Run::default() });
            assert_eq!(check(&stored, now).map(|finding| finding.cause), expected, "{case}");
        }
    }
}
