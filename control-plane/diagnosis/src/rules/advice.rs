//! Completes advice with the place that the user edits: a Compose file, a Helm release, or the object itself. The next
//! `skiff compose up` takes a direct change back, and Helm's next upgrade fails with a conflict.

use skiff_api::{Key, Kind, Object};
use skiff_engine::journal::{EditView, Verb};
use skiff_objects::Parse as _;

use super::Classifier;
use crate::observe::{Answer, Inquiry};
use crate::output::is_host_character;
use crate::problem::Problem;
use crate::text::command;

/// The annotation of a Helm release's objects, with its name.
pub(crate) const HELM_RELEASE: &str = "meta.helm.sh/release-name";
const NAMESPACE: &str = "meta.helm.sh/release-namespace";

/// The arguments by which Helm's commands name an object's release.
fn release_of(object: &Object) -> Option<String> {
    let words = [object.annotation(HELM_RELEASE)?, object.annotation(NAMESPACE)?];
    let is_plain = |word: &String| !word.is_empty() && word.chars().all(is_host_character);
    words.iter().all(is_plain).then(|| words.join(" -n "))
}

impl Classifier<'_> {
    fn helm_rollback(&self, change: &EditView) -> Option<String> {
        let is_upgrade =
            change.action != Verb::Create && change.program.eq_ignore_ascii_case("helm");
        let Answer::Rollback(line) =
            is_upgrade.then(|| self.ask(Inquiry::Rollback(change.revision)))??
        else {
            return None;
        };
        Some(line)
    }

    /// The command that takes a change back. `skiff undo` of a release is its rollback.
    pub(super) fn way_back(&self, change: &EditView) -> String {
        self.helm_rollback(change).unwrap_or_else(|| format!("skiff undo {}", change.revision))
    }

    /// Advice that ends with how to change an object's field.
    fn with_place(&self, text: &str, key: &Key, field: &str) -> String {
        if let Some(member) = self.member(key) {
            return member.advice(text, field);
        }
        let Some(release) = self.get(key).and_then(release_of) else {
            return match key.kind {
                Kind::Pod | Kind::Job => {
                    format!("{text}, and create the {} again.", key.kind.info().name)
                }
                _ => format!("{text}: {}", command("edit", key)),
            };
        };
        let last = self.changes(std::slice::from_ref(key)).into_iter().next();
        let back = last.and_then(|change| self.helm_rollback(&change));
        let back = back.map(|line| format!(". Or take the last upgrade back: {line}"));
        format!("{text}: helm upgrade {release} CHART{}", back.unwrap_or_default())
    }

    /// Names the place of the advice, and withdraws the fixes that would bypass a project or a Helm release.
    pub(super) fn complete_advice(&self, problem: &mut Problem) {
        if let Some(guess) = &mut problem.guess {
            self.name_place(guess);
        }
        self.name_place(problem);
        let Some(key) = problem.sources.first().cloned() else {
            return;
        };
        if problem.field.is_some() && self.get(&key).and_then(release_of).is_some() {
            problem.candidates.clear();
        }
        if let Some(member) = self.member(&key) {
            member.complete(problem);
        }
    }

    fn name_place(&self, problem: &mut Problem) {
        if let Some(key) = problem.place.take() {
            let field = problem.field.as_deref().filter(|_| problem.object == (&key).into());
            problem.fix = self.with_place(&problem.fix, &key, field.unwrap_or_default());
        }
    }
}
