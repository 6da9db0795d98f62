//! Advice for objects that Helm manages. A change that bypasses Helm makes its next upgrade fail with a conflict.

use skiff_api::Object;
use skiff_api::json::annotation;
use skiff_engine::journal::{EditView, Verb};
use skiff_engine::object::references::mentions;

use super::Classifier;
use crate::observe::{Answer, Inquiry};
use crate::output::is_host_character;
use crate::problem::Problem;
use crate::text::command;

/// The annotation of a Helm release's objects, with its name.
pub(crate) const RELEASE: &str = "meta.helm.sh/release-name";
const NAMESPACE: &str = "meta.helm.sh/release-namespace";

/// The arguments by which Helm's commands name an object's release.
fn release_of(object: &Object) -> Option<String> {
    let value = mentions(object, RELEASE).then(|| object.to_value())?;
    let words = [RELEASE, NAMESPACE].map(|name| annotation(&value, name));
    let is_plain = |word: &&str| !word.is_empty() && word.chars().all(is_host_character);
    words.iter().all(is_plain).then(|| words.join(" -n "))
}

impl Classifier<'_> {
    fn rollback(&self, change: &EditView) -> Option<String> {
        let is_upgrade =
            change.action != Verb::Create && change.program.eq_ignore_ascii_case("helm");
        let Answer::Rollback(line) =
            is_upgrade.then(|| self.ask(Inquiry::Rollback(change.revision)))??
        else {
            return None;
        };
        Some(line)
    }

    /// The command that takes a change back.
    pub(super) fn way_back(&self, change: &EditView) -> String {
        self.rollback(change)
            .unwrap_or_else(|| format!("skiff undo {}", change.revision))
    }

    /// Replaces the advice to edit a field of a release, and withdraws the fixes that would.
    pub(super) fn leave_to_helm(&self, problem: &mut Problem) {
        let key = problem.sources.first().filter(|_| problem.field.is_some());
        let Some((key, release)) = key.and_then(|key| Some((key, release_of(self.get(key)?)?)))
        else {
            return;
        };
        problem.candidates.clear();
        let edit = command("edit", key);
        if !problem.fix.contains(&edit) {
            return;
        }
        problem.fix = problem
            .fix
            .replace(&edit, &format!("helm upgrade {release} CHART"));
        let last = self.changes(std::slice::from_ref(key)).into_iter().next();
        if let Some(rollback) = last.and_then(|change| self.rollback(&change)) {
            problem.fix = format!(
                "{}. Or take the last upgrade back: {rollback}",
                problem.fix.trim_end_matches('.')
            );
        }
    }
}
