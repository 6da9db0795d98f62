//! Findings about backup schedules and restores. Never quotes a hook's output.

use std::time::Duration;

use skiff_api::finding::{Cause, Finding, Reference};
use skiff_api::{Key, Millis};
use skiff_engine::State;
use skiff_engine::policy::backup::{self, RestoreRecord, Run, Stored};

use super::storage::{LATENESS, describe_last};
use crate::problem::warning;
use crate::text::listed;

/// How long a restore may take from its last copy to the switch.
const SWITCH_MAX: Duration = Duration::from_secs(15);

pub(super) fn find(state: &State, now: Millis) -> Vec<Finding> {
    let schedules = backup::schedules(state);
    let of_schedules = schedules.iter().filter_map(|stored| check(stored, now));
    let of_restores = backup::restores(state, now)
        .filter_map(|(key, record)| interrupted(key, &record.ok()?, now));
    of_schedules.chain(of_restores).collect()
}

/// A restore that has copied data, and may have written the backup's objects, but has not switched the claims.
fn interrupted(key: &Key, record: &RestoreRecord, now: Millis) -> Option<Finding> {
    let updated = Millis::parse(&record.updated)?;
    let evidence = format!(
        "The restore of {} has stopped before it switched the claims, so the backup's code may run on the present data.",
        record.subject
    );
    let remedy = "Run the same `skiff backup restore` again.".to_owned();
    let is_idle = record.copy.is_none() && now.since(updated) > SWITCH_MAX;
    (is_idle && !record.staged.is_empty()).then(|| Finding {
        since: Some(updated.rfc3339()),
        ..warning(Cause::RestoreUnfinished, key.into(), &evidence, remedy)
    })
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
    fn a_restore_that_rests_before_its_switch_is_a_finding() {
        let cases = [
            ("killed", true, None, 20, true),
            ("about to switch", true, None, 5, false),
            ("copying another claim", true, Some("pv"), 20, false),
            ("nothing is copied", false, None, 20, false),
        ];
        for (case, is_staged, copy, seconds, expected) in cases {
            let record = RestoreRecord {
                updated: Millis(0).rfc3339(),
                copy: copy.map(str::to_owned),
                staged: is_staged.then(Default::default).into_iter().collect(),
                ..RestoreRecord::default()
            };
            let found = interrupted(&backup::schedule_key("r"), &record, Millis(seconds * 1000));
            assert_eq!(found.is_some(), expected, "{case}");
        }
    }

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
