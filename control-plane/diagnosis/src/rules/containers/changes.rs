//! Rules that relate a container to changes: values that it has missed, and a change since which it fails.

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::Cause;
use skiff_api::json::text;
use skiff_api::{Key, Millis};
use skiff_engine::journal::EditView;
use skiff_engine::object::diff::FieldChange;
use skiff_engine::object::references::config_references;

use super::Container;
use crate::edit::{Edit, restart};
use crate::problem::Problem;
use crate::text::{command, listed};

/// A change is blamed for a failure that begins within this time.
const BLAME_WITHIN: Duration = Duration::from_secs(600);

impl Container<'_> {
    /// A running container that holds a value which has changed since it started.
    pub(super) fn stale(&self) -> Option<Problem> {
        let pod = self.pod;
        self.running_since().filter(|_| pod.value.spec().restart_policy() == "Always")?;
        let environment = self.environment();
        if environment.started_with.is_none() {
            pod.rules.docker_unchecked(pod.value.spec().node_name());
        }
        let outdated = environment.outdated();
        let (source, _) = outdated.first()?;
        let entries =
            listed(outdated.iter().filter(|(key, _)| key == source).map(|(_, entry)| entry));
        let what = format!(
            "still has an old value of {entries} from {} {}; variables and subPath mounts change only at a restart",
            source.kind.info().name,
            source.name
        );
        let repair = restart(pod.source, pod.rules.now).and_then(Edit::testable);
        let advice = match repair {
            Some(_) => command("rollout restart", pod.source.key()),
            None => "Create the pod again.".to_owned(),
        };
        let mut problem =
            pod.at(Cause::StaleConfiguration, "", self.sentence(&what)).fix(advice).or_try(repair);
        problem.sources = vec![(*source).clone()];
        Some(
            problem
                .seen(format!("It has run in pod {} since {}.", pod.name(), self.running_since()?))
                .below(source),
        )
    }

    /// The newest change to the container or its configuration from shortly before it began to fail.
    fn suspect_change(&self) -> Option<(Key, EditView, FieldChange)> {
        let pod = self.pod;
        let source = pod.source.key();
        let configs = config_references(&pod.value)
            .into_iter()
            .map(|(kind, at)| pod.key_of(kind, text(&pod.value, &at)));
        let keys: Vec<_> = configs.chain([source.clone()]).collect();
        let created = pod.object.meta().created;
        let failed = pod.object.pod()?.ready_since.unwrap_or(created);
        let own =
            ["env", "args", "command", "image", "volumeMounts", "securityContext", "workingDir"]
                .map(|field| format!("ontainers[{}].{field}", self.name));
        pod.rules.changes(&keys).into_iter().find_map(|change| {
            let key = keys.iter().find(|key| change.object == (*key).into())?;
            let at = Millis::parse(&change.time)?;
            // A pod has the template of its creation, but reads its configuration at each start.
            let precedes = |start: Millis| at <= start && start.since(at) <= BLAME_WITHIN;
            let is_relevant = |path: &str| {
                if key == source {
                    precedes(created)
                        && own.iter().any(|field| path.contains(field))
                        && pod.working_siblings().is_empty()
                } else {
                    (precedes(created) || precedes(failed)) && path.starts_with("data")
                }
            };
            let field = change.fields.iter().find(|change| is_relevant(&change.path))?.clone();
            Some((key.clone(), change, field))
        })
    }

    /// Values that it has missed, or else the guess that a change has broken it.
    pub(super) fn changed(&self) -> Option<Problem> {
        if let Some(problem) = self.stale() {
            return Some(problem);
        }
        let (key, change, field) = self.suspect_change()?;
        let verb = if field.after == Value::Null { "removed" } else { "changed" };
        let summary = self.sentence(&format!(
            "has been failing since {} {verb} {} of {}",
            change.user, field.path, change.object
        ));
        let advice = format!(
            "Correct the value, or take the change back: {}",
            self.pod.rules.way_back(&change)
        );
        let mut problem =
            Problem::new(Cause::BrokenByChange, &key, &field.path, summary).fix(advice);
        problem.last_change = Some(change);
        Some(problem.guessed())
    }
}
